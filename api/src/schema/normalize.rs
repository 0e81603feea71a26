//! Decodes and encodes a value like the Go types of Kubernetes.

use base64::{
    DecodeError, Engine, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
    prelude::BASE64_STANDARD,
};
use serde_json::{Map, Value};

use super::{Presence, Schema, Shape, TypeId};
use crate::{meta, quantity::Quantity};

const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Why a value cannot be decoded, with the message of Go's decoder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnmarshalError(pub String);

/// The message for an unknown field.
pub fn unknown_field(path: &str) -> String {
    format!("unknown field {path:?}")
}

impl Schema {
    /// Brings a value into the form in which Go encodes it: unknown fields, nulls and empty values
    /// are removed, fields that are always encoded are added, quantities and times are canonical,
    /// and fields are in a fixed order. Also returns the messages for unknown fields.
    pub fn normalize(
        &self,
        type_id: TypeId,
        value: Value,
    ) -> Result<(Value, Vec<String>), UnmarshalError> {
        let mut normalizer = Normalizer {
            schema: self,
            path: String::with_capacity(128),
            fields: Vec::with_capacity(8),
            unknown: Vec::new(),
        };
        let Value::Object(map) = value else {
            return Err(normalizer.type_error(&value, &Shape::Struct(type_id), None));
        };
        let mut object = normalizer.structure(map, type_id)?;
        // `apiVersion`, `kind` and `metadata` come first.
        for key in ["metadata", "apiVersion", "kind"] {
            if let Some((key, value)) = object.shift_remove_entry(key) {
                object.shift_insert(0, key, value);
            }
        }
        Ok((Value::Object(object), normalizer.unknown))
    }
}

struct Normalizer<'a> {
    schema: &'a Schema,
    /// The path with list indices, for messages about unknown fields.
    path: String,
    /// The types and fields on the path, for type errors.
    fields: Vec<(TypeId, &'a str)>,
    unknown: Vec<String>,
}

impl<'a> Normalizer<'a> {
    fn structure(
        &mut self,
        map: Map<String, Value>,
        id: TypeId,
    ) -> Result<Map<String, Value>, UnmarshalError> {
        let known = self.schema.get(id);
        // Look up only the fields of the value, since most types have many more.
        let mut fields = Vec::with_capacity(map.len() + known.always.len());
        let mut unknown = Vec::new();
        for (key, value) in map {
            match known.index_of(&key) {
                Some(at) => fields.push((at, key, value)),
                None => unknown.push(key),
            }
        }
        for at in &known.always {
            if !fields.iter().any(|(present, ..)| present == at) {
                fields.push((*at, known.fields[*at].name.clone(), Value::Null));
            }
        }
        fields.sort_unstable_by_key(|(at, ..)| *at);
        let mut normalized = Map::with_capacity(fields.len());
        for (at, key, value) in fields {
            let field = &known.fields[at];
            if value.is_null() {
                match field.presence {
                    Presence::IfSet | Presence::OmitEmpty => {}
                    Presence::Always => {
                        let zero = self.zero(&field.shape)?;
                        normalized.insert(key, zero);
                    }
                    Presence::Nullable => {
                        normalized.insert(key, Value::Null);
                    }
                }
                continue;
            }
            let length = self.descend(&key);
            self.fields.push((id, &field.name));
            let value = self.value(value, &field.shape, Some(id))?;
            self.fields.pop();
            self.path.truncate(length);
            match field.presence {
                Presence::OmitEmpty if is_zero(&value) => {}
                // An empty list is encoded as null.
                Presence::Nullable if is_zero(&value) && value.is_array() => {
                    normalized.insert(key, Value::Null);
                }
                _ => {
                    normalized.insert(key, value);
                }
            }
        }
        for key in unknown {
            let length = self.descend(&key);
            self.unknown.push(unknown_field(&self.path));
            self.path.truncate(length);
        }
        Ok(normalized)
    }

    /// Appends a field to the path and returns the previous length.
    fn descend(&mut self, name: &str) -> usize {
        let length = self.path.len();
        if length > 0 {
            self.path.push('.');
        }
        self.path.push_str(name);
        length
    }

