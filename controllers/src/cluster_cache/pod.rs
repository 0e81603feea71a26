//! Pods as controllers keep them.
//!
//! The cache holds every pod of the cluster, so only the fields that controllers use exist here.
//! There are no containers: a pod cannot be compared with its template. Compare the hash label
//! that the pod was created with instead.

mod relocation;

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::{
    api::core::v1::{PodResourceClaim, Toleration},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{
    Object,
    drain::{self, Replacement},
    slim::{self, ContainerResults},
    typed::{self, DecodeError},
};
use kontiki_client::Interner;
use kontiki_json::{Value, json};
use kontiki_replacement::local_data;
pub use kontiki_replacement::{ReplacementCause, ReplacementReason};

pub use self::relocation::NodeConstraints;
use super::{PodOfJob, PodRequests, PodStatus};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const EARLY_EVICTION: &str = "kontiki.dev/early-eviction";
const RESPREAD: &str = "kontiki.dev/respread";
pub(crate) const DISPLACED_FROM: &str = "kontiki.dev/displaced-from";
/// The types of volumes that pods on several nodes can write to without a claim.
const NETWORK_VOLUMES: [&str; 3] = ["nfs", "iscsi", "csi"];

static LABELS: Interner<BTreeMap<String, String>> = Interner::new();
static TOLERATIONS: Interner<Vec<Toleration>> = Interner::new();

/// A pod in the cache.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CachedPod {
    /// Metadata without annotations and labels.
    pub metadata: ObjectMeta,
    /// `metadata.labels`, which the pods of a workload share.
    pub labels: Arc<BTreeMap<String, String>>,
    /// The annotation `controller.kubernetes.io/pod-deletion-cost`; 0 if it is not set.
    pub deletion_cost: i32,
    /// The replacement that has been requested from the pod's controller.
    pub replacement: Option<Replacement>,
    pub replacement_cause: Option<Box<ReplacementCause>>,
    /// The lost node whose evicted pod this pod has replaced.
    pub displaced_from: Option<String>,
    pub declines_early_eviction: bool,
    pub declines_spreading: bool,
    pub priority: i32,
    pub never_preempts: bool,
    pub requests_fencing: bool,
    pub has_empty_dir: bool,
    pub has_empty_dir_on_disk: bool,
    pub has_host_path: bool,
    pub writes_host_path: bool,
    /// Whether a volume of the type `nfs`, `iscsi` or `csi` is written into the pod.
    pub has_network_volume: bool,
    pub node_constraints: Option<Box<NodeConstraints>>,
    /// `spec.nodeName`.
    pub node_name: Option<String>,
    /// For an unbound pod, the single node that its required node affinity names.
    pub affinity_node: Option<String>,
    /// `spec.hostname`.
    pub hostname: Option<String>,
    /// `spec.subdomain`.
    pub subdomain: Option<String>,
    /// `spec.tolerations`.
    pub tolerations: Arc<Vec<Toleration>>,
    /// Named ports of containers, then of sidecars: targets of Services.
    pub named_ports: Vec<NamedPort>,
    /// PersistentVolumeClaims that its volumes use.
    pub claims: Vec<PodClaim>,
    /// Volumes whose claims have to be made for this pod.
    pub ephemeral_volumes: Vec<EphemeralVolume>,
    /// `spec.resourceClaims`.
    pub resource_claims: Vec<PodResourceClaim>,
    /// The resources that it requests.
    pub requests: PodRequests,
    /// `status`.
    pub status: PodStatus,
    /// Extra fields for the Job controller; `None` for pods that no Job controls.
    pub job: Option<Box<PodOfJob>>,
}

/// A container's port that has a name.
#[derive(Clone, Debug, PartialEq)]
pub struct NamedPort {
    pub name: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    pub number: i32,
}

/// A pod's use of a PersistentVolumeClaim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    pub name: String,
    /// Whether the claim was made for this pod alone, which then controls it.
    pub ephemeral: bool,
}

/// A generic ephemeral volume.
#[derive(Clone, Debug, PartialEq)]
pub struct EphemeralVolume {
    pub name: String,
    /// `ephemeral.volumeClaimTemplate`.
    pub template: Value,
}

impl CachedPod {
    pub fn bound_node(&self) -> Option<&str> {
        self.node_name.as_deref().filter(|name| !name.is_empty())
    }

