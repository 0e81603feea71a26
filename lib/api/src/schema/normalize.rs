//! Decodes and encodes a value like the Go types of Kubernetes.

use base64::{
    DecodeError, Engine, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
    prelude::BASE64_STANDARD,
};
use kontiki_json::{CompactString, Map, Value};

use super::{Field, Presence, Schema, Shape, TypeId, location::Location};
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
        let (value, unknown) = self.normalize_with_paths(type_id, value)?;
        Ok((value, unknown.iter().map(|path| unknown_field(path)).collect()))
    }

    /// Like [`Schema::normalize`], but returns the paths of unknown fields.
    pub fn normalize_with_paths(
        &self,
        type_id: TypeId,
        value: Value,
    ) -> Result<(Value, Vec<String>), UnmarshalError> {
        let mut normalizer = Normalizer { schema: self, unknown: Vec::new() };
        let Value::Object(mut object) = value else {
            return Err(normalizer.type_error(&value, &Shape::Struct(type_id), &Location::Root));
        };
        normalizer.structure(&mut object, type_id, &Location::Root)?;
        // `apiVersion`, `kind` and `metadata` come first.
        for key in ["metadata", "apiVersion", "kind"] {
            object.move_to_front(key);
        }
        Ok((Value::Object(object), normalizer.unknown))
    }
}

/// Changes a value in place.
struct Normalizer<'a> {
    schema: &'a Schema,
    unknown: Vec<String>,
}

