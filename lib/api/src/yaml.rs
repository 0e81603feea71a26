//! Reads YAML documents as JSON values, like Kubernetes.
//!
//! Scalars have the types of YAML 1.1 as in `sigs.k8s.io/yaml` (go-yaml 2): `0400` is 256, `yes`
//! and `off` are booleans, `1_000` is 1000. Keys become strings. A duplicate key has its last value
//! and is reported. Anchors, aliases and merge keys (`<<`) are resolved; the expansion of aliases
//! is limited.

mod compose;
mod scalar;
mod value;

use std::{borrow::Cow, fmt};

use kontiki_json::Value;

/// Why a document cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is not YAML.
    #[error("yaml: line {line}: {reason}")]
    Syntax {
        /// The line, counted from 1.
        line: usize,
        /// The message of the parser.
        reason: String,
    },
    /// It is YAML that cannot be represented as JSON.
    #[error("yaml: {0}")]
    Invalid(String),
    /// A value does not have the type that its tag names. The message quotes the value.
    #[error("yaml: cannot decode !!{found} `{value}` as a !!{tag}")]
    TagMismatch { tag: String, found: &'static str, value: String },
}

/// One document of a text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Document {
    /// The value; null if the document is empty.
    pub value: Value,
    pub duplicate_keys: DuplicateKeys,
}

/// A key that occurs more than once in a map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: key {literal} already set in map")]
pub struct DuplicateKey {
    pub line: usize,
    /// The key as Go writes it: text is in quotes, and numbers are not.
    pub literal: String,
}

impl DuplicateKey {
    /// Whether the key is this text.
    pub fn is(&self, key: &str) -> bool {
        self.literal == format!("{key:?}")
    }
}

/// The duplicate keys of a document, displayed as the error of Kubernetes' strict decoder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DuplicateKeys(pub Vec<DuplicateKey>);

impl fmt::Display for DuplicateKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("yaml: unmarshal errors:")?;
        self.0.iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

/// Decodes a file or body in UTF-8, or in UTF-16 with a byte order mark.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            return std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let before = &bytes[..error.valid_up_to()];
                let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
                let reason = "the text is not in UTF-8; save it in that encoding".to_owned();
                Error::Syntax { line, reason }
            });
        }
    };
    let units = bytes[2..].as_chunks().0.iter().copied().map(unit);
    char::decode_utf16(units).collect::<Result<String, _>>().map(Cow::Owned).map_err(|_| {
        Error::Invalid("the text is not in UTF-16, as its byte order mark says".to_owned())
    })
}

/// Reads the first document and ignores the others.
pub fn first(text: &str) -> Result<Document, Error> {
    Ok(documents(text).next().transpose()?.unwrap_or_default())
}

/// Reads all documents one by one, until the first error.
pub fn documents(text: &str) -> impl Iterator<Item = Result<Document, Error>> {
    let mut composer = compose::Composer::new(text);
    std::iter::from_fn(move || {
        let tree = composer.next_document().transpose()?;
        Some(tree.and_then(|tree| value::build(&tree)))
    })
}

/// Reads a file as `kubectl apply` does: empty documents are skipped, a List stands for its items,
/// and JSON objects may follow one another without anything in between.
pub fn manifests(text: &str) -> Result<Vec<Document>, Error> {
    let plain = |value| Document { value, ..Document::default() };
    let json = serde_json::Deserializer::from_str(text).into_iter().map(|value| value.map(plain));
    let all: Vec<Document> = match text.trim_start().starts_with('{').then(|| json.collect()) {
        Some(Ok(all)) => all,
        _ => documents(text).collect::<Result<_, _>>()?,
    };
    let mut manifests = Vec::new();
    for mut document in all.into_iter().filter(|document| !document.value.is_null()) {
        let is_list = document.value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match document.value["items"].as_array() {
            Some(items) if is_list => manifests.extend(items.iter().map(|item| Document {
                value: typed_item(item, &document.value),
                duplicate_keys: std::mem::take(&mut document.duplicate_keys),
            })),
            _ => manifests.push(document),
        }
    }
    Ok(manifests)
}

/// Returns the item with `kind` and `apiVersion` filled in. The API omits both from the items of a
/// typed list such as a `ConfigMapList`.
fn typed_item(item: &Value, list: &Value) -> Value {
    let is_unset = |field: &str| item[field].as_str().is_none_or(str::is_empty);
    let kind = list["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).unwrap_or_default();
    let mut typed = item.clone();
    if let Some(fields) = typed.as_object_mut()
        && is_unset("kind")
        && is_unset("apiVersion")
    {
        fields.insert("apiVersion", list["apiVersion"].clone());
        fields.insert("kind", kind.into());
    }
    typed
}

#[cfg(test)]
mod tests;