    /// Whether the pod claims a volume or a device. Network volumes count as claims.
    pub fn has_claim(&self) -> bool {
        !self.claims.is_empty() || !self.resource_claims.is_empty() || self.has_network_volume
    }

    /// Whether the pod outlasts the loss of its node for as long as in Kubernetes, because its
    /// deletion would destroy data. A pod that asks for fencing has consented to that.
    pub fn is_kept_for_its_data(&self) -> bool {
        self.has_empty_dir_on_disk && !self.requests_fencing
    }

    /// Fills in what `slim::Pod` leaves out of volumes.
    fn read_volumes(&mut self, pod: &Value) {
        let has_volume = |type_: &str| {
            let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
            volumes.any(|volume| volume[type_].is_object())
        };
        self.ephemeral_volumes = ephemeral_volumes(pod);
        self.has_empty_dir = has_volume("emptyDir");
        self.has_empty_dir_on_disk = local_data::has_empty_dir_on_disk(pod);
        self.writes_host_path = self.has_host_path && local_data::writes_host_path(pod);
        self.has_network_volume = NETWORK_VOLUMES.into_iter().any(has_volume);
    }

    /// Whether all containers have terminated and will not restart.
    pub fn is_terminal(&self) -> bool {
        matches!(self.status.phase.as_deref(), Some("Succeeded" | "Failed"))
    }

    /// The ResourceClaim that one of its claims stands for; `None` if there is none, or not yet. The
    /// name of a claim that is made from a template is in the pod's status.
    pub fn resource_claim_name<'a>(&'a self, claim: &'a PodResourceClaim) -> Option<&'a str> {
        if claim.resource_claim_template_name.is_none() {
            return claim.resource_claim_name.as_deref();
        }
        let mut statuses = self.status.resource_claim_statuses.iter().flatten();
        statuses.find(|status| status.name == claim.name)?.resource_claim_name.as_deref()
    }

    /// The node that the pod is bound to, or else the node that its affinity pins it to, as with
    /// DaemonSet pods.
    pub fn target_node(&self) -> Option<&str> {
        self.bound_node().or(self.affinity_node.as_deref())
    }
}

impl From<&slim::Pod> for CachedPod {
    fn from(pod: &slim::Pod) -> CachedPod {
        let annotations = pod.metadata.annotations.as_ref();
        let cost = annotations.and_then(|all| all.get(DELETION_COST)?.parse().ok());
        let absent = slim::PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&absent);
        CachedPod {
            metadata: ObjectMeta {
                annotations: None,
                labels: None,
                managed_fields: None,
                ..pod.metadata.clone()
            },
            labels: LABELS.intern(pod.metadata.labels.as_ref()),
            deletion_cost: cost.unwrap_or(0),
            replacement: annotations
                .and_then(|all| Replacement::parse(all.get(drain::ANNOTATION)?)),
            replacement_cause: annotations
                .and_then(|all| ReplacementCause::parse(all.get(ReplacementCause::ANNOTATION)?))
                .map(Box::new),
            displaced_from: annotations.and_then(|all| all.get(DISPLACED_FROM).cloned()),
            declines_early_eviction: declines_early_eviction(&pod.metadata),
            declines_spreading: declines_spreading(&pod.metadata),
            priority: spec.priority.unwrap_or_default(),
            never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
            requests_fencing: kontiki_api::fencing::is_requested(&pod.metadata),
            has_host_path: spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some()),
            writes_host_path: false,
            has_empty_dir: false,
            has_empty_dir_on_disk: false,
            has_network_volume: false,
            node_constraints: NodeConstraints::from_spec(spec),
            named_ports: named_ports(spec),
            claims: claims(pod.name(), spec),
            ephemeral_volumes: Vec::new(),
            resource_claims: spec.resource_claims.clone().unwrap_or_default(),
            requests: PodRequests::from_spec(spec),
            affinity_node: affinity_node(spec),
            node_name: spec.node_name.clone(),
            hostname: spec.hostname.clone(),
            subdomain: spec.subdomain.clone(),
            tolerations: TOLERATIONS.intern(spec.tolerations.as_ref()),
            status: pod.status.as_ref().map(PodStatus::from).unwrap_or_default(),
            job: None,
        }
    }
}

