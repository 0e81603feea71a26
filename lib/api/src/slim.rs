//! Pods with only the fields that the scheduler and the controllers use.
//!
//! Every control plane node caches all pods of the cluster. A complete pod takes about 10 KB as a
//! struct; one of these takes a tenth, and unused fields are skipped instead of decoded.
//!
//! Names and types are those of `k8s_openapi`, so code works with either. Conditions are complete,
//! because controllers write them back.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        Affinity, ContainerPort, PersistentVolumeClaimVolumeSource, PodCondition, PodIP,
        PodResourceClaim, PodResourceClaimStatus, PodSchedulingGate, Toleration,
        TopologySpreadConstraint,
    },
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{ObjectMeta, Time},
    },
};
use kontiki_json::Value;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    object_meta::{self, DecodeError},
    quantity,
    typed::Object,
};

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Pod {
    /// Metadata without managed fields.
    #[serde(default, deserialize_with = "object_meta::deserialize")]
    pub metadata: ObjectMeta,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<PodSpec>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<PodStatus>,
}

macro_rules! slim {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$how:meta])* $field:ident: $type:ty,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            $(
                $(#[$how])*
                #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
                /// As in the API.
                pub $field: $type,
            )*
        }
    )*};
}

slim! {
    /// The desired state of a pod.
    PodSpec {
        affinity: Option<Box<Affinity>>,
        containers: Vec<Container>,
        host_network: Option<bool>,
        hostname: Option<String>,
        init_containers: Option<Vec<Container>>,
        node_name: Option<String>,
        node_selector: Option<BTreeMap<String, String>>,
        overhead: Option<BTreeMap<String, Quantity>>,
        preemption_policy: Option<String>,
        priority: Option<i32>,
        resource_claims: Option<Vec<PodResourceClaim>>,
        resources: Option<ResourceRequirements>,
        scheduler_name: Option<String>,
        scheduling_gates: Option<Vec<PodSchedulingGate>>,
        subdomain: Option<String>,
        tolerations: Option<Vec<Toleration>>,
        topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
        volumes: Option<Vec<Volume>>,
    }
    Container {
        image: Option<String>,
        name: String,
        ports: Option<Vec<ContainerPort>>,
        resources: Option<ResourceRequirements>,
        restart_policy: Option<String>,
    }
    /// The resources that a container or pod requests.
    ResourceRequirements {
        requests: Option<BTreeMap<String, Quantity>>,
    }
    /// A volume, with the sources that use a PersistentVolumeClaim or files of the node.
    Volume {
        ephemeral: Option<EphemeralVolumeSource>,
        host_path: Option<HostPathVolumeSource>,
        name: String,
        persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    }
    /// Marks a generic ephemeral volume.
    EphemeralVolumeSource {}
    /// Marks a `hostPath` volume.
    HostPathVolumeSource {}
    /// The observed state of a pod.
    PodStatus {
        allocated_resources: Option<AllocatedResources>,
        conditions: Option<Vec<PodCondition>>,
        container_statuses: Option<Vec<ContainerStatus>>,
        nominated_node_name: Option<String>,
        phase: Option<String>,
        #[serde(rename = "podIP")]
        pod_ip: Option<String>,
        #[serde(rename = "podIPs")]
        pod_ips: Option<Vec<PodIP>>,
        resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
        start_time: Option<Time>,
    }
    /// The observed state of a container.
    ContainerStatus {
        allocated_resources: Option<AllocatedResources>,
        name: String,
        restart_count: i32,
    }
    /// How the containers of a pod ended. Separate from [`Pod`], because only Jobs need it.
    ContainerResults {
        status: ContainerResultsStatus,
    }
    ContainerResultsStatus {
        container_statuses: Vec<ContainerResult>,
        init_container_statuses: Vec<ContainerResult>,
    }
    /// How one container ended.
    ContainerResult {
        name: String,
        restart_count: i32,
        state: ContainerResultState,
    }
    ContainerResultState {
        terminated: Option<Terminated>,
    }
    /// The end of a container.
    Terminated {
        exit_code: i32,
        finished_at: Option<Time>,
    }
}

/// CPU and memory that a kubelet has allocated to a container. As numbers, which take little memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "BTreeMap<String, Quantity>", into = "BTreeMap<String, Quantity>")]
pub struct AllocatedResources {
    /// Milli-CPUs; 0 if none are requested.
    pub milli_cpu: i64,
    /// Bytes of memory; 0 if none are requested.
    pub memory: i64,
}

impl From<BTreeMap<String, Quantity>> for AllocatedResources {
    fn from(list: BTreeMap<String, Quantity>) -> AllocatedResources {
        let amount = |name: &str| {
            let amount = list.get(name).map(|amount| quantity::Quantity::parse(&amount.0));
            amount.and_then(Result::ok).unwrap_or_default()
        };
        AllocatedResources { milli_cpu: amount("cpu").millis(), memory: amount("memory").units() }
    }
}

