//! Objects of which only a few fields are kept, as JSON.
//!
//! This saves memory, and the compile time of a typed struct.

use std::{fmt::Debug, marker::PhantomData};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::{
    Object,
    typed::{self, DecodeError},
};
use kontiki_json::{Map, Value, json};

/// The address of a kind, and the fields that are kept of its objects.
pub trait PartialKind: Clone + Debug + Send + Sync + 'static {
    /// API group; empty for core.
    const GROUP: &'static str;
    const VERSION: &'static str;
    const KIND: &'static str;
    const RESOURCE: &'static str;
    /// Whether it lives in a namespace.
    const NAMESPACED: bool;
    /// Paths of the kept fields, with dots between names.
    const FIELDS: &'static [&'static str];
}

/// An object reduced to metadata and some fields.
#[derive(Clone, Debug)]
pub struct PartialObject<K> {
    metadata: ObjectMeta,
    fields: Value,
    kind: PhantomData<K>,
}

impl<K: PartialKind> PartialObject<K> {
    pub fn new(metadata: ObjectMeta, fields: Value) -> PartialObject<K> {
        PartialObject { metadata, fields, kind: PhantomData }
    }

    /// Its spec; null if no field of it is kept.
    pub fn spec(&self) -> &Value {
        &self.fields["spec"]
    }

    /// Its status; null if it has none.
    pub fn status(&self) -> &Value {
        &self.fields["status"]
    }

    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// Sets one of its annotations.
    pub fn annotate(&mut self, name: &str, value: &str) {
        let annotations = self.metadata.annotations.get_or_insert_default();
        annotations.insert(name.to_owned(), value.to_owned());
    }

    /// A top-level field; null if it is not kept.
    pub fn field(&self, name: &str) -> &Value {
        &self.fields[name]
    }

    /// A top-level field, to be changed.
    pub fn field_mut(&mut self, name: &str) -> &mut Value {
        &mut self.fields[name]
    }

    /// Removes a top-level field.
    pub fn remove_field(&mut self, name: &str) {
        if let Some(fields) = self.fields.as_object_mut() {
            fields.remove(name);
        }
    }

    fn parse(value: &Value) -> Result<PartialObject<K>, DecodeError> {
        let mut metadata = typed::metadata(value)?;
        metadata.managed_fields = None;
        if let Some(annotations) = &mut metadata.annotations {
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
        let mut fields = json!({});
        for path in K::FIELDS {
            keep(value, &mut fields, path);
        }
        Ok(PartialObject::new(metadata, fields))
    }
}

/// Copies the value at a path, if it is set.
fn keep(from: &Value, to: &mut Value, path: &str) {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let Some(found) = from.get(name).filter(|found| !found.is_null()) else { return };
    if rest.is_empty() {
        to[name] = found.clone();
    } else {
        keep(found, &mut to[name], rest);
    }
}

impl<K: PartialKind> Object for PartialObject<K> {
    const GROUP: &'static str = K::GROUP;
    const VERSION: &'static str = K::VERSION;
    const KIND: &'static str = K::KIND;
    const RESOURCE: &'static str = K::RESOURCE;
    const NAMESPACED: bool = K::NAMESPACED;

    fn decode(json: &[u8]) -> Result<Self, DecodeError> {
        let value = Value::parse(json)
            .map_err(|error| DecodeError { kind: K::KIND, reason: error.to_string() })?;
        PartialObject::parse(&value)
    }
    fn encode(&self) -> Vec<u8> {
        self.to_value().to_vec()
    }
    fn read(value: &Value) -> Result<Self, DecodeError> {
        PartialObject::parse(value)
    }
    fn to_value(&self) -> Value {
        let mut object = self.fields.as_object().cloned().unwrap_or_else(Map::new);
        object.insert("apiVersion".to_owned(), Self::api_version().into());
        object.insert("kind".to_owned(), K::KIND.into());
        object.insert("metadata".to_owned(), typed::metadata_value(&self.metadata));
        Value::Object(object)
    }
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
