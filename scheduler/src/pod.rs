//! The fields of a pod that scheduling needs, read once from the API object.

mod claims;
mod resize;

use std::{collections::BTreeSet, fmt, sync::Arc};

pub use claims::{ClaimKey, ContainerRequests, PodClaim, PodsByClaim, ResourceClaimName};
use kontiki_api::{
    Object,
    k8s_openapi::{
        api::core::v1::{Affinity, PodAffinityTerm, Toleration, TopologySpreadConstraint},
        jiff::Timestamp,
    },
    selector::{NodeTerm, Operator},
    slim::{Container, Pod, PodSpec},
};
use kontiki_client::Interner;
use kontiki_replacement::{ReplacementCause, ReplacementReason};

use crate::{
    query::{Clause, NamespaceLabels, Namespaces, Query},
    resources::{PodRequests, Resources},
    selector::{Labels, compile, narrowed},
};

/// The scheduler name of pods without one.
pub const DEFAULT_SCHEDULER: &str = "default-scheduler";

/// The controllers whose pods get a profile's `defaultConstraints`.
pub const REPLICATING_KINDS: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];

/// Namespace and name of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodKey {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

impl PodKey {
    /// The key of an object.
    pub fn from_pod(pod: &Pod) -> PodKey {
        PodKey { namespace: pod.namespace().into(), name: pod.name().into() }
    }
}

impl fmt::Display for PodKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A host port of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The address; an unspecified one means all addresses.
    pub address: String,
    pub port: i32,
}

impl HostPort {
    /// Whether both cannot be used on one node.
    pub fn conflicts_with(&self, other: &HostPort) -> bool {
        let any = |address: &str| matches!(address, "" | "0.0.0.0" | "::");
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address || any(&self.address) || any(&other.address))
    }
}

/// A term of pod affinity or anti-affinity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AffinityTerm {
    /// The pods that the term selects.
    pub query: Query,
    /// The node label that defines the topology domains.
    pub topology_key: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpreadConstraint {
    /// The pods that are counted. `None` selects the pods with the same controller.
    pub query: Option<Query>,
    /// The node label that defines the topology domains.
    pub topology_key: Arc<str>,
    /// The largest allowed difference between two domains.
    pub max_skew: i64,
    /// With fewer domains than this, the minimum is zero.
    pub min_domains: i64,
    /// Whether it is required (`DoNotSchedule`) or preferred (`ScheduleAnyway`).
    pub required: bool,
    /// Whether nodes that the pod's node affinity excludes are ignored.
    pub honor_affinity: bool,
    /// Whether nodes with untolerated taints are ignored.
    pub honor_taints: bool,
}

/// Pod affinity and anti-affinity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodAffinity {
    /// Terms that must hold.
    pub required: Vec<AffinityTerm>,
    /// Selects the pods that match every required term.
    pub required_query: Option<Query>,
    /// Preferred terms with their weights, which are negative for anti-affinity.
    pub preferred: Vec<(i64, AffinityTerm)>,
    /// Terms that must not hold.
    pub required_anti: Vec<AffinityTerm>,
}

impl PodAffinity {
    /// Whether there are no terms.
    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.preferred.is_empty() && self.required_anti.is_empty()
    }
}

/// The scheduling-relevant fields of a pod.
#[derive(Clone, Debug)]
pub struct PodInfo {
    pub key: PodKey,
    pub uid: Arc<str>,
    /// The generation of the pod's spec.
    pub generation: i64,
    /// The node it is bound to.
    pub node_name: Option<Arc<str>>,
    pub scheduler_name: Arc<str>,
    pub priority: i32,
    /// Whether it may preempt others.
    pub preempts: bool,
    pub created: Timestamp,
    pub labels: Arc<Labels>,
    pub requests: PodRequests,
    pub tolerations: Arc<Vec<Toleration>>,
    /// `spec.nodeSelector`.
    pub node_selector: Labels,
    /// Required node affinity, of which one term must match.
    pub required_node_terms: Option<Vec<NodeTerm>>,
    /// Preferred node affinity with weights.
    pub preferred_node_terms: Vec<(i64, NodeTerm)>,
    pub host_ports: Vec<HostPort>,
    /// Its PersistentVolumeClaims.
    pub claims: Vec<PodClaim>,
    pub resource_claims: Vec<ResourceClaimName>,
    /// What its containers request, if there are extended resources.
    pub extended: Vec<ContainerRequests>,
    /// Spread rules.
    pub spread: Vec<SpreadConstraint>,
    /// Affinity to other pods.
    pub affinity: PodAffinity,
    /// The uid of its controller.
    pub owner: Option<Arc<str>>,
    /// Whether the pod's controller is one of [`REPLICATING_KINDS`].
    pub is_replica: bool,
    pub images: Arc<BTreeSet<String>>,
    /// Names of its scheduling gates.
    pub gates: Vec<String>,
    /// Whether it has terminated, and uses no resources.
    pub terminal: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Whether it was evicted early from an unreachable node.
    pub is_evicted_early: bool,
    /// Whether it was evicted early and its node has not returned. It stays listed until then, so
    /// affinity rules ignore it, or it would block its own replacement.
    pub is_lost: bool,
    /// Its nominated node, after a preemption.
    pub nominated: Option<Arc<str>>,
    /// The PodScheduled condition's message, while it says Unschedulable.
    pub unschedulable_message: Option<String>,
}

