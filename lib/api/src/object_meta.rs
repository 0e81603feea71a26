//! Reading `ObjectMeta` without managed fields, which are large and which no component but the API
//! server uses.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use kontiki_json::Value;
use serde::{Deserialize, Deserializer};

/// JSON that is not an object of the expected kind.
#[derive(Debug, thiserror::Error)]
#[error("not a valid {kind}: {reason}")]
pub struct DecodeError {
    pub kind: &'static str,
    /// The message of the parser, with a position or path.
    pub reason: String,
}

/// `ObjectMeta` without managed fields.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SlimMeta {
    annotations: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
    deletion_grace_period_seconds: Option<i64>,
    deletion_timestamp: Option<Time>,
    finalizers: Option<Vec<String>>,
    generate_name: Option<String>,
    generation: Option<i64>,
    labels: Option<BTreeMap<String, String>>,
    name: Option<String>,
    namespace: Option<String>,
    owner_references: Option<Vec<OwnerReference>>,
    resource_version: Option<String>,
    uid: Option<String>,
}

/// Deserializes metadata and skips managed fields.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    let slim = SlimMeta::deserialize(from)?;
    Ok(ObjectMeta {
        annotations: slim.annotations,
        creation_timestamp: slim.creation_timestamp,
        deletion_grace_period_seconds: slim.deletion_grace_period_seconds,
        deletion_timestamp: slim.deletion_timestamp,
        finalizers: slim.finalizers,
        generate_name: slim.generate_name,
        generation: slim.generation,
        labels: slim.labels,
        managed_fields: None,
        name: slim.name,
        namespace: slim.namespace,
        owner_references: slim.owner_references,
        resource_version: slim.resource_version,
        self_link: None,
        uid: slim.uid,
    })
}

/// An object of any kind, of which only the metadata is read.
#[derive(Deserialize)]
struct MetadataOnly {
    #[serde(default, deserialize_with = "deserialize")]
    metadata: ObjectMeta,
}

fn object_meta(object: Result<MetadataOnly, serde_json::Error>) -> Result<ObjectMeta, DecodeError> {
    object
        .map(|object| object.metadata)
        .map_err(|error| DecodeError { kind: "ObjectMeta", reason: error.to_string() })
}

/// Reads the metadata of an object of any kind, without managed fields.
pub fn metadata(object: &Value) -> Result<ObjectMeta, DecodeError> {
    object_meta(Deserialize::deserialize(object))
}

/// Reads the metadata of an object of any kind from JSON, without managed fields.
pub fn decode_metadata(json: &[u8]) -> Result<ObjectMeta, DecodeError> {
    object_meta(serde_json::from_slice(json))
}

/// Metadata as a JSON value.
pub fn metadata_value(metadata: &ObjectMeta) -> Value {
    kontiki_json::to_value(metadata).expect("Kubernetes types serialise to JSON")
}
