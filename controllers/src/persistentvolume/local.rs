//! Local volumes: this controller creates and deletes the objects, the node's kubelet the files.

use std::time::Duration;

use k8s_openapi::{api::core::v1::Node, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kontiki_api::{
    Object,
    local_volumes::{
        DIRECTORY_ANNOTATION, FINALIZER, NODE_LABEL, PROVISIONED_BY, PROVISIONER, SELECTED_NODE,
        volume_name, volume_path,
    },
};
use kontiki_json::{Value, json};

use super::{bind, may_exist, provision};
use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{
        ClusterCache, Key, Kind, PersistentVolume, PersistentVolumeClaim, StorageClass,
        attributes_class, volume_mode,
    },
};

const HOSTNAME: &str = "kubernetes.io/hostname";
/// How long a Node must be missing before its local volumes are given up. A running kubelet
/// recreates a Node that was deleted by mistake.
pub(super) const QUARANTINE: Duration = Duration::from_secs(40);

/// The node that has a local volume.
pub(super) fn node(volume: &PersistentVolume) -> Option<&str> {
    let labels = volume.metadata().labels.as_ref()?;
    is_ours(volume).then(|| labels.get(NODE_LABEL).map(String::as_str))?
}

/// Whether this controller provisioned a volume.
pub(super) fn is_ours(volume: &PersistentVolume) -> bool {
    volume.annotation(PROVISIONED_BY) == Some(PROVISIONER)
}

