//! Conversion between JSON and the Rust structs of Kubernetes objects.
//!
//! A deserializer costs seconds of compile time per type and format wherever it is instantiated. So
//! it is instantiated only here: other crates call [`Object::decode`] and [`Object::encode`], which
//! are not generic.

use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::{CronJob, Job},
        coordination::v1::Lease,
        core::v1::{
            ConfigMap, Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
            PodTemplateSpec, ReplicationController, Secret, Service, ServiceAccount,
        },
        discovery::v1::EndpointSlice,
        networking::v1::{Ingress, IngressClass, NetworkPolicy},
        node::v1::RuntimeClass,
        rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
        resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice},
        storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment},
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};

pub use crate::object_meta::{DecodeError, decode_metadata, metadata, metadata_value};

/// A typed Kubernetes object of a built-in kind.
pub trait Object: Clone + std::fmt::Debug + Send + Sync + 'static {
    /// API group; empty for core.
    const GROUP: &'static str;
    const VERSION: &'static str;
    const KIND: &'static str;
    /// Plural resource name.
    const RESOURCE: &'static str;
    /// Whether it lives in a namespace.
    const NAMESPACED: bool;

    /// Reads an object from JSON.
    fn decode(json: &[u8]) -> Result<Self, DecodeError>;
    /// Writes an object as JSON, with apiVersion and kind.
    fn encode(&self) -> Vec<u8>;
    /// Reads an object from a JSON value.
    fn from_value(value: kontiki_json::Value) -> Result<Self, DecodeError> {
        Self::read(&value)
    }
    /// Reads an object from a borrowed JSON value.
    fn read(value: &kontiki_json::Value) -> Result<Self, DecodeError>;
    /// The object as a JSON value, with apiVersion and kind.
    fn to_value(&self) -> kontiki_json::Value;
    fn metadata(&self) -> &ObjectMeta;
    fn metadata_mut(&mut self) -> &mut ObjectMeta;

    /// Its name; empty if it has none.
    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }
    /// Its namespace; empty if it has none.
    fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }
    /// Its uid; empty if it has none.
    fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }
    /// The value of one of its annotations.
    fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata().annotations.as_ref()?.get(name).map(String::as_str)
    }
    /// Whether deletion was requested.
    fn is_deleting(&self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }
    /// `apiVersion` on the wire.
    fn api_version() -> String {
        if Self::GROUP.is_empty() {
            Self::VERSION.to_owned()
        } else {
            format!("{}/{}", Self::GROUP, Self::VERSION)
        }
    }
}

/// Reads a pod template, which many kinds contain. Null is an empty one.
pub fn pod_template(value: &kontiki_json::Value) -> Result<PodTemplateSpec, DecodeError> {
    read_or_default("PodTemplateSpec", value)
}

/// Reads a label selector, which many kinds contain. Null is an empty one, which selects
/// everything.
pub fn label_selector(value: &kontiki_json::Value) -> Result<LabelSelector, DecodeError> {
    read_or_default("LabelSelector", value)
}

fn read_or_default<T: serde::de::DeserializeOwned + Default>(
    kind: &'static str,
    value: &kontiki_json::Value,
) -> Result<T, DecodeError> {
    if value.is_null() {
        return Ok(T::default());
    }
    T::deserialize(value).map_err(|error| DecodeError { kind, reason: error.to_string() })
}

macro_rules! objects {
    ($($kind:ident $group:literal $version:literal $resource:literal $namespaced:literal;)*) => {$(
        impl Object for $kind {
            const GROUP: &'static str = $group;
            const VERSION: &'static str = $version;
            const KIND: &'static str = stringify!($kind);
            const RESOURCE: &'static str = $resource;
            const NAMESPACED: bool = $namespaced;

            fn decode(json: &[u8]) -> Result<Self, DecodeError> {
                serde_json::from_slice(json)
                    .map_err(|e| DecodeError { kind: stringify!($kind), reason: e.to_string() })
            }
            fn encode(&self) -> Vec<u8> {
                serde_json::to_vec(self).expect("Kubernetes types serialise to JSON")
            }
            fn read(value: &kontiki_json::Value) -> Result<Self, DecodeError> {
                serde::Deserialize::deserialize(value)
                    .map_err(|e: serde_json::Error| DecodeError { kind: stringify!($kind), reason: e.to_string() })
            }
            fn to_value(&self) -> kontiki_json::Value {
                kontiki_json::to_value(self).expect("Kubernetes types serialise to JSON")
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

objects! {
    ClusterRole         "rbac.authorization.k8s.io" "v1" "clusterroles"         false;
    ClusterRoleBinding  "rbac.authorization.k8s.io" "v1" "clusterrolebindings"  false;
    ConfigMap           ""                          "v1" "configmaps"           true;
    CSIDriver           "storage.k8s.io"            "v1" "csidrivers"           false;
    CSINode             "storage.k8s.io"            "v1" "csinodes"             false;
    CSIStorageCapacity  "storage.k8s.io"            "v1" "csistoragecapacities" true;
    CronJob             "batch"                     "v1" "cronjobs"             true;
    DaemonSet           "apps"                      "v1" "daemonsets"           true;
    Deployment          "apps"                      "v1" "deployments"          true;
    DeviceClass         "resource.k8s.io"           "v1" "deviceclasses"        false;
    EndpointSlice       "discovery.k8s.io"          "v1" "endpointslices"       true;
    Event               ""                          "v1" "events"               true;
    HorizontalPodAutoscaler "autoscaling" "v2" "horizontalpodautoscalers" true;
    Ingress             "networking.k8s.io"         "v1" "ingresses"            true;
    IngressClass        "networking.k8s.io"         "v1" "ingressclasses"       false;
    Job                 "batch"                     "v1" "jobs"                 true;
    Lease               "coordination.k8s.io"       "v1" "leases"               true;
    Namespace           ""                          "v1" "namespaces"           false;
    NetworkPolicy       "networking.k8s.io"         "v1" "networkpolicies"      true;
    Node                ""                          "v1" "nodes"                false;
    PersistentVolume    ""                          "v1" "persistentvolumes"    false;
    PersistentVolumeClaim "" "v1" "persistentvolumeclaims" true;
    Pod                 ""                          "v1" "pods"                 true;
    ReplicaSet          "apps"                      "v1" "replicasets"          true;
    ReplicationController "" "v1" "replicationcontrollers" true;
    ResourceClaim       "resource.k8s.io"           "v1" "resourceclaims"       true;
    ResourceClaimTemplate "resource.k8s.io" "v1" "resourceclaimtemplates" true;
    ResourceSlice       "resource.k8s.io"           "v1" "resourceslices"       false;
    Role                "rbac.authorization.k8s.io" "v1" "roles"                true;
    RoleBinding         "rbac.authorization.k8s.io" "v1" "rolebindings"         true;
    RuntimeClass        "node.k8s.io"               "v1" "runtimeclasses"       false;
    Secret              ""                          "v1" "secrets"              true;
    Service             ""                          "v1" "services"             true;
    ServiceAccount      ""                          "v1" "serviceaccounts"      true;
    StatefulSet         "apps"                      "v1" "statefulsets"         true;
    StorageClass        "storage.k8s.io"            "v1" "storageclasses"       false;
    VolumeAttachment    "storage.k8s.io"            "v1" "volumeattachments"    false;
}