    fn value(
        &mut self,
        value: Value,
        shape: &'a Shape,
        parent: Option<TypeId>,
    ) -> Result<Value, UnmarshalError> {
        match (shape, value) {
            (Shape::Any, value) => Ok(value),
            (shape, Value::Null) => self.zero(shape),
            (Shape::Struct(id), Value::Object(map)) => self.structure(map, *id).map(Value::Object),
            (Shape::StructOr(id), Value::Object(map)) => {
                self.structure(map, *id).map(Value::Object)
            }
            (Shape::StructOr(_), Value::Array(items)) => self.list(items, shape, parent),
            (Shape::StructOr(_), value @ (Value::Bool(_) | Value::String(_))) => Ok(value),
            (Shape::Map(inner), Value::Object(map)) => self.map(map, inner, parent),
            (Shape::List(inner), Value::Array(items)) => self.list(items, inner, parent),
            (Shape::Text, Value::String(text)) => Ok(Value::String(text)),
            (Shape::Bool, Value::Bool(flag)) => Ok(Value::Bool(flag)),
            (Shape::Float, Value::Number(number)) => Ok(Value::Number(number)),
            (Shape::Bytes, Value::String(text)) => bytes(text),
            (Shape::Time, Value::String(text)) => time(&text, meta::time),
            (Shape::MicroTime, Value::String(text)) => micro_time(&text),
            (Shape::Quantity, value @ (Value::String(_) | Value::Number(_))) => {
                quantity(&value, |amount| amount)
            }
            (Shape::IntOrString, Value::String(text)) => Ok(Value::String(text)),
            (Shape::Int64, value) if value.is_i64() => Ok(value),
            (Shape::Int32 | Shape::IntOrString, value) if is_int32(&value) => Ok(value),
            (shape, value) => Err(self.type_error(&value, shape, parent)),
        }
    }

    fn map(
        &mut self,
        map: Map<String, Value>,
        inner: &'a Shape,
        parent: Option<TypeId>,
    ) -> Result<Value, UnmarshalError> {
        let mut entries: Vec<(String, Value)> = map.into_iter().collect();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        let mut normalized = Map::with_capacity(entries.len());
        for (key, value) in entries {
            let length = self.descend(&key);
            let value = match (inner, value) {
                // A resource list.
                (Shape::Quantity, value @ (Value::String(_) | Value::Number(_))) => {
                    quantity(&value, Quantity::in_millis)?
                }
                (inner, value) => self.value(value, inner, parent)?,
            };
            normalized.insert(key, value);
            self.path.truncate(length);
        }
        Ok(Value::Object(normalized))
    }

    fn list(
        &mut self,
        items: Vec<Value>,
        inner: &'a Shape,
        parent: Option<TypeId>,
    ) -> Result<Value, UnmarshalError> {
        let mut normalized = Vec::with_capacity(items.len());
        for (index, item) in items.into_iter().enumerate() {
            let length = self.path.len();
            self.path.extend(["[", itoa::Buffer::new().format(index), "]"]);
            normalized.push(self.value(item, inner, parent)?);
            self.path.truncate(length);
        }
        Ok(Value::Array(normalized))
    }

    /// The zero value, for nulls and for always encoded fields that were not set.
    fn zero(&mut self, shape: &'a Shape) -> Result<Value, UnmarshalError> {
        Ok(match shape {
            Shape::Struct(id) => Value::Object(self.structure(Map::new(), *id)?),
            Shape::Map(_) => Value::Object(Map::new()),
            Shape::List(_) => Value::Array(Vec::new()),
            Shape::Text | Shape::Bytes => "".into(),
            Shape::Quantity => "0".into(),
            Shape::Int32 | Shape::Int64 | Shape::Float | Shape::IntOrString => 0.into(),
            Shape::Bool => false.into(),
            Shape::Time | Shape::MicroTime | Shape::StructOr(_) | Shape::Any => Value::Null,
        })
    }

    fn type_error(&self, value: &Value, shape: &Shape, parent: Option<TypeId>) -> UnmarshalError {
        let found = match value {
            Value::String(_) => "string".to_owned(),
            Value::Number(number) => {
                let integer = matches!(shape, Shape::Int32 | Shape::Int64 | Shape::IntOrString);
                if integer { format!("number {number}") } else { "number".to_owned() }
            }
            Value::Bool(_) => "bool".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) | Value::Null => "object".to_owned(),
        };
        let expected = self.go_type(shape);
        UnmarshalError(match parent {
            Some(id) => format!(
                "json: cannot unmarshal {found} into Go struct field {}.{} of type {expected}",
                self.schema.get(id).short_name(),
                self.go_path()
            ),
            None => format!("json: cannot unmarshal {found} into Go value of type {expected}"),
        })
    }

    /// The path as Go reports it, with the names of embedded structs.
    fn go_path(&self) -> String {
        let mut path = Vec::with_capacity(self.fields.len() + 1);
        for (id, field) in &self.fields {
            path.extend(embedded(self.schema.get(*id).short_name(), field));
            path.push(*field);
        }
        path.join(".")
    }

    fn go_type(&self, shape: &Shape) -> String {
        match shape {
            Shape::Struct(id) | Shape::StructOr(id) => {
                format!("v1.{}", self.schema.get(*id).short_name())
            }
            Shape::Map(inner) => format!("map[string]{}", self.go_type(inner)),
            Shape::List(inner) => format!("[]{}", self.go_type(inner)),
            Shape::Text | Shape::Time | Shape::MicroTime => "string".to_owned(),
            Shape::Bytes => "[]uint8".to_owned(),
            Shape::Int32 | Shape::IntOrString => "int32".to_owned(),
            Shape::Int64 => "int64".to_owned(),
            Shape::Float => "float64".to_owned(),
            Shape::Bool => "bool".to_owned(),
            Shape::Quantity => "resource.Quantity".to_owned(),
            Shape::Any => "interface {}".to_owned(),
        }
    }
}