impl Normalizer<'_> {
    fn structure(
        &mut self,
        map: &mut Map,
        id: TypeId,
        location: &Location<'_>,
    ) -> Result<(), UnmarshalError> {
        let known = self.schema.get(id);
        for at in &known.always {
            map.entry(&known.fields[*at].name).or_insert(Value::Null);
        }
        map.sort_keys();
        // Members and fields are both sorted by name, so one pass over each matches them.
        let mut fields = known.fields.as_slice();
        let (mut outcome, mut unknown) = (Ok(()), Vec::new());
        map.retain(|key, value| {
            let Some(at) = fields.iter().position(|field| field.has_name(key)) else {
                unknown.push(Location::Key(location, key).path());
                return false;
            };
            let field = &fields[at];
            fields = &fields[at + 1..];
            let location = Location::Field(location, id, key);
            outcome.is_ok()
                && self.field(value, field, &location).unwrap_or_else(|error| {
                    outcome = Err(error);
                    false
                })
        });
        self.unknown.append(&mut unknown);
        outcome
    }

    /// Returns whether the field is encoded.
    fn field(
        &mut self,
        value: &mut Value,
        field: &Field,
        location: &Location<'_>,
    ) -> Result<bool, UnmarshalError> {
        if value.is_null() && field.presence != Presence::Always {
            return Ok(field.presence == Presence::Nullable);
        }
        self.value(value, &field.shape, location)?;
        // An empty list is encoded as null.
        if field.presence == Presence::Nullable && value.as_array().is_some_and(Vec::is_empty) {
            *value = Value::Null;
        }
        Ok(field.presence != Presence::OmitEmpty || !is_zero(value))
    }

    fn value(
        &mut self,
        value: &mut Value,
        shape: &Shape,
        location: &Location<'_>,
    ) -> Result<(), UnmarshalError> {
        match (shape, &mut *value) {
            (Shape::Any, _)
            | (Shape::Text | Shape::IntOrString | Shape::StructOr(_), Value::String(_))
            | (Shape::Bool | Shape::StructOr(_), Value::Bool(_))
            | (Shape::Float, Value::Number(_)) => {}
            (shape, Value::Null) => *value = self.zero(shape)?,
            (Shape::Struct(id) | Shape::StructOr(id), Value::Object(map)) => {
                self.structure(map, *id, location)?;
            }
            (Shape::StructOr(_), Value::Array(items)) => self.list(items, shape, location)?,
            (Shape::Map(inner), Value::Object(map)) => self.map(map, inner, location)?,
            (Shape::List(inner), Value::Array(items)) => self.list(items, inner, location)?,
            (Shape::Bytes, Value::String(text)) => *value = bytes(std::mem::take(text))?,
            (Shape::Time, Value::String(text)) => *value = time(text, meta::time)?,
            (Shape::MicroTime, Value::String(text)) => *value = micro_time(text)?,
            (Shape::Quantity, Value::String(_) | Value::Number(_)) => {
                *value = quantity(value, |amount| amount)?;
            }
            (Shape::Int64, value) if value.is_i64() => {}
            (Shape::Int32 | Shape::IntOrString, value) if is_int32(value) => {}
            (shape, value) => return Err(self.type_error(value, shape, location)),
        }
        Ok(())
    }

    fn map(
        &mut self,
        map: &mut Map,
        inner: &Shape,
        location: &Location<'_>,
    ) -> Result<(), UnmarshalError> {
        map.sort_keys();
        for (key, value) in map {
            match (inner, &*value) {
                // A resource list.
                (Shape::Quantity, Value::String(_) | Value::Number(_)) => {
                    *value = quantity(value, Quantity::in_millis)?;
                }
                _ => self.value(value, inner, &Location::Key(location, key))?,
            }
        }
        Ok(())
    }

    fn list(
        &mut self,
        items: &mut [Value],
        inner: &Shape,
        location: &Location<'_>,
    ) -> Result<(), UnmarshalError> {
        for (index, item) in items.iter_mut().enumerate() {
            self.value(item, inner, &Location::Index(location, index))?;
        }
        Ok(())
    }

    /// The zero value, for nulls and for always encoded fields that were not set.
    fn zero(&mut self, shape: &Shape) -> Result<Value, UnmarshalError> {
        Ok(match shape {
            Shape::Struct(id) => {
                let mut map = Map::new();
                self.structure(&mut map, *id, &Location::Root)?;
                Value::Object(map)
            }
            Shape::Map(_) => Value::Object(Map::new()),
            Shape::List(_) => Value::Array(Vec::new()),
            Shape::Text | Shape::Bytes => "".into(),
            Shape::Quantity => "0".into(),
            Shape::Int32 | Shape::Int64 | Shape::Float | Shape::IntOrString => 0.into(),
            Shape::Bool => false.into(),
            Shape::Time | Shape::MicroTime | Shape::StructOr(_) | Shape::Any => Value::Null,
        })
    }

    fn type_error(&self, value: &Value, shape: &Shape, location: &Location<'_>) -> UnmarshalError {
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
        let (expected, fields) = (self.go_type(shape), location.fields());
        UnmarshalError(match fields.last() {
            Some((id, _)) => format!(
                "json: cannot unmarshal {found} into Go struct field {}.{} of type {expected}",
                self.schema.get(*id).short_name(),
                self.go_path(&fields)
            ),
            None => format!("json: cannot unmarshal {found} into Go value of type {expected}"),
        })
    }

    /// The path as Go reports it, with the names of embedded structs.
    fn go_path(&self, fields: &[(TypeId, &str)]) -> String {
        let mut path = Vec::with_capacity(fields.len() + 1);
        for (id, field) in fields {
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

/// Normalizes a `MicroTime`. A time with fewer than six fractional digits is rejected.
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

fn bytes(text: CompactString) -> Result<Value, UnmarshalError> {
    // Line breaks are allowed and removed.
    let text =
        if text.contains(['\r', '\n']) { text.replace(['\r', '\n'], "").into() } else { text };
    let invalid_byte =
        |at: usize| UnmarshalError(format!("illegal base64 data at input byte {at}"));
    match BASE64_STANDARD.decode(&text) {
        Ok(_) => Ok(text.into()),
        // Trailing bits are ignored.
        Err(DecodeError::InvalidLastSymbol { offset: at, .. }) => match LENIENT.decode(&text) {
            Ok(bytes) => Ok(BASE64_STANDARD.encode(bytes).into()),
            Err(_) => Err(invalid_byte(at)),
        },
        Err(DecodeError::InvalidByte(at, _)) => Err(invalid_byte(at)),
        // The last group of four characters is incomplete.
        Err(_) if text.ends_with('=') => Err(invalid_byte(text.len())),
        Err(_) => Err(invalid_byte(text.len() / 4 * 4)),
    }
}