static LABELS: Interner<Labels> = Interner::new();
static TOLERATIONS: Interner<Vec<Toleration>> = Interner::new();
static IMAGES: Interner<BTreeSet<String>> = Interner::new();

impl PodInfo {
    pub fn new(pod: &Pod) -> PodInfo {
        let absent = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&absent);
        let metadata = pod.metadata();
        let key = PodKey::from_pod(pod);
        let labels = LABELS.intern(metadata.labels.as_ref());
        let scheduler = spec.scheduler_name.as_deref().unwrap_or_default();
        let node_affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
        let status = pod.status.as_ref();
        let controller =
            metadata.owner_references.iter().flatten().find(|o| o.controller == Some(true));
        let cause = metadata
            .annotations
            .as_ref()
            .and_then(|all| ReplacementCause::parse(all.get(ReplacementCause::ANNOTATION)?));
        let is_evicted_early = pod.is_deleting()
            && cause.is_some_and(|cause| cause.reason == ReplacementReason::Unreachable);
        PodInfo {
            uid: pod.uid().into(),
            node_name: spec.node_name.as_deref().filter(|n| !n.is_empty()).map(Arc::from),
            scheduler_name: if scheduler.is_empty() { DEFAULT_SCHEDULER } else { scheduler }.into(),
            priority: spec.priority.unwrap_or_default(),
            preempts: spec.preemption_policy.as_deref() != Some("Never"),
            created: metadata.creation_timestamp.as_ref().map(|t| t.0).unwrap_or_default(),
            requests: PodRequests::from_spec(&resize::effective_spec(pod, spec)),
            node_selector: spec.node_selector.clone().unwrap_or_default(),
            required_node_terms: node_affinity
                .and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref())
                .map(|s| s.node_selector_terms.iter().map(NodeTerm::new).collect()),
            preferred_node_terms: node_affinity
                .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
                .into_iter()
                .flatten()
                .map(|t| (i64::from(t.weight), NodeTerm::new(&t.preference)))
                .collect(),
            host_ports: host_ports(spec),
            claims: claims::pod_claims(spec, &key.namespace, &key.name),
            resource_claims: claims::resource_claims(pod, &key.namespace),
            extended: claims::extended(spec),
            spread: spread_constraints(spec, &key.namespace, &labels),
            affinity: pod_affinity(spec.affinity.as_deref(), &key.namespace, &labels),
            generation: pod.metadata.generation.unwrap_or_default(),
            owner: controller.map(|owner| owner.uid.as_str().into()),
            is_replica: controller.is_some_and(|owner| REPLICATING_KINDS.contains(&&*owner.kind)),
            images: IMAGES
                .intern(Some(&containers(spec).filter_map(|c| c.image.clone()).collect())),
            gates: spec.scheduling_gates.iter().flatten().map(|g| g.name.clone()).collect(),
            terminal: status
                .and_then(|s| s.phase.as_deref())
                .is_some_and(|phase| matches!(phase, "Succeeded" | "Failed")),
            deleting: pod.is_deleting(),
            is_evicted_early,
            is_lost: is_evicted_early,
            nominated: status
                .and_then(|s| s.nominated_node_name.as_deref())
                .filter(|name| !name.is_empty())
                .map(Arc::from),
            unschedulable_message: unschedulable_message(pod),
            tolerations: TOLERATIONS.intern(spec.tolerations.as_ref()),
            labels,
            key,
        }
    }

    /// Its PersistentVolumeClaims, one for each volume that uses one.
    pub fn claim_keys(&self) -> impl Iterator<Item = &ClaimKey> {
        self.claims.iter().map(|claim| &claim.key)
    }

    /// Its ResourceClaims, if they exist.
    pub fn resource_claim_keys(&self) -> impl Iterator<Item = &ClaimKey> {
        self.resource_claims.iter().filter_map(ResourceClaimName::key)
    }

    /// Whether a query selects the pod.
    pub fn matches(&self, query: &Query, namespaces: &NamespaceLabels) -> bool {
        !self.is_lost
            && (query.terminating || !self.deleting)
            && self.matches_labels(query, namespaces)
    }

    /// Whether a query selects the pod, or would if the pod were not being deleted.
    pub fn matches_labels(&self, query: &Query, namespaces: &NamespaceLabels) -> bool {
        query.matches(&self.key.namespace, &self.labels, namespaces)
    }

    /// The resources that it uses on a node.
    pub fn requested(&self) -> &Resources {
        &self.requests.effective
    }

    /// Whether the default spread constraints apply.
    pub fn spreads_by_default(&self) -> bool {
        self.spread.is_empty() && self.owner.is_some()
    }

    /// Whether two versions of a pod are equal for scheduling. Status and annotations do not
    /// matter.
    pub fn schedules_like(&self, other: &PodInfo) -> bool {
        self.labels == other.labels
            && self.requests == other.requests
            && self.tolerations == other.tolerations
            && self.gates == other.gates
            && self.node_selector == other.node_selector
            && self.priority == other.priority
            && self.spread == other.spread
            && self.affinity == other.affinity
            && self.resource_claims == other.resource_claims
    }
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Host ports of containers and sidecars. Other init containers do not run at the same time.
fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec
        .init_containers
        .iter()
        .flatten()
        .filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let host_network = spec.host_network == Some(true);
    sidecars
        .chain(&spec.containers)
        .flat_map(|c| c.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.filter(|n| *n > 0);
            Some(HostPort {
                port: number.or(host_network.then_some(port.container_port))?,
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                address: port.host_ip.clone().unwrap_or_default(),
            })
        })
        .collect()
}