impl From<AllocatedResources> for BTreeMap<String, Quantity> {
    fn from(allocated: AllocatedResources) -> BTreeMap<String, Quantity> {
        let AllocatedResources { milli_cpu, memory } = allocated;
        let cpu = ("cpu", milli_cpu, quantity::Quantity::from_millis(milli_cpu));
        let memory = ("memory", memory, quantity::Quantity::from_bytes(memory));
        let all = [cpu, memory].into_iter().filter(|(_, number, _)| *number != 0);
        all.map(|(name, _, amount)| (name.to_owned(), Quantity(amount.to_string()))).collect()
    }
}

impl ContainerResults {
    /// Reads the results from a pod as JSON.
    pub fn decode(pod: &[u8]) -> Result<ContainerResults, DecodeError> {
        serde_json::from_slice(pod).map_err(|error| decode_error(&error))
    }

    /// Reads the results from a pod as a JSON value.
    pub fn read(pod: &Value) -> Result<ContainerResults, DecodeError> {
        ContainerResults::deserialize(pod).map_err(|error| decode_error(&error))
    }
}

/// Deserializes null like an absent field.
fn null_as_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Object for Pod {
    const GROUP: &'static str = "";
    const VERSION: &'static str = "v1";
    const KIND: &'static str = "Pod";
    const RESOURCE: &'static str = "pods";
    const NAMESPACED: bool = true;

    fn decode(json: &[u8]) -> Result<Pod, DecodeError> {
        // Checking UTF-8 at once costs less than for each string.
        let pod = match std::str::from_utf8(json) {
            Ok(json) => serde_json::from_str(json),
            Err(error) => Err(serde::de::Error::custom(error)),
        };
        pod.map_err(|error| decode_error(&error))
    }
    fn encode(&self) -> Vec<u8> {
        self.to_value().to_vec()
    }
    fn read(value: &Value) -> Result<Pod, DecodeError> {
        Pod::deserialize(value).map_err(|error| decode_error(&error))
    }
    fn to_value(&self) -> Value {
        let mut object = kontiki_json::to_value(self).expect("pods serialise to JSON");
        object["apiVersion"] = Self::api_version().into();
        object["kind"] = Self::KIND.into();
        object
    }
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

fn decode_error(error: &serde_json::Error) -> DecodeError {
    DecodeError { kind: "Pod", reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1;
    use kontiki_json::json;

    use super::*;

    #[test]
    fn slim_pods_equal_complete_ones_in_the_fields_they_have() {
        let object = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": "a", "namespace": "b", "labels": {"x": "y"}, "uid": "u",
                "creationTimestamp": "2026-01-01T00:00:00Z", "resourceVersion": "7",
                "managedFields": [{"manager": "m", "fieldsV1": {"f:x": {}}}],
                "ownerReferences": [{
                    "apiVersion": "v1", "kind": "K", "name": "n", "uid": "o", "controller": true,
                }],
            },
            "spec": {
                "containers": [{
                    "name": "c", "image": "i", "env": [{"name": "A", "value": "1"}],
                    "ports": [{"name": "p", "containerPort": 80, "protocol": "TCP"}],
                    "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}},
                }],
                "initContainers": null,
                "nodeName": "w", "priority": 3,
                "affinity": {"nodeAffinity": {}},
                "tolerations": [{"operator": "Exists"}],
                "volumes": [
                    {"name": "t", "projected": {"sources": []}},
                    {"name": "e", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
                    {"name": "d", "persistentVolumeClaim": {"claimName": "d"}},
                ],
            },
            "status": {
                "phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}],
                "conditions": [{"type": "Ready", "status": "True", "observedGeneration": 1}],
                "containerStatuses": [{"name": "c", "restartCount": 2, "ready": true}],
            },
        });
        let complete = v1::Pod::read(&object).unwrap();
        let slim = Pod::decode(object.to_string().as_bytes()).unwrap();
        assert_eq!(slim, Pod::read(&object).unwrap());
        assert_eq!(slim.metadata, ObjectMeta { managed_fields: None, ..complete.metadata });
        // Every remaining field has the value of the complete object.
        fn within(part: &Value, complete: &Value, path: &str) {
            match (part, complete) {
                (Value::Object(part), Value::Object(complete)) => {
                    part.iter().for_each(|(key, value)| {
                        within(value, &complete[key], &format!("{path}.{key}"))
                    })
                }
                (Value::Array(part), Value::Array(complete)) => {
                    assert_eq!(part.len(), complete.len(), "{path}");
                    part.iter().zip(complete).for_each(|(a, b)| within(a, b, path));
                }
                _ => assert_eq!(part, complete, "{path}"),
            }
        }
        let remaining = slim.to_value();
        within(&remaining, &object, "");
        assert_eq!(
            remaining["spec"]["containers"][0]["resources"],
            json!({"requests": {"cpu": "1"}})
        );
        assert_eq!(remaining["spec"]["volumes"][1], json!({"name": "e", "ephemeral": {}}));
        assert_eq!(remaining["status"]["podIPs"], json!([{"ip": "10.0.0.1"}]));
        assert_eq!(remaining["status"]["conditions"], object["status"]["conditions"]);
        assert!(size_of::<Pod>() < 1_200);
    }
}
