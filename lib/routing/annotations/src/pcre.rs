//! Rewrites an expression of nginx, which uses PCRE, so that it means the same in our syntax.

/// One of the parts that a `|` outside of all groups separates.
#[derive(Default)]
pub(crate) struct Alternative {
    pub(crate) text: String,
    /// Whether it has syntax that means something else here, and is not rewritten.
    pub(crate) is_unreadable: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Path,
    /// The `location` of a snippet. Its backslashes are already halved, and it opens nothing by
    /// matching more.
    Snippet,
}

/// The reason and remedy for an unreadable alternative.
pub(crate) const UNREADABLE: &str = r"nginx reads \\, \v, \b{, \x{, possessive quantifiers and -- in a class differently; avoid them";

/// Returns the rewritten expression, or `None` if a part of it is unreadable.
pub(crate) fn join(alternatives: &[Alternative]) -> Option<String> {
    let texts = alternatives.iter().map(|part| (!part.is_unreadable).then_some(part.text.as_str()));
    Some(texts.collect::<Option<Vec<_>>>()?.join("|"))
}

/// Returns the rewritten alternatives of an expression. There is always at least one.
pub(crate) fn alternatives(expression: &str, origin: Origin) -> Vec<Alternative> {
    let mut finished = Vec::new();
    let mut current = Alternative::default();
    let mut depth = 0_usize;
    let mut is_in_class = false;
    let mut rest = expression;
    while !rest.is_empty() {
        let (mut token, after) = rest.split_at(token_length(rest, is_in_class));
        rest = after;
        match (token, is_in_class) {
            (r"\<" | r"\>", _) => token = &token[1..],
            // Older releases of ingress-nginx let nginx's configuration halve a doubled backslash.
            (r"\\", _) => current.is_unreadable |= origin == Origin::Path,
            (r"\v", _) => current.is_unreadable = true,
            ("*" | "+" | "?" | "}", false) if origin == Origin::Path => {
                current.is_unreadable |= rest.starts_with('+')
            }
            (r"\b" | r"\x", _) => current.is_unreadable |= rest.starts_with('{'),
            ("-", true) => current.is_unreadable |= rest.starts_with('-'),
            // PCRE has neither operators for classes nor nested classes.
            ("&" | "~", true) if rest.starts_with(token) => current.text.push('\\'),
            ("[", true) => current.text.push('\\'),
            ("]", true) => is_in_class = false,
            ("[" | "[]" | "[^]", false) => is_in_class = true,
            ("(", false) => depth += 1,
            (")", false) => depth = depth.saturating_sub(1),
            ("|", false) if depth == 0 => {
                finished.push(std::mem::take(&mut current));
                continue;
            }
            _ => {}
        }
        current.text.push_str(token);
    }
    finished.push(current);
    finished
}

/// Returns the length of the first character, escape or named class such as `[:alpha:]`. A `]` at
/// the start of a class is an ordinary character, so it counts as part of the opening bracket.
fn token_length(text: &str, is_in_class: bool) -> usize {
    let after_brackets = if is_in_class {
        let is_name = |c: char| c.is_ascii_lowercase() || c == '^';
        text.strip_prefix("[:").and_then(|name| name.trim_start_matches(is_name).strip_prefix(":]"))
    } else {
        text.strip_prefix("[]").or_else(|| text.strip_prefix("[^]"))
    };
    if let Some(rest) = after_brackets {
        return text.len() - rest.len();
    }
    let characters = if text.starts_with('\\') { 2 } else { 1 };
    text.chars().take(characters).map(char::len_utf8).sum()
}
