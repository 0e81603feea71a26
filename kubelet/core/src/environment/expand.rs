//! `$(NAME)` in values, commands and arguments.

use std::{cell::RefCell, collections::BTreeSet};

/// Replaces `$(NAME)` by the value of `lookup`. Unknown names stay as they are, and `$$` is an
/// escaped `$`.
pub fn expand(text: &str, lookup: impl Fn(&str) -> Option<String>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let reference = rest.strip_prefix("$(").and_then(|inner| inner.split_once(')'));
        if let Some(after) = rest.strip_prefix("$$") {
            out.push('$');
            rest = after;
        } else if let Some((name, after)) = reference {
            match lookup(name) {
                Some(value) => out.push_str(&value),
                None => out.push_str(&rest[..name.len() + 3]),
            }
            rest = after;
        } else {
            out.push('$');
            rest = &rest[1..];
        }
    }
    out.push_str(rest);
    out
}

/// The names whose value is missing or empty, sorted.
pub fn unknown(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let missing = RefCell::new(BTreeSet::new());
    expand(text, |name| {
        if lookup(name).is_none_or(|value| value.is_empty()) {
            missing.borrow_mut().insert(name.to_owned());
        }
        None
    });
    missing.into_inner().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::{expand, unknown};

    #[test]
    fn names_without_a_value_are_found() {
        let lookup = |name: &str| (name == "A").then(|| "1".to_owned());
        assert!(unknown("$(A)/$$(B)", lookup).is_empty());
        assert_eq!(unknown("$(A)", |_| Some(String::new())), ["A"]);
        assert_eq!(unknown("$(A)/$(C)/$(B)", lookup), ["B", "C"]);
    }

    #[test]
    fn only_known_references_are_replaced() {
        let lookup = |name: &str| (name == "A").then(|| "1".to_owned());
        for (text, expected) in [
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$$(A)", "$(A)"),
            ("$(B)", "$(B)"),
            ("$A $( $(A", "$A $( $(A"),
            ("$$$(A)", "$1"),
            ("100$", "100$"),
        ] {
            assert_eq!(expand(text, lookup), expected, "{text}");
        }
    }
}
