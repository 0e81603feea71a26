//! JSON patch, merge patch and strategic merge patch.

mod json;
mod strategic;

use kontiki_json::{Map, Value};

pub use json::{COPIED_BYTES_MAX, JsonPatch, OPERATIONS_MAX};
pub use strategic::strategic_merge;

/// Why a patch cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The patch is invalid for every object.
    #[error("{0}")]
    Malformed(String),
    /// The patch exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The patch is valid but cannot be applied to this object.
    #[error("{0}")]
    NotApplicable(String),
    /// An operation `test` of a JSON patch has found another value.
    #[error("{0}")]
    TestFailed(String),
}

/// Applies an RFC 7396 merge patch.
pub fn merge(document: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else { return document.clone_from(patch) };
    let mut members =
        if let Value::Object(members) = document.take() { members } else { Map::new() };
    for (name, change) in changes {
        if change.is_null() {
            members.remove(name);
        } else {
            merge(members.entry(name.clone()).or_insert(Value::Null), change);
        }
    }
    *document = Value::Object(members);
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn merge_patch_sets_removes_and_replaces() {
        let mut document = json!({"a": 1, "b": {"c": [1, 2], "d": "x"}});
        merge(&mut document, &json!({"a": null, "b": {"c": [3]}, "e": {"f": null, "g": 1}}));
        assert_eq!(document, json!({"b": {"c": [3], "d": "x"}, "e": {"g": 1}}));
    }
}
