//! FieldsV1: a set as a JSON object. The keys are path elements (`f:NAME`, `k:{KEYS}`, `v:VALUE`,
//! `i:INDEX`), the values are the members below them. The key `.` marks an element with members
//! below it as a member itself.

use kontiki_json::{CompactString, Map, Value, write_string};

use super::{
    element::PathElement,
    set::{Node, Set},
};

const SELF: &str = ".";

/// Writes a set as FieldsV1.
pub fn encode(set: &Set) -> Value {
    Value::Object(encode_nodes(set.nodes(), false))
}

fn encode_nodes(nodes: &[Node], member: bool) -> Map {
    if nodes.is_empty() {
        return Map::new();
    }
    let own = member.then(|| (CompactString::const_new(SELF), Map::new()));
    let below =
        |node: &Node| (key(&node.element), encode_nodes(node.children.nodes(), node.member));
    own.into_iter().chain(nodes.iter().map(below)).map(|(key, map)| (key, map.into())).collect()
}

fn key(element: &PathElement) -> CompactString {
    match element {
        PathElement::Field(name) => {
            let mut key = CompactString::const_new("f:");
            key.push_str(name);
            key
        }
        PathElement::Key(keys) => {
            let mut key = Vec::with_capacity(64);
            key.extend_from_slice(b"k:{");
            for (at, (name, value)) in keys.iter().enumerate() {
                key.extend((at > 0).then_some(b','));
                write_string(name, &mut key);
                key.push(b':');
                value.write(&mut key);
            }
            key.push(b'}');
            CompactString::from_utf8(key).unwrap_or_default()
        }
        PathElement::Value(value) => format!("v:{value}").into(),
        PathElement::Index(index) => format!("i:{index}").into(),
    }
}

pub fn decode(fields: &Value) -> Result<Set, String> {
    let Value::Object(map) = fields else {
        return Err(format!("expected an object, got {fields}"));
    };
    let mut set = Set::default();
    for (key, below) in map {
        if key == SELF {
            continue;
        }
        let children = decode(below)?;
        let member = children.is_empty() || below.get(SELF).is_some();
        set.insert_subtree(element(key)?, member, children);
    }
    Ok(set)
}

/// Checks that a value is valid FieldsV1 without decoding it into a set.
pub fn check_encoding(fields: &Value) -> Result<(), String> {
    let Value::Object(map) = fields else {
        return Err(format!("expected an object, got {fields}"));
    };
    for (key, below) in map {
        // Most elements are fields, which need no parsing.
        if key != SELF && !key.starts_with("f:") {
            element(key)?;
        }
        check_encoding(below)?;
    }
    Ok(())
}

fn element(key: &str) -> Result<PathElement, String> {
    let parsed = |text: &str| -> Result<Value, String> {
        text.parse().map_err(|error| format!("{key}: {error}"))
    };
    match key.split_once(':') {
        Some(("f", name)) => Ok(PathElement::Field(name.into())),
        Some(("v", text)) => parsed(text).map(PathElement::Value),
        Some(("i", text)) => {
            text.parse().map(PathElement::Index).map_err(|error| format!("{key}: {error}"))
        }
        Some(("k", text)) => match parsed(text)? {
            Value::Object(map) if !map.is_empty() => {
                let mut keys: Vec<_> = map.into_iter().collect();
                keys.sort_by(|a, b| a.0.cmp(&b.0));
                Ok(PathElement::Key(keys))
            }
            _ => Err(format!("{key}: expected an object of keys")),
        },
        _ => Err(format!("unknown path element {key:?}")),
    }
}

/// Whether encoded fields contain all members of a set, without decoding them.
pub fn contains_all(fields: &Value, set: &Set) -> bool {
    set.nodes().iter().all(|node| match fields.get(key(&node.element)) {
        Some(below) => (!node.member || is_member(below)) && contains_all(below, &node.children),
        None => false,
    })
}

/// Whether encoded fields contain any member of a set, without decoding them.
pub fn contains_any(fields: &Value, set: &Set) -> bool {
    set.nodes().iter().any(|node| match fields.get(key(&node.element)) {
        Some(below) => (node.member && is_member(below)) || contains_any(below, &node.children),
        None => false,
    })
}

fn is_member(below: &Value) -> bool {
    below.as_object().is_none_or(|map| map.is_empty() || map.contains_key(SELF))
}
