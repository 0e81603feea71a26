//! Pure functions on the PersistentVolumes of local volumes, and on the nodes that can hold them.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, PersistentVolume, PersistentVolumeClaim, PodSpec,
};
use kontiki_api::{
    Object,
    local_volumes::{
        DIRECTORY_ANNOTATION, FINALIZER, NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY,
        READY_ANNOTATION, volume_path,
    },
    quantity::Quantity,
    replicated_volumes::{COPY_PREFIX, RECORD, REPLICATE},
    selector::{NodeTerm, Selector},
    taints::{self, tolerates},
};
use kontiki_client::ObjectKey;
use kontiki_command::render::some_of;
use kontiki_json::json;
use kontiki_replication::{Copies, Move, StoredRecord};
use kontiki_transfer::state::{SOURCE, Source};
use serde::de::DeserializeOwned;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// The block size to which kubelets round a capacity up.
pub(crate) const BLOCK: u64 = 4096;

pub fn annotation<'a>(object: &'a impl Object, key: &str) -> Option<&'a str> {
    object.metadata().annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns the value of one of the annotations of [`kontiki_transfer::state`], if it is valid.
pub fn stored<T: DeserializeOwned>(volume: &PersistentVolume, key: &str) -> Option<T> {
    serde_json::from_str(annotation(volume, key)?).ok()
}

/// Returns the node of a local volume, or `None` if no kubelet manages the volume.
pub fn node_of(volume: &PersistentVolume) -> Option<&str> {
    let node = volume.metadata.labels.as_ref()?.get(NODE_LABEL)?;
    (annotation(volume, PROVISIONED_BY) == Some(PROVISIONER)).then_some(node.as_str())
}

/// Returns the node from which the data of a local or replicated volume is read.
pub fn data_node(volume: &PersistentVolume) -> Option<&str> {
    node_of(volume).or_else(|| Copies::of(volume).map(|copies| copies.writer))
}

pub(crate) fn volume_mode(volume: &PersistentVolume) -> &str {
    volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem")
}

/// Returns whether a node has made the volume, so that it is no longer new.
pub fn is_made(volume: &PersistentVolume) -> bool {
    let is_usable = |stored: StoredRecord| {
        let is_block = volume_mode(volume) == "Block";
        stored.is_formatted || (is_block && stored.ports[stored.record.writer as usize].is_some())
    };
    annotation(volume, READY_ANNOTATION).is_some()
        || StoredRecord::read(volume).is_some_and(is_usable)
}

/// Returns the key of a volume's claim. Returns `None` for a released volume, because a claim of
/// that name would be a different object.
pub fn claim_of(volume: &PersistentVolume) -> Option<ObjectKey> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let key = ObjectKey::new(claim.namespace.as_deref()?, claim.name.as_deref()?);
    (!matches!(phase, Some("Released" | "Failed"))).then_some(key)
}

/// Returns the size of the volume's image in bytes: its capacity, rounded up to whole blocks.
pub fn image_size(volume: &PersistentVolume) -> u64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let capacity = capacity.and_then(|text| Quantity::parse(&text.0).ok()).unwrap_or_default();
    u64::try_from(capacity.units()).unwrap_or(0).next_multiple_of(BLOCK)
}

/// Raises a volume's capacity to the length of its image, if that is larger.
pub fn raise_capacity(volume: &mut PersistentVolume, size: u64) -> Result<()> {
    if size > image_size(volume) {
        let text = Quantity::from_bytes(i64::try_from(size)?).to_string();
        let capacity = volume.spec.get_or_insert_default().capacity.get_or_insert_default();
        capacity.entry("storage".to_owned()).or_default().0 = text;
    }
    Ok(())
}

/// Builds the PersistentVolume for a claim. Its annotation makes pods wait until it is filled from
/// `source`.
pub fn new_volume(
    name: &str,
    claim: &PersistentVolumeClaim,
    node: &Node,
    reclaim_policy: &str,
    source: &Source,
) -> Result<PersistentVolume> {
    let claim = claim.to_value();
    let source = serde_json::to_string(source)?;
    let metadata = &claim["metadata"];
    let spec = &claim["spec"];
    let mut volume = PersistentVolume::from_value(json!({
        "metadata": {
            "name": name,
            "annotations": {PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: READY, SOURCE: source},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "accessModes": spec["accessModes"],
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "uid": metadata["uid"],
                "namespace": metadata["namespace"], "name": metadata["name"],
            },
            "persistentVolumeReclaimPolicy": reclaim_policy,
            "storageClassName": spec["storageClassName"],
            "volumeMode": spec["volumeMode"],
        },
    }))?;
    place(&mut volume, node)?;
    Ok(volume)
}

