//! The types of the VolumeSnapshot API, and of their CRDs.

use anyhow::{Context as _, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::{Object, local_volumes::PROVISIONER, typed::DecodeError};
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};
use kontiki_transfer::is_name;
use serde::{Deserialize, Serialize};

use crate::claims::SNAPSHOT_GROUP;

// The finalizer names match upstream's snapshot-controller, so that either controller can finish
// the other's work.
pub(super) const CLAIM_FINALIZER: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";
pub(super) const CONTENT_FINALIZER: &str =
    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";
pub(super) const SNAPSHOT_FINALIZERS: [&str; 2] = [
    "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection",
    "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection",
];
pub(super) const DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";

macro_rules! kinds {
    ($($name:ident { $($field:ident),* } $group:expr, $kind:literal $resource:literal $namespaced:literal;)*) => {$(
        #[derive(Clone, Debug, Default, Deserialize, Serialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            pub(crate) metadata: ObjectMeta,
            $(
                #[serde(skip_serializing_if = "Value::is_null")]
                pub(crate) $field: Value,
            )*
        }

        impl Object for $name {
            const GROUP: &'static str = $group;
            const VERSION: &'static str = "v1";
            const KIND: &'static str = $kind;
            const RESOURCE: &'static str = $resource;
            const NAMESPACED: bool = $namespaced;

            fn decode(json: &[u8]) -> Result<Self, DecodeError> {
                serde_json::from_slice(json)
                    .map_err(|error| DecodeError { kind: $kind, reason: error.to_string() })
            }
            fn encode(&self) -> Vec<u8> {
                self.to_value().to_vec()
            }
            fn read(value: &Value) -> Result<Self, DecodeError> {
                Self::decode(&value.to_vec())
            }
            fn to_value(&self) -> Value {
                let mut value = json!(self);
                value["apiVersion"] = json!(Self::api_version());
                value["kind"] = json!(Self::KIND);
                value
            }
            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    )*};
}

kinds! {
    Snapshot { spec, status } SNAPSHOT_GROUP, "VolumeSnapshot" "volumesnapshots" true;
    Content { spec, status } SNAPSHOT_GROUP, "VolumeSnapshotContent" "volumesnapshotcontents" false;
    Class { driver, deletion_policy, parameters }
        SNAPSHOT_GROUP, "VolumeSnapshotClass" "volumesnapshotclasses" false;
    Definition { spec, status }
        "apiextensions.k8s.io", "CustomResourceDefinition" "customresourcedefinitions" false;
}

impl Snapshot {
    /// Returns the name of the source claim, or `None` if the VolumeSnapshot names an existing
    /// content.
    pub(super) fn claim(&self) -> Option<&str> {
        self.spec["source"]["persistentVolumeClaimName"].as_str()
    }

    pub(super) fn class(&self) -> Option<&str> {
        self.spec["volumeSnapshotClassName"].as_str()
    }

    /// Whether upstream's controller has made it for a VolumeGroupSnapshot. It then has no class, and
    /// its content has another name.
    pub(super) fn is_in_group(&self) -> bool {
        let mut owners = self.metadata.owner_references.iter().flatten();
        self.status["volumeGroupSnapshotName"].is_string()
            || owners.any(|owner| owner.kind == "VolumeGroupSnapshot")
    }

    /// Returns the name of the VolumeSnapshotContent. Upstream's controller uses the same name, so
    /// it finds ours instead of creating its own.
    pub(crate) fn content(&self) -> String {
        let existing = self.spec["source"]["volumeSnapshotContentName"].as_str();
        existing.map_or_else(|| format!("snapcontent-{}", self.uid()), str::to_owned)
    }
}

impl Content {
    pub(crate) fn is_ours(&self) -> bool {
        self.spec["driver"] == PROVISIONER
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.status["readyToUse"] == true
    }

    pub(super) fn is_retained(&self) -> bool {
        self.spec["deletionPolicy"] != "Delete"
    }

    pub(super) fn snapshot(&self) -> ObjectKey {
        ObjectKey::new(self.reference("namespace"), self.reference("name"))
    }

    pub(super) fn reference(&self, field: &str) -> &str {
        self.spec["volumeSnapshotRef"][field].as_str().unwrap_or_default()
    }

    pub(crate) fn is_bound_to(&self, snapshot: &Snapshot) -> bool {
        self.snapshot() == ObjectKey::from_object(snapshot)
            && self.reference("uid") == snapshot.uid()
    }

    /// Returns the node and the name of the volume to copy; `None` for a pre-provisioned content.
    /// The node is recorded before the file exists, so that the file is found whatever happens to
    /// the volume.
    pub(super) fn volume(&self) -> Option<(&str, &str)> {
        split(&self.spec["source"]["volumeHandle"])
    }

    /// Returns the node and the name of the volume snapshot's file.
    pub(crate) fn file(&self) -> Result<(&str, &str)> {
        let source = &self.spec["source"];
        let own = self.volume().map(|(node, _)| (node, self.name()));
        own.or_else(|| split(&source["snapshotHandle"]))
            .with_context(|| format!("the handle in {source} must have the form NODE/NAME"))
    }
}

fn split(handle: &Value) -> Option<(&str, &str)> {
    handle.as_str()?.split_once('/').filter(|(node, name)| is_name(node) && is_name(name))
}

impl Definition {
    pub(super) fn is_served(&self) -> bool {
        let mut conditions = self.status["conditions"].as_array().into_iter().flatten();
        let mut versions = self.spec["versions"].as_array().into_iter().flatten();
        conditions
            .any(|condition| condition["type"] == "Established" && condition["status"] == "True")
            && versions.any(|version| version["name"] == "v1" && version["served"] == true)
    }
}
