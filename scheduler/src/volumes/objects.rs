//! The fields of claims, volumes and StorageClasses that scheduling needs, read once from the API
//! objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kontiki_api::{
    Object,
    k8s_openapi::{
        api::{
            core::v1::{
                NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, TopologySelectorTerm,
            },
            storage::v1::StorageClass,
        },
        apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
    },
    local_volumes::SELECTED_NODE,
    quantity,
    selector::{NodeTerm, Operator, Requirement, Selector},
};
use kontiki_replication::{Copies, Move};

use crate::{
    node::NodeInfo,
    pod::ClaimKey,
    selector::{Labels, compile},
};

/// The label by which the affinity of local volumes names their node.
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The legacy annotation with the class of a claim or volume. It takes precedence over
/// `storageClassName`.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// Set on a claim when its binding is complete.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";

/// Access modes of a claim or volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessModes(u8);

impl AccessModes {
    const ALL: [&'static str; 4] =
        ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

    fn new(modes: Option<&Vec<String>>) -> AccessModes {
        let known = AccessModes::ALL.iter().enumerate();
        let has = |mode: &str| modes.is_some_and(|modes| modes.iter().any(|m| m == mode));
        AccessModes(
            known.filter(|(_, mode)| has(mode)).fold(0, |bits, (index, _)| bits | 1 << index),
        )
    }

    /// Whether all modes of a claim are among these.
    pub fn cover(self, claim: AccessModes) -> bool {
        self.0 & claim.0 == claim.0
    }

    /// Whether only one pod may use the claim (ReadWriteOncePod).
    pub fn is_exclusive(self) -> bool {
        self.0 & 1 << 3 != 0
    }
}

/// What a claim asks of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// Its StorageClass; empty without one.
    pub class: Arc<str>,
    /// Bytes: the size of a volume, or the least that a claim accepts.
    pub size: i64,
    pub access_modes: AccessModes,
    /// Whether it is a block device without a file system.
    pub block: bool,
    /// Its VolumeAttributesClass; empty without one.
    pub attributes_class: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub uid: Arc<str>,
    /// Its resourceVersion.
    pub revision: u64,
    /// What it asks for.
    pub shape: Shape,
    /// Labels that the volume must have.
    pub selector: Option<Selector>,
    /// Its volume, which may not be bound yet.
    pub volume: Option<Arc<str>>,
    /// Whether it is bound to that volume.
    pub bound: bool,
    /// The node for which its volume is being provisioned.
    pub selected_node: Option<Arc<str>>,
    /// Whether its volume no longer exists.
    pub lost: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The uid of its controller, which is the pod of an ephemeral volume.
    pub owner: Option<Arc<str>>,
}

impl Claim {
    pub fn new(claim: &PersistentVolumeClaim) -> Claim {
        let metadata = claim.metadata();
        let spec = claim.spec.clone().unwrap_or_default();
        let volume = spec.volume_name.as_deref().filter(|name| !name.is_empty()).map(Arc::from);
        let owners = metadata.owner_references.iter().flatten();
        let requests = spec.resources.as_ref().and_then(|r| r.requests.as_ref());
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        Claim {
            uid: claim.uid().into(),
            revision: revision(metadata),
            shape: Shape {
                class: class(metadata, spec.storage_class_name.as_deref()),
                size: storage(requests),
                access_modes: AccessModes::new(spec.access_modes.as_ref()),
                block: spec.volume_mode.as_deref() == Some("Block"),
                attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            },
            selector: spec.selector.as_ref().map(|selector| compile(Some(selector))),
            bound: volume.is_some() && annotation(metadata, BIND_COMPLETED).is_some(),
            volume,
            selected_node: annotation(metadata, SELECTED_NODE).map(Arc::from),
            lost: phase == Some("Lost"),
            deleting: claim.is_deleting(),
            owner: owners
                .into_iter()
                .find(|owner| owner.controller == Some(true))
                .map(|owner| owner.uid.as_str().into()),
        }
    }
}

/// The claim that a volume names (`spec.claimRef`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReference {
    pub key: ClaimKey,
    /// Its uid; empty if a user has reserved the volume for a claim of that name.
    pub uid: Arc<str>,
}

/// A volume of a CSI driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsiHandle {
    pub driver: Arc<str>,
    /// The driver's name for the volume.
    pub handle: Arc<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// Its resourceVersion.
    pub revision: u64,
    /// What it offers.
    pub shape: Shape,
    pub labels: Labels,
    /// The claim that it is reserved for or bound to.
    pub claim: Option<ClaimReference>,
    /// Whether its phase is Available.
    pub available: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Terms of nodes that can use it, of which one must match. `None` means all nodes.
    pub node_terms: Option<Vec<NodeTerm>>,
    /// The only value that the node's label `kubernetes.io/hostname` may have.
    pub hostname: Option<Arc<str>>,
    /// Its copies, if it is replicated.
    pub copies: Option<CopyNodes>,
    /// Its driver, if it has one.
    pub csi: Option<CsiHandle>,
}

