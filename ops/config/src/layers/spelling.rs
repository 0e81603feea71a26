//! Reads the numbers and booleans of a configuration as the file spells them.
//!
//! YAML takes `007` for the number 7 and `no` for false, which is wrong for a key that takes text.
//! The parser gives the spelling only to a reader that asks for a string, so the text is read a
//! second time, with the values of the first reading as a guide.

use std::fmt;

use kontiki_json::{Map, Value};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, MapAccess, SeqAccess, Visitor},
};

/// Returns `keys`, which were parsed from `text`, with strings in the place of numbers and booleans.
///
/// The parser gives no spelling of a value with a tag such as `!!int`. In such a file all values keep
/// their types, so text that looks like a number needs quotes there.
pub(super) fn read(text: &str, keys: &Map) -> Value {
    let parsed = Value::Object(keys.clone());
    serde_saphyr::with_deserializer_from_str(text, |input| Spelling(&parsed).deserialize(input))
        .unwrap_or(parsed)
}

/// Reads the node that was parsed to this value.
struct Spelling<'a>(&'a Value);

impl<'de> DeserializeSeed<'de> for Spelling<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Value, D::Error> {
        match self.0 {
            Value::Number(_) | Value::Bool(_) => String::deserialize(input).map(Value::from),
            Value::Array(_) => input.deserialize_seq(self),
            Value::Object(_) => input.deserialize_map(self),
            Value::Null | Value::String(_) => Value::deserialize(input),
        }
    }
}

impl<'de> Visitor<'de> for Spelling<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a map")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element_seed(Spelling(&self.0[items.len()]))? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = input.next_key::<String>()? {
            let value = input.next_value_seed(Spelling(&self.0[key.as_str()]))?;
            fields.insert(key, value);
        }
        Ok(Value::Object(fields))
    }
}
