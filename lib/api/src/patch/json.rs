//! JSON patch (RFC 6902).

mod pointer;

use std::borrow::Cow;

use json_patch::{AddOperation, PatchErrorKind, PatchOperation};
use kontiki_json::Value;

use super::Error;

/// How many operations one patch may hold.
pub const OPERATIONS_MAX: usize = 10_000;

/// How many bytes the copy operations of a patch may add, as in kube-apiserver: the limit of a
/// request body. Without a limit, repeated copies could exhaust the memory.
pub const COPIED_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The maximum nesting depth of a patched document, equal to the JSON parser's limit. Copying a
/// value into itself doubles its depth, so without a limit recursive code could overflow the stack.
const DEPTH_MAX: usize = 128;

/// A parsed JSON patch.
#[derive(Clone, Debug)]
pub struct JsonPatch(json_patch::Patch);

impl JsonPatch {
    pub fn parse(text: &[u8]) -> Result<JsonPatch, Error> {
        let operations = serde_json::from_slice(text).map_err(malformed)?;
        JsonPatch::read(operations)
    }

    /// Reads a patch from a list of operations.
    pub fn read(mut operations: Value) -> Result<JsonPatch, Error> {
        for operation in operations.as_array_mut().into_iter().flatten() {
            let has_value = matches!(operation["op"].as_str(), Some("add" | "replace" | "test"));
            if let Some(members) = operation.as_object_mut().filter(|_| has_value) {
                members.entry("value").or_insert(Value::Null);
            }
            for name in ["path", "from"] {
                if let Some(path) = operation[name].as_str().filter(|path| path.contains('~')) {
                    operation[name] = pointer::with_tildes_escaped(path).into();
                }
            }
        }
        let patch: json_patch::Patch = kontiki_json::from_value(operations).map_err(malformed)?;
        if patch.0.len() > OPERATIONS_MAX {
            return Err(Error::TooLarge(format!(
                "The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {}",
                patch.0.len()
            )));
        }
        Ok(JsonPatch(patch))
    }

    /// Applies the patch. The document is unchanged if that fails.
    pub fn apply(&self, document: &mut Value) -> Result<(), Error> {
        // The operations are applied one by one, so only a copy keeps the patch atomic.
        let (mut next, mut copied) = (serde_json::Value::from(&*document), 0);
        for (index, operation) in self.0.0.iter().enumerate() {
            let operation = &*pointer::with_plain_indices(operation, &next);
            let placed = placed(operation, &next);
            if let (PatchOperation::Copy(_) | PatchOperation::Move(_), Some(value)) =
                (operation, placed)
            {
                copied += encoded_length(value);
                if copied > COPIED_BYTES_MAX {
                    return Err(Error::NotApplicable(format!(
                        "Unable to complete the copy, the accumulated size increase of copy is \
                         {copied}, exceeding the limit {COPIED_BYTES_MAX}"
                    )));
                }
            }
            if placed.is_some_and(|value| operation.path().count() + depth(value) > DEPTH_MAX) {
                return Err(Error::NotApplicable(format!(
                    "operation {index} nests the object deeper than {DEPTH_MAX} levels"
                )));
            }
            let operation = as_in_kubernetes(operation, &next);
            json_patch::patch(&mut next, &operation).map_err(|mut error| {
                error.operation = index;
                let text = error.to_string();
                match error.kind {
                    PatchErrorKind::TestFailed => Error::TestFailed(text),
                    _ => Error::NotApplicable(text),
                }
            })?;
        }
        *document = next.into();
        Ok(())
    }
}

/// Returns the value that an operation writes, if the operation can make the document deeper. A
/// move to a deeper path counts as a copy, because measuring the value is just as expensive.
fn placed<'a>(
    operation: &'a PatchOperation,
    document: &'a serde_json::Value,
) -> Option<&'a serde_json::Value> {
    match operation {
        PatchOperation::Add(add) => Some(&add.value),
        PatchOperation::Replace(replace) => Some(&replace.value),
        PatchOperation::Copy(copy) => document.pointer(copy.from.as_str()),
        PatchOperation::Move(moved) if moved.path.count() > moved.from.count() => {
            document.pointer(moved.from.as_str())
        }
        _ => None,
    }
}

/// Returns the nesting depth of a value.
fn depth(value: &serde_json::Value) -> usize {
    match value {
        serde_json::Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        serde_json::Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// The operation to apply, if any. Kubernetes differs from the RFC where an object lacks a member: it
/// can be replaced, is equal to null, and is copied as null. Clients such as the snapshotter of CSI
/// drivers replace annotations that do not exist.
fn as_in_kubernetes<'a>(
    operation: &'a PatchOperation,
    document: &serde_json::Value,
) -> Cow<'a, [PatchOperation]> {
    let add = |path, value| vec![PatchOperation::Add(AddOperation { path, value })].into();
    match operation {
        PatchOperation::Replace(replace) if lacks_member(document, replace.path.as_str()) => {
            add(replace.path.clone(), replace.value.clone())
        }
        PatchOperation::Test(test)
            if test.value.is_null() && lacks_member(document, test.path.as_str()) =>
        {
            Cow::default()
        }
        PatchOperation::Copy(copy) if lacks_member(document, copy.from.as_str()) => {
            add(copy.path.clone(), serde_json::Value::Null)
        }
        _ => std::slice::from_ref(operation).into(),
    }
}