impl Volume {
    pub fn new(volume: &PersistentVolume) -> Volume {
        let metadata = volume.metadata();
        let spec = volume.spec.clone().unwrap_or_default();
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        let required = spec.node_affinity.and_then(|affinity| affinity.required);
        let terms = required.map(|required| required.node_selector_terms);
        Volume {
            revision: revision(metadata),
            shape: Shape {
                class: class(metadata, spec.storage_class_name.as_deref()),
                size: storage(spec.capacity.as_ref()),
                access_modes: AccessModes::new(spec.access_modes.as_ref()),
                block: spec.volume_mode.as_deref() == Some("Block"),
                attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            },
            labels: metadata.labels.clone().unwrap_or_default(),
            claim: spec.claim_ref.map(|claim| ClaimReference {
                key: ClaimKey {
                    namespace: claim.namespace.unwrap_or_default().into(),
                    name: claim.name.unwrap_or_default().into(),
                },
                uid: claim.uid.unwrap_or_default().into(),
            }),
            available: phase == Some("Available"),
            deleting: volume.is_deleting(),
            hostname: terms.as_deref().and_then(only_hostname),
            node_terms: terms.map(|terms| terms.iter().map(NodeTerm::new).collect()),
            copies: CopyNodes::new(volume),
            csi: spec.csi.map(|csi| CsiHandle {
                driver: csi.driver.into(),
                handle: csi.volume_handle.into(),
            }),
        }
    }

    /// Whether a node can use it.
    pub fn is_usable_on(&self, node: &NodeInfo) -> bool {
        let labels = &node.attributes().labels;
        let terms = self.node_terms.as_ref();
        terms.is_none_or(|terms| terms.iter().any(|term| term.matches(&node.name, labels)))
    }

    /// Whether it is reserved for a claim or bound to it.
    pub fn is_for(&self, key: &ClaimKey, uid: &str) -> bool {
        let names = |claim: &ClaimReference| {
            claim.key == *key && (claim.uid.is_empty() || *claim.uid == *uid)
        };
        self.claim.as_ref().is_some_and(names)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyNodes {
    pub writer: Arc<str>,
    pub standby: Arc<str>,
    pub is_standby_current: bool,
    /// Whether an administrator is moving the volume to the standby.
    pub is_moving: bool,
}

impl CopyNodes {
    fn new(volume: &PersistentVolume) -> Option<CopyNodes> {
        let copies = Copies::of(volume)?;
        Some(CopyNodes {
            writer: copies.writer.into(),
            standby: copies.standby.into(),
            is_standby_current: copies.risk().is_none(),
            is_moving: Move::awaits_handover(volume),
        })
    }
}

/// The host name, if every node that the terms select has it.
fn only_hostname(terms: &[NodeSelectorTerm]) -> Option<Arc<str>> {
    let [term] = terms else { return None };
    let named = term
        .match_expressions
        .iter()
        .flatten()
        .find(|expression| expression.key == HOSTNAME && expression.operator == "In")?;
    match named.values.as_deref() {
        Some([name]) => Some(name.as_str().into()),
        _ => None,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    pub provisioner: Arc<str>,
    /// Whether claims are bound only when a pod uses them (WaitForFirstConsumer).
    pub waits_for_pod: bool,
    /// Labels of the nodes for which it provisions volumes; `None` means all nodes.
    pub topologies: Option<Vec<Selector>>,
}

impl Class {
    pub fn new(class: &StorageClass) -> Class {
        let topologies = class.allowed_topologies.as_ref().filter(|terms| !terms.is_empty());
        Class {
            provisioner: class.provisioner.as_str().into(),
            waits_for_pod: class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"),
            topologies: topologies.map(|terms| terms.iter().map(topology).collect()),
        }
    }
}

/// An empty term selects nothing.
fn topology(term: &TopologySelectorTerm) -> Selector {
    let expressions = term.match_label_expressions.as_deref().unwrap_or_default();
    if expressions.is_empty() {
        return Selector::Nothing;
    }
    let requirements = expressions.iter().map(|expression| Requirement {
        key: expression.key.clone(),
        operator: Operator::In,
        values: expression.values.iter().cloned().collect::<BTreeSet<String>>(),
    });
    Selector::Requirements(requirements.collect())
}

fn class(metadata: &ObjectMeta, field: Option<&str>) -> Arc<str> {
    annotation(metadata, CLASS_ANNOTATION).or(field).unwrap_or_default().into()
}

fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// The resourceVersion of an object.
pub fn revision(metadata: &ObjectMeta) -> u64 {
    metadata.resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

fn storage(amounts: Option<&BTreeMap<String, Quantity>>) -> i64 {
    amounts.and_then(|amounts| amounts.get("storage")).map(bytes).unwrap_or_default()
}

pub(super) fn bytes(quantity: &Quantity) -> i64 {
    quantity::Quantity::parse(&quantity.0).map(|quantity| quantity.units()).unwrap_or_default()
}
