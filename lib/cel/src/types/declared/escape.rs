//! Field names as identifiers: `my-field` is `my__dash__field` in an expression.

use std::collections::BTreeMap;

use crate::parse::RESERVED;

/// Whether a word cannot be an identifier.
fn is_reserved(word: &str) -> bool {
    matches!(word, "true" | "false" | "null" | "in") || RESERVED.contains(&word)
}

const SEQUENCES: &[(&str, &str)] =
    &[("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__")];

/// The field of an object by its identifier. Reserved words may be written as they are.
pub(crate) fn find_field<'a, T>(fields: &'a BTreeMap<String, T>, name: &str) -> Option<&'a T> {
    fields.get(name).or_else(|| fields.get(&format!("__{name}__")))
}

/// Whether a name may be a variable or a field in an expression.
pub fn is_identifier(name: &str) -> bool {
    let mut characters = name.chars();
    characters.next().is_some_and(|first| first.is_ascii_alphabetic() || first == '_')
        && characters.all(|next| next.is_ascii_alphanumeric() || next == '_')
        && !is_reserved(name)
}

/// The identifier of a field; `None` if the name has characters that cannot be escaped.
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if is_reserved(name) {
        return Some(format!("__{name}__"));
    }
    let mut escaped = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(character) = rest.chars().next() {
        if let Some((raw, sequence)) = SEQUENCES.iter().find(|(raw, _)| rest.starts_with(raw)) {
            escaped.push_str(sequence);
            rest = &rest[raw.len()..];
        } else if character.is_ascii_alphanumeric() || character == '_' {
            escaped.push(character);
            rest = &rest[1..];
        } else {
            return None;
        }
    }
    Some(escaped)
}

/// The field that an identifier stands for; `None` if it has an unknown escape sequence.
pub fn unescape(identifier: &str) -> Option<String> {
    let word = identifier.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(word) = word.filter(|word| is_reserved(word)) {
        return Some(word.to_owned());
    }
    let mut name = String::with_capacity(identifier.len());
    let mut rest = identifier;
    while let Some(start) = rest.find("__") {
        name.push_str(&rest[..start]);
        rest = &rest[start..];
        let (raw, sequence) = SEQUENCES.iter().find(|(_, sequence)| rest.starts_with(sequence))?;
        name.push_str(raw);
        rest = &rest[sequence.len()..];
    }
    name.push_str(rest);
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_survive_the_round_trip() {
        for (name, escaped) in [
            ("replicas", "replicas"),
            ("namespace", "__namespace__"),
            ("a.b-c/d", "a__dot__b__dash__c__slash__d"),
            ("a__b", "a__underscores__b"),
            ("___", "__underscores___"),
        ] {
            assert_eq!(escape(name).as_deref(), Some(escaped));
            assert_eq!(unescape(escaped).as_deref(), Some(name));
        }
        assert_eq!((escape("0a"), escape("a b"), escape("")), (None, None, None));
        assert_eq!(unescape("a__x__b"), None);
    }
}
