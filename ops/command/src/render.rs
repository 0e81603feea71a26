//! Formats data for the terminal: ages, tables and trees.

mod table;
mod tree;

use anyhow::{Context, Result};
use jiff::Timestamp;
use kontiki_json::Value;
pub use table::{ServerTable, TableOptions, columns};
pub use tree::tree;

pub fn yaml(value: &Value) -> Result<String> {
    serde_saphyr::to_string(value).context("cannot write YAML")
}

/// Returns a name such as `deployment.apps/web`.
pub fn qualified_name(object: &Value) -> String {
    let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    match object["apiVersion"].as_str().and_then(|version| version.split_once('/')) {
        Some((group, _)) => format!("{kind}.{group}/{name}"),
        None => format!("{kind}/{name}"),
    }
}

/// Formats a count with its noun, as in `1 pod` or `2 pods`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Joins the first five names with commas, and appends "and N more" for the rest.
pub fn some_of<T: AsRef<str>>(names: &[T]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown: Vec<&str> = names.iter().take(SHOWN_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Escapes control characters other than newline and tab. The escapes are those of JSON, so that a
/// JSON text keeps its meaning.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\n' | '\t' => escaped.push(letter),
            '\r' => escaped.push_str("\\r"),
            _ if letter.is_control() => escaped.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => escaped.push(letter),
        }
    }
    escaped
}

pub fn age(since: Timestamp, now: Timestamp) -> String {
    kontiki_api::age::human_duration(now.as_second() - since.as_second())
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("é\x1b[2J\u{9b}\x7f\r\n\t"), "é\\u001b[2J\\u009b\\u007f\\r\n\t");
    }

    #[test]
    fn json_and_yaml_keep_their_meaning() {
        for letter in ('\0'..'\u{a0}').filter(|letter| letter.is_control()) {
            let key = format!("a{letter}");
            let lines = format!("one{letter}\ntwo{letter}\n");
            let value = json!({key: [format!("a{letter}b"), lines]});
            let from_json = serde_json::from_str::<Value>(&printable(&format!("{value:#}")));
            assert_eq!(from_json.unwrap(), value);
            let from_yaml = serde_saphyr::from_str::<Value>(&printable(&yaml(&value).unwrap()));
            assert_eq!(from_yaml.unwrap(), value);
        }
    }
}