/// Whether a path leads to an object that does not have the last name in it.
fn lacks_member(document: &serde_json::Value, path: &str) -> bool {
    let Some((parent, name)) = path.rsplit_once('/') else { return false };
    let members = document.pointer(parent).and_then(serde_json::Value::as_object);
    members
        .is_some_and(|members| !members.contains_key(&name.replace("~1", "/").replace("~0", "~")))
}

#[expect(clippy::needless_pass_by_value, reason = "as map_err gives it")]
fn malformed(error: serde_json::Error) -> Error {
    Error::Malformed(format!("error decoding patch: {error}"))
}

fn encoded_length(value: &serde_json::Value) -> usize {
    struct Counter(usize);
    impl std::io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    // Counting cannot fail.
    let _ = serde_json::to_writer(&mut counter, value);
    counter.0
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn operations_apply_in_order_or_not_at_all() {
        let mut document = json!({"a": [1], "b": 2});
        let patch = br#"[{"op":"add","path":"/a/-","value":2},{"op":"remove","path":"/b"}]"#;
        JsonPatch::parse(patch).expect("valid").apply(&mut document).expect("fits");
        assert_eq!(document, json!({"a": [1, 2]}));

        let patch = br#"[{"op":"add","path":"/c","value":1},{"op":"test","path":"/a","value":0}]"#;
        let failed = JsonPatch::parse(patch).expect("valid").apply(&mut document);
        assert!(matches!(failed, Err(Error::TestFailed(_))));
        assert_eq!(document, json!({"a": [1, 2]}));
        assert!(matches!(JsonPatch::parse(b"{}"), Err(Error::Malformed(_))));
    }

    #[test]
    fn missing_members_are_treated_as_in_kubernetes() {
        let outcome = |patch: Value| {
            let mut document = json!({"metadata": {"name": "a"}, "list": [1]});
            let patch = JsonPatch::read(json!([patch])).expect("valid");
            patch.apply(&mut document).map(|()| document).map_err(|error| error.to_string())
        };
        let with = |name: &str, value: Value| {
            let mut document = json!({"metadata": {"name": "a"}, "list": [1]});
            document["metadata"][name] = value;
            Ok(document)
        };
        let path = "/metadata/annotations";
        let value = json!({"a/b": "yes"});
        assert_eq!(
            outcome(json!({"op": "replace", "path": path, "value": value})),
            with("annotations", value)
        );
        assert_eq!(
            outcome(json!({"op": "replace", "path": "/metadata/a~1b", "value": 1})),
            with("a/b", json!(1))
        );
        assert_eq!(outcome(json!({"op": "test", "path": path})), with("name", json!("a")));
        assert_eq!(
            outcome(json!({"op": "copy", "from": path, "path": "/metadata/labels"})),
            with("labels", Value::Null)
        );
        for refused in [
            json!({"op": "replace", "path": "/metadata/annotations/a", "value": 1}),
            json!({"op": "replace", "path": "/list/1", "value": 1}),
            json!({"op": "test", "path": path, "value": 1}),
            json!({"op": "remove", "path": path}),
            json!({"op": "move", "from": path, "path": "/metadata/labels"}),
        ] {
            assert!(outcome(refused.clone()).is_err(), "{refused} is accepted");
        }
    }

    #[test]
    fn repeated_copies_are_limited() {
        let double = json!({"op": "copy", "from": "", "path": "/a"}).to_string();
        let check = |bytes: usize, expected: &str| {
            let patch = format!("[{}]", vec![double.clone(); 10_000].join(","));
            let mut document = json!({"text": "x".repeat(bytes)});
            let before = document.clone();
            let outcome = JsonPatch::parse(patch.as_bytes()).expect("valid").apply(&mut document);
            let error = outcome.expect_err("it does not fit").to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(document, before);
        };
        check(10_000, "exceeding the limit 3145728");
        check(100, "nests the object deeper than 128 levels");
        let patch = br#"[{"op":"copy","from":"/text","path":"/b"},{"op":"remove","path":"/none"}]"#;
        let mut document = json!({"text": "x"});
        let error = JsonPatch::parse(patch).expect("valid").apply(&mut document);
        assert!(error.expect_err("fails").to_string().contains("operation '/1'"));
    }

    #[test]
    fn moving_a_value_into_itself_fails_without_a_change() {
        let patch = br#"[{"op":"remove","path":"/a/b"},{"op":"move","from":"/a","path":"/a/c"}]"#;
        let mut document = json!({"a": {"b": 1}});
        let outcome = JsonPatch::parse(patch).expect("valid").apply(&mut document);
        assert!(outcome.expect_err("it cannot be").to_string().contains("inside itself"));
        assert_eq!(document, json!({"a": {"b": 1}}));
    }
}