/// Returns whether an object's annotation opts out of early eviction. The object is a pod or one of
/// its owners.
pub(crate) fn declines_early_eviction(metadata: &ObjectMeta) -> bool {
    declines(metadata, EARLY_EVICTION)
}

/// Returns whether a pod or one of its owners opts out of moving to a node that has returned.
pub(crate) fn declines_spreading(metadata: &ObjectMeta) -> bool {
    declines(metadata, RESPREAD)
}

fn declines(metadata: &ObjectMeta, annotation: &str) -> bool {
    let value = metadata.annotations.as_ref().and_then(|all| all.get(annotation));
    // Any value but "true" declines, so that a misspelt "false" does not get a pod evicted.
    value.is_some_and(|value| value != "true")
}

/// Returns whether a pod may have a volume whose type `slim::Pod` does not know.
fn may_have_other_volume(json: &[u8]) -> bool {
    let text = str::from_utf8(json).unwrap_or_default();
    let mut types = NETWORK_VOLUMES.into_iter().chain(["emptyDir"]);
    types.any(|type_| text.contains(&format!("\"{type_}\"")))
}

fn affinity_node(spec: &slim::PodSpec) -> Option<String> {
    if spec.node_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return None;
    }
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let terms = required.node_selector_terms.iter();
    let mut fields = terms.flat_map(|term| term.match_fields.iter().flatten());
    let by_name = fields.find(|field| field.key == "metadata.name" && field.operator == "In")?;
    match by_name.values.as_deref() {
        Some([name]) => Some(name.clone()),
        _ => None,
    }
}

fn named_ports(spec: &slim::PodSpec) -> Vec<NamedPort> {
    let init = spec.init_containers.iter().flatten();
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|one| one.ports.iter().flatten());
    let named = ports.filter_map(|port| {
        Some(NamedPort {
            name: port.name.clone()?,
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            number: port.container_port,
        })
    });
    named.collect::<Box<[_]>>().into()
}

fn claims(pod: &str, spec: &slim::PodSpec) -> Vec<PodClaim> {
    let claims = spec.volumes.iter().flatten().filter_map(|volume| {
        if let Some(claim) = &volume.persistent_volume_claim {
            return Some(PodClaim { name: claim.claim_name.clone(), ephemeral: false });
        }
        let name = format!("{pod}-{}", volume.name);
        volume.ephemeral.as_ref().map(|_| PodClaim { name, ephemeral: true })
    });
    claims.collect()
}

fn ephemeral_volumes(pod: &Value) -> Vec<EphemeralVolume> {
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let ephemeral = volumes.filter(|volume| volume["ephemeral"].is_object());
    let ephemeral = ephemeral.map(|volume| EphemeralVolume {
        name: volume["name"].as_str().unwrap_or_default().to_owned(),
        template: volume["ephemeral"]["volumeClaimTemplate"].clone(),
    });
    ephemeral.collect()
}

impl Object for CachedPod {
    const GROUP: &'static str = slim::Pod::GROUP;
    const VERSION: &'static str = slim::Pod::VERSION;
    const KIND: &'static str = slim::Pod::KIND;
    const RESOURCE: &'static str = slim::Pod::RESOURCE;
    const NAMESPACED: bool = slim::Pod::NAMESPACED;