/// Makes a local volume become a replicated one as soon as it has its data.
pub fn ask_for_replication(volume: &mut PersistentVolume, value: &str) {
    let annotations = volume.metadata.annotations.get_or_insert_default();
    annotations.insert(REPLICATE.to_owned(), value.to_owned());
}

/// Makes a replicated volume a local one without a node. Its nodes keep their files.
pub fn forget_copies(volume: &mut PersistentVolume) {
    let metadata = &mut volume.metadata;
    metadata.labels.get_or_insert_default().retain(|key, _| !key.starts_with(COPY_PREFIX));
    let finalizers = metadata.finalizers.get_or_insert_default();
    finalizers.retain(|finalizer| !finalizer.starts_with(COPY_PREFIX));
    finalizers.push(FINALIZER.to_owned());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.retain(|key, _| key != RECORD && key != Move::ANNOTATION);
    annotations.insert(PROVISIONED_BY.to_owned(), PROVISIONER.to_owned());
    annotations.insert(READY_ANNOTATION.to_owned(), READY.to_owned());
}

/// Sets the label, affinity and path of a volume to those of a node.
pub fn place(volume: &mut PersistentVolume, node: &Node) -> Result<()> {
    let path = volume_path(directory(node)?, volume.name());
    let hostname = node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
    let hostname = hostname.map_or(node.name(), String::as_str);
    let expression = json!({"key": HOSTNAME, "operator": "In", "values": [hostname]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}});
    let spec = volume.spec.get_or_insert_default();
    spec.node_affinity = Some(kontiki_json::from_value(affinity)?);
    spec.local.get_or_insert_default().path = path;
    let labels = volume.metadata.labels.get_or_insert_default();
    labels.insert(NODE_LABEL.to_owned(), node.name().to_owned());
    Ok(())
}

fn directory(node: &Node) -> Result<&str> {
    let directory = annotation(node, DIRECTORY_ANNOTATION).filter(|path| path.starts_with('/'));
    directory.with_context(|| format!("node {} has no storage for local volumes", node.name()))
}

/// Chooses, among the nodes that pass [`check_node`], the node whose volumes have the least total
/// capacity.
pub fn choose_node<'a>(
    nodes: &'a [Node],
    pods: &[PodSpec],
    volumes: &[PersistentVolume],
    except: &str,
) -> Result<&'a Node> {
    let mut usable = Vec::new();
    let mut reasons = Vec::new();
    for node in nodes.iter().filter(|node| node.name() != except) {
        match check_node(node, pods) {
            Ok(()) => usable.push(node),
            Err(reason) => reasons.push(reason.to_string()),
        }
    }
    let chosen = usable.into_iter().min_by_key(|node| {
        let own = volumes.iter().filter(|volume| node_of(volume) == Some(node.name()));
        own.map(image_size).fold(0, u64::saturating_add)
    });
    chosen.with_context(|| match reasons.len() {
        0 => "there is no other node for the volume".to_owned(),
        _ => format!("no node can take the volume: {}", some_of(&reasons)),
    })
}

pub(crate) fn check_ready(node: &Node) -> Result<()> {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready =
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    ensure!(is_ready && !taints::is_unreachable(node), "node {} is not ready", node.name());
    Ok(())
}

/// Fails unless the node can get a volume, and its labels and taints admit these pods.
pub fn check_node(node: &Node, pods: &[PodSpec]) -> Result<()> {
    let name = node.name();
    let spec = node.spec.clone().unwrap_or_default();
    check_ready(node)?;
    ensure!(spec.unschedulable != Some(true), "node {name} is cordoned");
    directory(node)?;
    for pod in pods {
        let affinity = pod.affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
        let required = affinity.and_then(|affinity| {
            affinity.required_during_scheduling_ignored_during_execution.as_ref()
        });
        let selector = Selector::from_map(pod.node_selector.iter().flatten());
        ensure!(
            selector.matches(&node.metadata.labels) && selects(required, node),
            "node {name} does not match a pod's node selector or affinity"
        );
        for taint in
            spec.taints.iter().flatten().filter(|candidate| candidate.effect != "PreferNoSchedule")
        {
            let is_tolerated =
                pod.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint));
            ensure!(is_tolerated, "a pod does not tolerate the taint {} of node {name}", taint.key);
        }
    }
    Ok(())
}

pub(crate) fn selects(selector: Option<&NodeSelector>, node: &Node) -> bool {
    selector.is_none_or(|selector| {
        let mut terms = selector.node_selector_terms.iter().map(NodeTerm::new);
        terms.any(|term| term.matches(node.name(), &node.metadata.labels))
    })
}

/// The taint by which an administrator confirms that a node is off.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub fn is_out_of_service(node: &Node) -> bool {
    node.spec
        .iter()
        .flat_map(|spec| &spec.taints)
        .flatten()
        .any(|taint| taint.key == OUT_OF_SERVICE)
}
