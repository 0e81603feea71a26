//! A JSON parser that reports duplicate fields, which serde_json merges silently.

use std::{
    collections::HashSet,
    fmt::{self, Write},
};

use kontiki_api::schema::unknown_field;
use kontiki_json::{Map, Value};
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// A value, and errors about its duplicate fields.
pub(super) struct Parsed {
    pub(super) value: Value,
    pub(super) duplicates: Vec<String>,
}

/// Parses a JSON document.
pub(super) fn parse(body: &[u8]) -> Result<Parsed, String> {
    if let Some(value) = Value::parse_regular(body) {
        return Ok(Parsed { value, duplicates: Vec::new() });
    }
    let (mut path, mut duplicates) = (String::with_capacity(128), Vec::new());
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let seed = ValueVisitor { path: &mut path, duplicates: &mut duplicates };
    let value = seed.deserialize(&mut deserializer).map_err(|error| error_message(&error))?;
    deserializer.end().map_err(|error| error_message(&error))?;
    Ok(Parsed { value, duplicates })
}

/// Go's message about truncated documents. Others are serde_json's, which are more precise.
fn error_message(error: &serde_json::Error) -> String {
    if error.is_eof() { "unexpected end of JSON input".to_owned() } else { error.to_string() }
}

struct ValueVisitor<'a> {
    path: &'a mut String,
    duplicates: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        let length = self.path.len();
        loop {
            self.path.extend(["[", itoa::Buffer::new().format(list.len()), "]"]);
            let seed = ValueVisitor { path: self.path, duplicates: self.duplicates };
            let next = items.next_element_seed(seed)?;
            self.path.truncate(length);
            match next {
                Some(item) => list.push(item),
                None => return Ok(Value::Array(list)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        let length = self.path.len();
        while let Some(key) = entries.next_key::<String>()? {
            if !self.path.is_empty() {
                self.path.push('.');
            }
            self.path.push_str(&key);
            let own = self.path.len();
            let seed = ValueVisitor { path: self.path, duplicates: self.duplicates };
            let value = entries.next_value_seed(seed)?;
            if map.insert(key, value).is_some() {
                self.path.truncate(own);
                self.duplicates.push(duplicate_field(self.path));
            }
            self.path.truncate(length);
        }
        Ok(Value::Object(map))
    }
}

fn duplicate_field(path: &str) -> String {
    format!("duplicate field {path:?}")
}

/// Sorts errors about unknown and duplicate fields into document order, as upstream's decoder
/// reports them. Fields within an unknown field are not reported.
pub(super) fn in_document_order(body: &[u8], field_errors: Vec<String>) -> Vec<String> {
    let reported: HashSet<&str> = field_errors.iter().map(String::as_str).collect();
    let (mut path, mut found) = (String::new(), Vec::new());
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let walk = OrderVisitor { path: &mut path, reported: &reported, found: &mut found };
    // The document has been parsed before, so this succeeds.
    let walked = walk.deserialize(&mut deserializer);
    if walked.is_ok() { found } else { field_errors }
}

struct OrderVisitor<'a> {
    path: &'a mut String,
    reported: &'a HashSet<&'a str>,
    found: &'a mut Vec<String>,
}

impl OrderVisitor<'_> {
    /// Reports an error once, if it is one of the expected ones. Returns whether it is.
    fn report(&mut self, error: String) -> bool {
        let is_expected = self.reported.contains(error.as_str());
        if is_expected && !self.found.contains(&error) {
            self.found.push(error);
        }
        is_expected
    }

    fn nested(&mut self) -> OrderVisitor<'_> {
        OrderVisitor { path: self.path, reported: self.reported, found: self.found }
    }
}

impl<'de> DeserializeSeed<'de> for OrderVisitor<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for OrderVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let length = self.path.len();
        for index in 0_usize.. {
            write!(self.path, "[{index}]").map_err(de::Error::custom)?;
            let next = items.next_element_seed(self.nested())?;
            self.path.truncate(length);
            if next.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        let (mut seen, length) = (HashSet::new(), self.path.len());
        while let Some(key) = entries.next_key::<String>()? {
            if length > 0 {
                self.path.push('.');
            }
            self.path.push_str(&key);
            let error = unknown_field(self.path);
            if self.report(error) {
                entries.next_value::<IgnoredAny>()?;
            } else {
                if !seen.insert(key) {
                    let error = duplicate_field(self.path);
                    self.report(error);
                }
                entries.next_value_seed(self.nested())?;
            }
            self.path.truncate(length);
        }
        Ok(())
    }
}