    fn decode(json: &[u8]) -> Result<Self, DecodeError> {
        let pod = slim::Pod::decode(json)?;
        let job = PodOfJob::new(&pod, || ContainerResults::decode(json))?;
        let mut pod = CachedPod { job, ..CachedPod::from(&pod) };
        // Only these pods are decoded a second time.
        if pod.claims.iter().any(|claim| claim.ephemeral)
            || pod.has_host_path
            || may_have_other_volume(json)
        {
            let value = Value::parse(json)
                .map_err(|error| DecodeError { kind: Self::KIND, reason: error.to_string() })?;
            pod.read_volumes(&value);
        }
        Ok(pod)
    }
    fn encode(&self) -> Vec<u8> {
        self.to_value().to_vec()
    }
    fn read(value: &Value) -> Result<Self, DecodeError> {
        let pod = slim::Pod::read(value)?;
        let job = PodOfJob::new(&pod, || ContainerResults::read(value))?;
        let mut pod = CachedPod { job, ..CachedPod::from(&pod) };
        pod.read_volumes(value);
        Ok(pod)
    }
    /// What controllers change of a pod: metadata and status.
    fn to_value(&self) -> Value {
        let labels = (!self.labels.is_empty()).then(|| BTreeMap::clone(&self.labels));
        let status = slim::Pod { status: Some((&self.status).into()), ..slim::Pod::default() };
        json!({
        "apiVersion": Self::api_version(), "kind": Self::KIND,
        "metadata": typed::metadata_value(&ObjectMeta { labels, ..self.metadata.clone() }),
        "status": status.to_value()["status"],
        })
    }
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fields_that_controllers_use_are_kept() {
        let pod = json!({
        "metadata": {
        "name": "a", "namespace": "b", "labels": {"x": "y"},
        "annotations": {DELETION_COST: "7", "note": "long"},
        },
        "spec": {
        "nodeName": "w", "hostname": "h", "subdomain": "s",
        "nodeSelector": {"a": "b"}, "affinity": {"podAffinity": {}},
        "initContainers": [
        {"name": "i", "restartPolicy": "Always",
        "ports": [{"name": "p", "protocol": "UDP", "containerPort": 1}]},
        {"name": "j", "ports": [{"name": "r", "containerPort": 5}]},
        ],
        "containers": [
        {"name": "c", "image": "x", "ports": [{"containerPort": 2}]},
        {"name": "d", "image": "x", "ports": [
        {"containerPort": 3}, {"name": "q", "containerPort": 4},
        ]},
        ],
        "tolerations": [{"operator": "Exists"}],
        "volumes": [
        {"name": "t", "projected": {}},
        {"name": "e", "persistentVolumeClaim": {"claimName": "e"}},
        {"name": "f", "ephemeral": {}},
        ],
        },
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        let kept = CachedPod::read(&pod).unwrap();
        let port = |name: &str, protocol: &str, number| NamedPort {
            name: name.to_owned(),
            protocol: protocol.to_owned(),
            number,
        };
        let claim = |name: &str, ephemeral| PodClaim { name: name.to_owned(), ephemeral };
        assert_eq!(kept.deletion_cost, 7);
        assert_eq!(kept.named_ports, [port("q", "TCP", 4), port("p", "UDP", 1)]);
        assert_eq!(kept.claims, [claim("e", false), claim("a-f", true)]);
        assert_eq!(kept.tolerations.len(), 1);
        let written = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "a", "namespace": "b", "labels": {"x": "y"}},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        assert_eq!(kept.to_value(), written);
    }

    #[test]
    fn network_volumes_are_decoded_as_claims() {
        for (type_, expected) in [("nfs", true), ("iscsi", true), ("csi", true), ("secret", false)]
        {
            let mut volume = json!({"name": "a"});
            volume[type_] = json!({});
            let pod = json!({"metadata": {"name": "a"}, "spec": {"volumes": [volume]}});
            assert_eq!(CachedPod::decode(&pod.to_vec()).unwrap().has_claim(), expected, "{type_}");
        }
    }

    #[test]
    fn local_data_is_found_when_a_pod_is_decoded() {
        let containers = json!([{"name": "c", "volumeMounts": [{"name": "a"}]}]);
        for (type_, expected) in
            [("emptyDir", (true, false)), ("hostPath", (false, true)), ("secret", (false, false))]
        {
            let spec = json!({"containers": containers, "volumes": [{"name": "a", type_: {}}]});
            let pod = json!({"metadata": {"name": "a"}, "spec": spec});
            let pod = CachedPod::decode(&pod.to_vec()).unwrap();
            assert_eq!((pod.has_empty_dir_on_disk, pod.writes_host_path), expected, "{type_}");
        }
    }

    #[test]
    fn target_node_is_read_from_the_affinity_until_the_pod_is_bound() {
        let mut pod = json!({"metadata": {"name": "a"}, "spec": {"affinity": {"nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{
        "matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}],
        }]},
        }}}});
        assert_eq!(CachedPod::read(&pod).unwrap().target_node(), Some("n1"));
        pod["spec"]["nodeName"] = json!("n2");
        assert_eq!(CachedPod::read(&pod).unwrap().target_node(), Some("n2"));
    }
}
