//! Regular expressions that users write: they run in linear time, and their size is bounded.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use regex::bytes::{Captures, Regex, RegexBuilder};
use regex_syntax::{
    ParserBuilder,
    ast::{self, Ast},
    hir::{Hir, HirKind},
};

const TEXT_MAX: usize = 4_096;
/// The maximum number of search steps per byte of input.
const WEIGHT_MAX: usize = 2_000;
const COMPILED_BYTES_MAX: usize = 128 << 10;
/// The maximum number of capture groups. A search stores the positions of all groups for each
/// state.
const GROUPS_MAX: usize = 32;

/// Why a regular expression cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    #[error("{0}; use the syntax of RE2, which has no look-around and no backreferences")]
    Syntax(String),
    #[error("the regular expression is too large; use fewer groups and counted repetitions")]
    TooLarge,
}

/// A regular expression over bytes; classes and case are those of ASCII. Cheap to clone.
#[derive(Clone)]
pub struct Pattern(Arc<Compiled>);

struct Compiled {
    text: Box<str>,
    regex: Regex,
    /// The expression with a dot that matches no line feed. Few requests need it, so it is compiled
    /// on first use.
    single_line: OnceLock<Option<Regex>>,
    start: Box<[u8]>,
    weight: usize,
}

impl Pattern {
    /// Compiles a pattern that must match the whole input, as in Gateway API.
    pub fn whole(text: &str) -> Result<Pattern, InvalidPattern> {
        Pattern::new(text, "^", "$")
    }

    /// Compiles a case-insensitive pattern that must match the start of the input, like a path in
    /// ingress-nginx.
    pub fn start_ignoring_case(text: &str) -> Result<Pattern, InvalidPattern> {
        Pattern::new(text, "(?i)^", "")
    }

    /// Whether an expression has a `|` outside of all groups.
    pub fn has_outer_alternative(text: &str) -> bool {
        text.contains('|')
            && text.len() <= TEXT_MAX
            && matches!(ast::parse::Parser::new().parse(text), Ok(Ast::Alternation(_)))
    }

    /// An expression that matches exactly this text.
    pub fn escape(text: &str) -> String {
        regex::escape(text)
    }

    /// Compiles a pattern that may match any part of the input.
    pub fn anywhere(text: &str) -> Result<Pattern, InvalidPattern> {
        Pattern::new(text, "", "")
    }

    fn new(text: &str, before: &str, after: &str) -> Result<Pattern, InvalidPattern> {
        if text.len() > TEXT_MAX {
            return Err(InvalidPattern::TooLarge);
        }
        // Parsed alone, so that `a)|(b` cannot leave the group that anchors it.
        let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(text);
        let parsed = parsed.map_err(|error| syntax(&error))?;
        let weight = weight(&parsed);
        if weight > WEIGHT_MAX || parsed.properties().explicit_captures_len() > GROUPS_MAX {
            return Err(InvalidPattern::TooLarge);
        }
        // A dot matches a line feed, or `/admin/%0Ax` would miss a rule that restricts `/admin/.*`.
        let regex = builder(&format!("{before}(?:{text}){after}"))
            .dot_matches_new_line(true)
            .build()
            .map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => InvalidPattern::TooLarge,
                other => syntax(&other),
            })?;
        let start = if before.is_empty() { Box::default() } else { start(&parsed).into() };
        Ok(Pattern(Arc::new(Compiled {
            text: text.into(),
            regex,
            single_line: OnceLock::new(),
            start,
            weight,
        })))
    }

    /// Returns the pattern as the user wrote it.
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// Returns the literal prefix of every matching input, ignoring case.
    pub fn start(&self) -> &[u8] {
        &self.0.start
    }

    pub fn is_match(&self, input: &[u8]) -> bool {
        self.0.regex.is_match(input)
    }

    /// Matches as PCRE does by default, where a dot matches no line feed.
    pub(crate) fn is_match_with_single_line_dot(&self, input: &[u8]) -> bool {
        let regex = self.0.single_line.get_or_init(|| builder(self.0.regex.as_str()).build().ok());
        regex.as_ref().is_some_and(|regex| regex.is_match(input))
    }

    pub fn captures<'a>(&self, input: &'a [u8]) -> Option<Captures<'a>> {
        self.0.regex.captures(input)
    }

    /// Returns the worst-case number of search steps, or `None` if the input cannot match.
    pub fn cost(&self, input: &[u8]) -> Option<usize> {
        let (start, rest) = input.split_at_checked(self.0.start.len())?;
        let weight = self.0.weight.saturating_sub(start.len());
        let steps = weight.saturating_mul(rest.len() + 1).saturating_add(start.len());
        start.eq_ignore_ascii_case(&self.0.start).then_some(steps)
    }
}

/// Converts a syntax error. Only its last line has the reason; earlier lines repeat the expression.
fn syntax(error: &dyn fmt::Display) -> InvalidPattern {
    let text = error.to_string();
    let reason = text.lines().last().unwrap_or_default();
    InvalidPattern::Syntax(reason.trim_start_matches("error: ").to_owned())
}

/// Estimates the number of automaton states.
fn weight(expression: &Hir) -> usize {
    match expression.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repeated) => {
            let copies = repeated.max.unwrap_or(repeated.min).max(1);
            weight(&repeated.sub).saturating_add(1).saturating_mul(copies as usize)
        }
        other => other.subs().iter().map(weight).fold(1, usize::saturating_add),
    }
}

fn builder(expression: &str) -> RegexBuilder {
    let mut builder = RegexBuilder::new(expression);
    builder.unicode(false).size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX);
    builder
}

fn start(expression: &Hir) -> &[u8] {
    match expression.kind() {
        HirKind::Literal(literal) => &literal.0,
        HirKind::Capture(group) => start(&group.sub),
        HirKind::Concat(parts) => {
            let first = parts.iter().find(|part| !matches!(part.kind(), HirKind::Look(_)));
            first.map(start).unwrap_or_default()
        }
        _ => &[],
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.0.regex.as_str() == other.0.regex.as_str()
    }
}

impl Eq for Pattern {}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.regex.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_and_case_are_those_of_the_constructor() {
        for (text, input, expected) in [
            ("/a", "/a", [true, true, true]),
            ("/a", "/ab", [false, true, true]),
            ("^(/a)b?", "/A", [false, true, false]),
            ("/a|/b", "/x/b", [false, false, true]),
            ("/a|b", "b", [true, true, true]),
            ("/a/.*", "/a/\n", [true, true, true]),
            (r"\/ü/[^/]+", "/ü/ä", [true, true, true]),
        ] {
            let found =
                [Pattern::whole, Pattern::start_ignoring_case, Pattern::anywhere].map(|new| {
                    let pattern = new(text).unwrap();
                    pattern.cost(input.as_bytes()).is_some() && pattern.is_match(input.as_bytes())
                });
            assert_eq!(found, expected, "{text} {input}");
        }
    }

    #[test]
    fn backtracking_and_large_expressions_are_refused() {
        for text in ["(?!a)", r"(a)\1", "a)|(b", "("] {
            assert!(matches!(Pattern::whole(text), Err(InvalidPattern::Syntax(_))), "{text}");
        }
        for text in ["(a{100}){100}", &"(a)".repeat(33), &"a".repeat(5_000)] {
            assert_eq!(Pattern::whole(text), Err(InvalidPattern::TooLarge));
        }
        assert!(Pattern::whole(r"/[\w.-]{1,255}/[0-9a-f]{64}").is_ok());
    }
}