fn spread_constraints(
    spec: &PodSpec,
    namespace: &Arc<str>,
    labels: &Labels,
) -> Vec<SpreadConstraint> {
    let compile = |c: &TopologySpreadConstraint| {
        let mut selector = compile(c.label_selector.as_ref());
        for key in c.match_label_keys.iter().flatten() {
            if let Some(value) = labels.get(key) {
                selector = narrowed(selector, key, Operator::In, value);
            }
        }
        SpreadConstraint {
            query: Some(Query {
                clauses: vec![Clause {
                    namespaces: Namespaces::Listed(vec![namespace.clone()]),
                    selector,
                }],
                terminating: false,
            }),
            topology_key: c.topology_key.as_str().into(),
            max_skew: i64::from(c.max_skew),
            min_domains: i64::from(c.min_domains.unwrap_or(1)),
            required: c.when_unsatisfiable == "DoNotSchedule",
            honor_affinity: c.node_affinity_policy.as_deref() != Some("Ignore"),
            honor_taints: c.node_taints_policy.as_deref() == Some("Honor"),
        }
    };
    spec.topology_spread_constraints.iter().flatten().map(compile).collect()
}

fn pod_affinity(affinity: Option<&Affinity>, namespace: &Arc<str>, labels: &Labels) -> PodAffinity {
    let term = |t: &PodAffinityTerm| affinity_term(t, namespace, labels);
    let pod_affinity = affinity.and_then(|a| a.pod_affinity.as_ref());
    let pod_anti_affinity = affinity.and_then(|a| a.pod_anti_affinity.as_ref());
    let mut preferred = Vec::new();
    let attracting = pod_affinity
        .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
        .map(|terms| (1, terms));
    let repelling = pod_anti_affinity
        .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
        .map(|terms| (-1, terms));
    for (sign, terms) in attracting.into_iter().chain(repelling) {
        for weighted in terms {
            preferred.push((sign * i64::from(weighted.weight), term(&weighted.pod_affinity_term)));
        }
    }
    let required: Vec<AffinityTerm> = pod_affinity
        .and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref())
        .into_iter()
        .flatten()
        .map(term)
        .collect();
    let clauses: Vec<Clause> = required.iter().flat_map(|t| t.query.clauses.clone()).collect();
    PodAffinity {
        required_query: (!clauses.is_empty()).then_some(Query { clauses, terminating: true }),
        required,
        preferred,
        required_anti: pod_anti_affinity
            .and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref())
            .into_iter()
            .flatten()
            .map(term)
            .collect(),
    }
}

fn affinity_term(term: &PodAffinityTerm, namespace: &Arc<str>, labels: &Labels) -> AffinityTerm {
    let mut selector = compile(term.label_selector.as_ref());
    let narrowings =
        [(&term.match_label_keys, Operator::In), (&term.mismatch_label_keys, Operator::NotIn)];
    for (keys, operator) in narrowings {
        for key in keys.iter().flatten() {
            if let Some(value) = labels.get(key) {
                selector = narrowed(selector, key, operator, value);
            }
        }
    }
    let mut listed: Vec<Arc<str>> =
        term.namespaces.iter().flatten().map(|n| Arc::from(n.as_str())).collect();
    listed.sort();
    let namespaces = match &term.namespace_selector {
        Some(selected) => Namespaces::ListedOrSelected(listed, compile(Some(selected))),
        None if listed.is_empty() => Namespaces::Listed(vec![namespace.clone()]),
        None => Namespaces::Listed(listed),
    };
    AffinityTerm {
        query: Query { clauses: vec![Clause { namespaces, selector }], terminating: true },
        topology_key: term.topology_key.as_str().into(),
    }
}

fn unschedulable_message(pod: &Pod) -> Option<String> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let condition = conditions.iter().find(|c| c.type_ == "PodScheduled")?;
    (condition.status == "False" && condition.reason.as_deref() == Some("Unschedulable"))
        .then(|| condition.message.clone().unwrap_or_default())
}