/// Creates the volume of a claim on the node that the scheduler chose.
pub(super) fn provision(
    cache: &ClusterCache,
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Plan {
    if claim.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    if let Some(reason) = unsupported(claim, class) {
        return provision::failed(claim, failure(class.name(), &reason));
    }
    let name = claim.annotation(SELECTED_NODE).unwrap_or_default();
    let key = Key::new("", name);
    let Some(node) = cache.nodes.get(&key) else {
        return may_exist(cache, Kind::Node, &key, claim).unwrap_or_else(|| {
            let message = format!("Failed to get target node: node {name:?} not found");
            choose_again(claim, message)
        });
    };
    let annotations = node.metadata.annotations.as_ref();
    let directory = annotations.and_then(|all| all.get(DIRECTORY_ANNOTATION));
    let Some(directory) = directory.filter(|path| path.starts_with('/')) else {
        let class = class.name();
        return choose_again(
            claim,
            format!(
                "Failed to provision volume with StorageClass {class:?}: node {name:?} has no \
                 directory for local volumes in its annotation {DIRECTORY_ANNOTATION}. Update \
                 Kontiki on it, or use other nodes"
            ),
        );
    };
    if is_copy(claim.spec()) {
        let message = "Waiting for a volume to be created from the data source. This needs cluster \
                       version 5; see kontiki upgrade.";
        return provision::hand_over(claim, PROVISIONER, "Provisioning", message);
    }
    let mut volume = new_volume(claim, class, &[node], directory);
    volume.annotate(PROVISIONED_BY, PROVISIONER);
    volume.metadata_mut().labels = Some([(NODE_LABEL.to_owned(), name.to_owned())].into());
    volume.metadata_mut().finalizers = Some(vec![FINALIZER.to_owned()]);
    create(claim, &volume, PROVISIONER)
}

/// Names the provisioner in the claim, and creates its volume.
pub(super) fn create(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    provisioner: &str,
) -> Plan {
    let message = format!("Successfully provisioned volume {} using {provisioner}", volume.name());
    let mut plan = Plan::default();
    plan.then(provision::name_provisioner(claim, provisioner));
    let note = EventNote::normal(claim, "ProvisioningSucceeded", message);
    let failure = EventNote::warning(
        claim,
        "ProvisioningFailed",
        format!(
            "Error creating provisioned PV object for claim {}: {{error}}",
            Key::from_object(claim)
        ),
    );
    plan.then([Action::create(volume).note(note).note_failure(failure)]);
    plan
}

/// Returns whether the claim's data source is a claim or a VolumeSnapshot, in which case
/// `controllers/volumes` provisions the volume. The API server copies a same-namespace
/// `dataSourceRef` to `dataSource`.
pub(super) fn is_copy(spec: &Value) -> bool {
    let text = |field: &str| spec["dataSource"][field].as_str().unwrap_or_default();
    matches!(
        (text("apiGroup"), text("kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    )
}

/// Why a claim cannot have a local volume, whatever the node.
pub(super) fn unsupported(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<String> {
    let spec = claim.spec();
    let shared = claim.access_modes().find(|mode| mode.ends_with("Many"));
    let options = class.field("mountOptions").as_array().filter(|options| !options.is_empty());
    let reason = if let Some(mode) = shared {
        format!(
            "access mode {mode} needs storage that several nodes reach. Use ReadWriteOnce or \
             another StorageClass"
        )
    } else if spec["selector"].is_object() {
        "claim Selector is not supported".to_owned()
    } else if (spec["dataSource"].is_object() || spec["dataSourceRef"].is_object())
        && !is_copy(spec)
    {
        "the data source has to be a claim, or a VolumeSnapshot of snapshot.storage.k8s.io"
            .to_owned()
    } else if !attributes_class(spec).is_empty() {
        "only a CSI driver supports a VolumeAttributesClass".to_owned()
    } else if options.is_some() {
        "mount options are not supported by the provisioner".to_owned()
    } else if claim.annotation(SELECTED_NODE).is_none() {
        "its volumeBindingMode has to be WaitForFirstConsumer".to_owned()
    } else {
        return None;
    };
    Some(reason)
}

pub(super) fn failure(class: &str, reason: &str) -> String {
    format!("Failed to provision volume with StorageClass {class:?}: {reason}")
}

/// The scheduler has to choose another node.
pub(super) fn choose_again(claim: &PersistentVolumeClaim, message: String) -> Plan {
    let mut updated = claim.clone();
    if let Some(annotations) = &mut updated.metadata_mut().annotations {
        annotations.remove(SELECTED_NODE);
    }
    let note = EventNote::warning(claim, "ProvisioningFailed", message.as_str());
    let mut plan = Plan::nothing(message);
    plan.then(Action::update(claim, &updated).map(|action| action.note(note)));
    plan
}

/// Returns the `nodeAffinity` of a volume that pods on these nodes can use.
pub(super) fn affinity(nodes: &[&Node]) -> Value {
    let hostnames = Vec::from_iter(nodes.iter().map(|node| {
        let label = node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
        label.map_or(node.name(), String::as_str)
    }));
    let expression = json!({"key": HOSTNAME, "operator": "In", "values": hostnames});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}})
}

/// Returns a volume that pods on these nodes can use. Its metadata has only the name.
pub(super) fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    nodes: &[&Node],
    directory: &str,
) -> PersistentVolume {
    let name = volume_name(claim.uid());
    let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
    let policy = class.field("reclaimPolicy").as_str().unwrap_or("Delete");
    let (requested, spec) = (&claim.spec()["resources"]["requests"]["storage"], claim.spec());
    let spec: Value = json!({
        "accessModes": spec["accessModes"],
        "capacity": {"storage": requested},
        "claimRef": bind::claim_ref(claim),
        "local": {"path": volume_path(directory, &name)},
        "nodeAffinity": affinity(nodes),
        "persistentVolumeReclaimPolicy": policy,
        "storageClassName": class.name(),
        "volumeMode": volume_mode(spec),
    });
    PersistentVolume::new(metadata, json!({ "spec": spec }))
}

/// Finishes deleting a volume whose node is gone. If the node exists, its kubelet finishes the
/// deletion after removing the files.
pub(super) fn finish_deletion(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    context: Context<'_>,
) -> Option<Plan> {
    finish_for(cache, volume, node(volume)?, FINALIZER, context)
}

/// Removes the finalizer of one node from a deleted volume, once that node is gone.
pub(super) fn finish_for(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    node: &str,
    finalizer: &str,
    context: Context<'_>,
) -> Option<Plan> {
    let finalizers = volume.metadata().finalizers.as_deref().unwrap_or_default();
    if !volume.is_deleting() || !finalizers.iter().any(|one| one == finalizer) {
        return None;
    }
    let key = Key::new("", node);
    if cache.nodes.contains(&key) {
        return Some(Plan::nothing(format!("the kubelet of {node} removes its files first")));
    }
    if let Some(wait) = may_exist(cache, Kind::Node, &key, volume) {
        return Some(wait);
    }
    let remaining = QUARANTINE.saturating_sub(cache.missing_for(node, context.instant));
    if !remaining.is_zero() {
        let mut plan = Plan::nothing(format!("the node {node} may be created again"));
        plan.recheck(remaining);
        return Some(plan);
    }
    let others: Vec<&String> = finalizers.iter().filter(|one| *one != finalizer).collect();
    let mut plan = Plan::default();
    plan.then([Action::patch_object(volume, &json!({ "finalizers": others }))]);
    Some(plan)
}
