//! Validation of applied configurations, with the messages of structured-merge-diff.

use std::collections::BTreeSet;

use kontiki_json::Value;

use super::{
    element::{Path, PathElement},
    type_ref::{Atom, Entries, Target, TypeRef},
};
use crate::schema::Shape;

/// The largest number of reported errors.
const ERRORS_MAX: usize = 100;

/// Checks a configuration against its schema. `Err` contains all errors in one message.
pub fn validate(type_ref: TypeRef<'_>, object: &Value) -> Result<(), String> {
    let mut validator = Validator { path: Path::default(), errors: Vec::new() };
    validator.walk(type_ref, object);
    match validator.errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        many => Err(format!("errors:\n  {}", many.join("\n  "))),
    }
}

struct Validator {
    path: Path,
    errors: Vec<String>,
}

impl Validator {
    fn error(&mut self, what: &str) {
        if self.errors.len() < ERRORS_MAX {
            let separator = if self.path.0.is_empty() { "" } else { ": " };
            self.errors.push(format!("{}{separator}{what}", self.path));
        }
    }

    fn below(&mut self, element: PathElement, walk: impl FnOnce(&mut Validator)) {
        self.path.0.push(element);
        walk(self);
        self.path.0.pop();
    }

    fn walk(&mut self, type_ref: TypeRef<'_>, value: &Value) {
        match (type_ref.atom(value), value) {
            (_, Value::Null) => {}
            (Atom::Scalar, value) => self.scalar(type_ref, value),
            (Atom::Map(entries), Value::Object(map)) => {
                for (key, value) in map {
                    let known = match entries {
                        Entries::Struct(_, known) => known.open || known.field(key).is_some(),
                        Entries::Values(..) => true,
                    };
                    self.below(PathElement::Field(key.clone()), |validator| {
                        if known {
                            validator.walk(entries.type_ref(key), value);
                        } else {
                            validator.error("field not declared in schema");
                        }
                    });
                }
            }
            (Atom::AtomicMap, Value::Object(_)) | (Atom::AtomicList, Value::Array(_)) => {}
            (Atom::Map(_) | Atom::AtomicMap, other) => {
                self.error(&format!("expected map, got {}", go_value(other)));
            }
            (Atom::List(items), Value::Array(list)) => {
                let mut seen = BTreeSet::new();
                for (at, item) in list.iter().enumerate() {
                    match items.element(item) {
                        Err(what) => self.error(&format!("element {at}: {what}")),
                        Ok(element) if seen.contains(&element) => {
                            self.error(&format!("duplicate entries for key {element}"));
                        }
                        Ok(element) => {
                            seen.insert(element.clone());
                            self.below(element, |validator| validator.walk(items.type_ref(), item));
                        }
                    }
                }
            }
            (Atom::List(_) | Atom::AtomicList, other) => {
                self.error(&format!("expected list, got {}", go_value(other)));
            }
        }
    }

    fn scalar(&mut self, type_ref: TypeRef<'_>, value: &Value) {
        let Target::Shape(shape) = type_ref.shape else { return };
        let what = match (shape, value) {
            (Shape::Int32 | Shape::Int64 | Shape::Float, Value::Number(_))
            | (Shape::Text | Shape::Bytes | Shape::Time | Shape::MicroTime, Value::String(_))
            | (Shape::Bool, Value::Bool(_))
            | (Shape::StructOr(_) | Shape::Any, _) => return,
            (Shape::Quantity | Shape::IntOrString, Value::String(_) | Value::Number(_)) => return,
            (Shape::Int32 | Shape::Int64 | Shape::Float, other) => {
                format!("expected numeric (int or float), got {}", go_type_name(other))
            }
            (Shape::Bool, other) => format!("expected boolean, got {}", go_value(other)),
            (Shape::Quantity | Shape::IntOrString, other) => {
                format!("expected any scalar, got {}", go_value(other))
            }
            (_, other) => format!("expected string, got {}", go_value(other)),
        };
        self.error(&what);
    }
}

/// The Go type that a value is decoded into.
fn go_type_name(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "string",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::Bool(_) => "bool",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) | Value::Null => "map[string]interface {}",
    }
}

fn go_value(value: &Value) -> String {
    format!("&value.valueUnstructured{{Value:{value}}}")
}