/// The embedded Go struct that a field belongs to, which type errors include.
fn embedded(type_name: &str, field: &str) -> Option<&'static str> {
    let own: &[&str] = match type_name {
        "PersistentVolumeSpec" => &[
            "accessModes",
            "capacity",
            "claimRef",
            "mountOptions",
            "nodeAffinity",
            "persistentVolumeReclaimPolicy",
            "storageClassName",
            "volumeAttributesClassName",
            "volumeMode",
        ],
        "Volume" => &["name"],
        "EphemeralContainer" => &["targetContainerName"],
        "IngressRule" => &["host"],
        "Probe" if matches!(field, "exec" | "grpc" | "httpGet" | "tcpSocket") => &[],
        "ConfigMapEnvSource"
        | "ConfigMapKeySelector"
        | "ConfigMapProjection"
        | "ConfigMapVolumeSource"
        | "SecretEnvSource"
        | "SecretKeySelector"
        | "SecretProjection" => {
            return (field == "name").then_some("LocalObjectReference");
        }
        _ => return None,
    };
    let struct_name = match type_name {
        "PersistentVolumeSpec" => "PersistentVolumeSource",
        "Volume" => "VolumeSource",
        "EphemeralContainer" => "EphemeralContainerCommon",
        "IngressRule" => "IngressRuleValue",
        _ => "ProbeHandler",
    };
    (!own.contains(&field)).then_some(struct_name)
}

/// Whether a value is the zero value of its type.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

fn is_int32(value: &Value) -> bool {
    value.as_i64().is_some_and(|number| i32::try_from(number).is_ok())
}

fn quantity(value: &Value, round: fn(Quantity) -> Quantity) -> Result<Value, UnmarshalError> {
    let parsed = match value {
        Value::String(text) if text.is_empty() => return Ok("0".into()),
        Value::String(text) => Quantity::parse(text),
        other => Quantity::parse(&other.to_string()),
    };
    let amount = parsed.map_err(|error| UnmarshalError(error.to_string()))?;
    Ok(round(amount).to_string().into())
}

fn time(text: &str, write: fn(jiff::Timestamp) -> String) -> Result<Value, UnmarshalError> {
    match meta::parse_time(text) {
        Some(at) => Ok(write(at).into()),
        None => Err(UnmarshalError(format!(
            "parsing time {text:?} as \"2006-01-02T15:04:05Z07:00\": cannot parse {text:?} as \
             \"2006\""
        ))),
    }
}

/// A time to the microsecond: all six digits must be present, or none of the seconds' fraction
/// counts.
fn micro_time(text: &str) -> Result<Value, UnmarshalError> {
    let written = time(text, meta::micro_time)?;
    // The part after the seconds in `2006-01-02T15:04:05`.
    let rest = text.get(19..).unwrap_or_default();
    let fraction = rest.strip_prefix(['.', ',']).and_then(|rest| rest.get(..6));
    if fraction.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_digit())) {
        return Ok(written);
    }
    Err(UnmarshalError(format!(
        "parsing time {text:?} as \"2006-01-02T15:04:05.000000Z07:00\": cannot parse {rest:?} as \
         \".000000\""
    )))
}

fn bytes(text: String) -> Result<Value, UnmarshalError> {
    // Line breaks are allowed and removed.
    let text = if text.contains(['\r', '\n']) { text.replace(['\r', '\n'], "") } else { text };
    let invalid_byte =
        |at: usize| UnmarshalError(format!("illegal base64 data at input byte {at}"));
    match BASE64_STANDARD.decode(&text) {
        Ok(_) => Ok(text.into()),
        // Trailing bits are ignored.
        Err(DecodeError::InvalidLastSymbol(at, _)) => match LENIENT.decode(&text) {
            Ok(bytes) => Ok(BASE64_STANDARD.encode(bytes).into()),
            Err(_) => Err(invalid_byte(at)),
        },
        Err(DecodeError::InvalidByte(at, _)) => Err(invalid_byte(at)),
        // The last four characters are not all present.
        Err(_) if text.ends_with('=') => Err(invalid_byte(text.len())),
        Err(_) => Err(invalid_byte(text.len() / 4 * 4)),
    }
}
