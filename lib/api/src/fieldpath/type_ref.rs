//! The schema type of a value in an object: whether it is a scalar, a map or a list, and how items
//! of a list are identified.

use kontiki_json::{CompactString, Map, Value};

use super::element::PathElement;
use crate::schema::{Field, ListType, Schema, Semantics, Shape, Type, TypeId};

static ANY: Shape = Shape::Any;

/// A reference to the type of a value, with the merge semantics of its field.
#[derive(Clone, Copy, Debug)]
pub struct TypeRef<'a> {
    pub(super) schema: &'a Schema,
    pub(super) shape: Target<'a>,
    semantics: Option<&'a Semantics>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    Type(TypeId),
    Shape(&'a Shape),
}

/// The structure of a value for merging.
#[derive(Clone, Copy, Debug)]
pub(super) enum Atom<'a> {
    Scalar,
    /// A map whose entries are separate fields.
    Map(Entries<'a>),
    /// A map that is one field.
    AtomicMap,
    /// An associative list, whose items are separate fields.
    List(Items<'a>),
    /// A list that is one field.
    AtomicList,
}

/// The entries of a map.
#[derive(Clone, Copy, Debug)]
pub(super) enum Entries<'a> {
    Struct(&'a Schema, &'a Type),
    Values(&'a Schema, &'a Shape),
}

/// The items of a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Items<'a> {
    type_ref: TypeRef<'a>,
    semantics: &'a Semantics,
}

impl<'a> TypeRef<'a> {
    /// The type of an object.
    pub fn root(schema: &'a Schema, type_id: TypeId) -> TypeRef<'a> {
        TypeRef { schema, shape: Target::Type(type_id), semantics: None }
    }

    fn from_shape(schema: &'a Schema, shape: &'a Shape) -> TypeRef<'a> {
        TypeRef { schema, shape: Target::Shape(shape), semantics: None }
    }

    /// The structure of a value. If the schema allows any type, it depends on the value: maps have
    /// separate fields and lists are atomic.
    pub(super) fn atom(self, value: &Value) -> Atom<'a> {
        let id = match self.shape {
            Target::Type(id) => id,
            Target::Shape(Shape::Struct(id)) => *id,
            Target::Shape(Shape::Map(_) | Shape::Any) if self.is_atomic_map() => {
                return Atom::AtomicMap;
            }
            Target::Shape(Shape::Map(inner)) => {
                return Atom::Map(Entries::Values(self.schema, inner));
            }
            Target::Shape(Shape::List(inner)) => return self.list(inner),
            Target::Shape(Shape::StructOr(_) | Shape::Any) => {
                return match value {
                    Value::Object(_) => Atom::Map(Entries::Values(self.schema, &ANY)),
                    Value::Array(_) => Atom::AtomicList,
                    _ => Atom::Scalar,
                };
            }
            Target::Shape(_) => return Atom::Scalar,
        };
        let known = self.schema.get(id);
        let is_granular = self.semantics.is_some_and(|semantics| semantics.granular_map);
        if (known.atomic && !is_granular) || self.is_atomic_map() {
            Atom::AtomicMap
        } else {
            Atom::Map(Entries::Struct(self.schema, known))
        }
    }

    fn is_atomic_map(self) -> bool {
        self.semantics.is_some_and(|semantics| semantics.atomic_map)
    }

    fn list(self, inner: &'a Shape) -> Atom<'a> {
        match self.semantics {
            Some(semantics @ Semantics { list_type: Some(ListType::Set | ListType::Map), .. }) => {
                Atom::List(Items { type_ref: TypeRef::from_shape(self.schema, inner), semantics })
            }
            _ => Atom::AtomicList,
        }
    }

    pub(super) fn is_any(self) -> bool {
        matches!(self.shape, Target::Shape(Shape::StructOr(_) | Shape::Any))
    }
}

impl<'a> Entries<'a> {
    /// A field that the schema declares.
    pub(super) fn named(self, key: &str) -> Option<&'a Field> {
        match self {
            Entries::Struct(_, known) => known.field(key),
            Entries::Values(..) => None,
        }
    }

    /// The type of an entry; unknown fields may have any type.
    pub(super) fn type_ref(self, key: &str) -> TypeRef<'a> {
        match self {
            Entries::Struct(schema, known) => match known.field(key) {
                Some(field) => TypeRef {
                    schema,
                    shape: Target::Shape(&field.shape),
                    semantics: Some(&field.semantics),
                },
                None => TypeRef::from_shape(schema, &ANY),
            },
            Entries::Values(schema, shape) => TypeRef::from_shape(schema, shape),
        }
    }
}

impl<'a> Items<'a> {
    pub(super) fn type_ref(self) -> TypeRef<'a> {
        self.type_ref
    }

    /// The path element that identifies an item.
    pub(super) fn element(self, item: &Value) -> Result<PathElement, String> {
        if self.semantics.list_type == Some(ListType::Map) {
            return self.keyed(item);
        }
        let what = match item {
            Value::Object(_) => "associative list without keys has an element that's a map type",
            Value::Array(_) => "not supported: associative list with lists as elements",
            Value::Null => "associative list without keys has an element that's an explicit null",
            plain => return Ok(PathElement::Value(plain.clone())),
        };
        Err(what.to_owned())
    }

    fn keyed(self, item: &Value) -> Result<PathElement, String> {
        let map: &Map = match item {
            Value::Object(map) => map,
            Value::Null => {
                return Err("associative list with keys may not have a null element".to_owned());
            }
            _ => return Err("associative list with keys may not have non-map elements".to_owned()),
        };
        let mut keys: Vec<(CompactString, Value)> =
            Vec::with_capacity(self.semantics.map_keys.len());
        for key in &self.semantics.map_keys {
            let value = map.get(key).or_else(|| self.semantics.key_default(key));
            keys.extend(value.map(|value| (key.into(), value.clone())));
        }
        if keys.is_empty() {
            return Err(format!(
                "associative list with keys has an element that omits all key fields [{}] (and \
                 doesn't have default values for any key fields)",
                self.semantics
                    .map_keys
                    .iter()
                    .map(|key| format!("{key:?}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            ));
        }
        keys.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(PathElement::Key(keys))
    }
}
