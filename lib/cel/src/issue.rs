//! What is wrong with an expression, in cel-go's text format.

use std::fmt;

/// Most issues that are reported for one expression.
const ISSUES_MAX: usize = 100;
/// Longer lines are not quoted.
const SNIPPET_MAX: usize = 16384;

/// One problem and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Issue {
    /// Byte offset in the source; `None` if it concerns the whole expression.
    pub(crate) offset: Option<usize>,
    pub(crate) message: String,
}

/// All problems of an expression; they display as upstream shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issues {
    text: String,
}

impl Issues {
    /// Formats the issues in the order of their places.
    pub(crate) fn new(source: &str, mut issues: Vec<Issue>) -> Issues {
        issues.sort_by_key(|issue| issue.offset);
        let more = issues.len().saturating_sub(ISSUES_MAX);
        let mut lines: Vec<String> =
            issues.iter().take(ISSUES_MAX).map(|issue| display(source, issue)).collect();
        if more > 0 {
            lines.push(format!("{more} more errors were truncated"));
        }
        Issues { text: lines.join("\n") }
    }
}

impl fmt::Display for Issues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Issues {}

fn display(source: &str, issue: &Issue) -> String {
    let Some(offset) = issue.offset else {
        return format!("ERROR: <input>:-1:0: {}", issue.message);
    };
    let before = &source[..offset];
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = before.matches('\n').count() + 1;
    let column = source[start..offset].chars().count();
    let header = format!("ERROR: <input>:{line}:{}: {}", column + 1, issue.message);
    let snippet = source[start..].lines().next().unwrap_or("").replace('\t', " ");
    if snippet.len() > SNIPPET_MAX {
        return header;
    }
    let mut marks = String::new();
    let mut characters = snippet.chars();
    for character in characters.by_ref().take(column) {
        marks.push(if character.len_utf8() > 1 { '\u{ff0e}' } else { '.' });
    }
    let wide = characters.next().is_some_and(|character| character.len_utf8() > 1);
    marks.push(if wide { '\u{ff3e}' } else { '^' });
    format!("{header}\n | {snippet}\n | {marks}")
}
