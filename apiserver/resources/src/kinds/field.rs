//! A field of a JSON object: its value and its path in error messages.
//!
//! Validation reads the JSON value itself, so that kinds that no crate reads as structs need none.
//! The schema has checked the types of all values before.

use kontiki_api::field::Path;
use kontiki_json::Value;

/// A value and its path.
#[derive(Clone, Debug)]
pub(super) struct Field<'a> {
    /// The path that error messages name.
    pub(super) path: Path,
    /// The value; null if the field is absent.
    pub(super) value: &'a Value,
}

impl<'a> Field<'a> {
    /// A whole object.
    pub(super) fn root(object: &'a Value) -> Field<'a> {
        Field { path: Path::root(), value: object }
    }

    /// A field of this object.
    pub(super) fn child(&self, name: &str) -> Field<'a> {
        Field { path: self.path.child(name), value: &self.value[name] }
    }

    /// The items of a list; none if this is not a list.
    pub(super) fn items(&self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let path = self.path.clone();
        let items = self.value.as_array().map_or(&[][..], Vec::as_slice);
        items.iter().enumerate().map(move |(index, value)| Field { path: path.index(index), value })
    }

    /// The entries of a map; none if this is not a map.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        let path = self.path.clone();
        let entries = self.value.as_object().into_iter().flatten();
        entries.map(move |(key, value)| (key.as_str(), Field { path: path.key(key), value }))
    }

    /// The string; empty if the field is absent.
    pub(super) fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or_default()
    }

    /// The integer, if the field is set.
    pub(super) fn number(&self) -> Option<i64> {
        self.value.as_i64()
    }

    /// The boolean; false if the field is absent.
    pub(super) fn is_true(&self) -> bool {
        self.value.as_bool().unwrap_or_default()
    }

    /// Whether the field is present and not null.
    pub(super) fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Whether a field of this object is set. Most are not, and need no path.
    pub(super) fn has(&self, name: &str) -> bool {
        !self.value[name].is_null()
    }

    /// Whether the field is absent, or an empty string, list or map.
    pub(super) fn is_empty(&self) -> bool {
        match self.value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(entries) => entries.is_empty(),
            _ => false,
        }
    }

    /// The number of items or entries.
    pub(super) fn len(&self) -> usize {
        match self.value {
            Value::Array(items) => items.len(),
            Value::Object(entries) => entries.len(),
            _ => 0,
        }
    }
}
