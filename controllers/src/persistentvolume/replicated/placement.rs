//! Chooses the node of a new volume's second copy, and creates the PersistentVolume.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    Object,
    local_volumes::{PROVISIONED_BY, SELECTED_NODE, volume_name},
    replicated_volumes::{PROVISIONER, RECORD, copy_key, room},
};
use kontiki_replication::{Settings, Side, StoredRecord};

use super::{
    nodes::{self, Promised, Wanted},
    settings,
};
use crate::{
    Options, VersionGate,
    action::{Context, EventNote, Plan},
    cluster_cache::{
        CachedPod, Change, ClusterCache, Key, PersistentVolume, PersistentVolumeClaim, StorageClass,
    },
    controller::{Controller, Keys},
    persistentvolume::{REMINDER, local},
};

/// The folder in `spec.local.path`. No host has it, so a kubelet that does not know replicated
/// volumes mounts nothing.
pub(super) const NO_DIRECTORY: &str = "/proc/kontiki-replicated";

/// The controller that provisions. Its keys are claims.
pub(crate) struct Provisioner {
    pub(super) gate: VersionGate,
    pub(super) generation: u64,
}

impl Provisioner {
    pub(crate) fn new(options: &Options) -> Provisioner {
        let gate = options.replicated_volumes_gate.clone();
        Provisioner { gate, generation: options.generation }
    }

    /// Returns why a claim can get no volume, whichever node its pod has.
    fn obstacle(&self, cache: &ClusterCache, class: &StorageClass) -> Option<String> {
        let holders = cache.nodes.iter().filter(|node| holds_copies(node)).count();
        let reason = if !self.gate.is_open() {
            "replicated volumes need cluster version 6; see kontiki upgrade".to_owned()
        } else if holders < 2 {
            format!(
                "it needs two nodes that can hold a copy, and there are {holders}. Such a node has \
                 the kernel module drbd, Linux 6.0 or later, and its local volumes on ext4 or XFS. \
                 Install such a kernel, and restart Kontiki"
            )
        } else if class.field("allowedTopologies").as_array().is_some_and(|all| !all.is_empty()) {
            "allowedTopologies is not supported by the provisioner".to_owned()
        } else {
            return None;
        };
        Some(reason)
    }
}

impl Controller for Provisioner {
    fn name(&self) -> &'static str {
        super::NAME
    }

    fn queue_name(&self) -> &'static str {
        "replicated_claims"
    }

    /// Keys that are planned together would count on the same room.
    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PersistentVolumeClaim(delta) => {
                let waiting = delta.new.filter(|claim| waiting_class(cache, claim).is_some());
                keys.extend(waiting.map(Key::from_object));
            }
            Change::StorageClass(_) => self.all(cache, keys),
            Change::Node(delta) if delta.old.map(nodes::offer) != delta.new.map(nodes::offer) => {
                self.all(cache, keys);
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let classes = cache.storage_classes.iter();
        for class in classes.filter(|class| class.provisioner() == PROVISIONER) {
            keys.extend(cache.volume_index.waiting_claims(class.name()).cloned());
        }
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let claim = cache.persistent_volume_claims.get(key);
        let Some((claim, class)) =
            claim.and_then(|claim| Some((claim, waiting_class(cache, claim)?)))
        else {
            return Plan::nothing("it waits for no replicated volume");
        };
        if cache.persistent_volumes.contains(&Key::new("", volume_name(claim.uid()))) {
            return Plan::nothing("its volume exists");
        }
        if let Some(reason) = self.obstacle(cache, class) {
            return failed(claim, &reason);
        }
        let settings = match settings::read(class) {
            Ok(settings) => settings,
            Err(reason) => return failed(claim, &reason),
        };
        let selected = claim.annotation(SELECTED_NODE);
        if selected.is_none() && class.waits_for_first_consumer() {
            return Plan::nothing("its pod has no node yet");
        }
        if local::is_copy(claim.spec()) {
            return Plan::nothing("it is filled as a local volume first");
        }
        if let Some(reason) = local::unsupported(claim, class) {
            return failed(claim, &reason);
        }
        let name = selected.unwrap_or_default();
        let first = cache.nodes.get(&Key::new("", name)).filter(|node| holds_copies(node));
        let Some(first) = first else {
            return local::choose_again(claim, format!("Node {name:?} can hold no copy"));
        };
        if room(&**first) < Some(nodes::bytes(claim.request())) {
            return local::choose_again(claim, format!("Node {name:?} has no room for the volume"));
        }
        let promised = Promised::new(cache, context.now);
        let without_room = |reason: &str| {
            let mut plan = failed(claim, reason);
            plan.recheck(promised.recheck_after());
            plan
        };
        // The scheduler would choose this node again, until it has counted its new copies.
        if !promised.leaves_room(first, nodes::bytes(claim.request())) {
            return without_room(&format!("node {name} needs its room for other new volumes"));
        }
        let Some(second) = second_node(cache, claim, first, context.now) else {
            return without_room(nodes::NONE);
        };
        local::create(claim, &self.new_volume(claim, class, [first, second], settings), PROVISIONER)
    }
}

impl Provisioner {
    fn new_volume(
        &self,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
        nodes: [&Node; 2],
        settings: Settings,
    ) -> PersistentVolume {
        let mut volume = local::new_volume(claim, class, &nodes, NO_DIRECTORY);
        volume.annotate(PROVISIONED_BY, PROVISIONER);
        let stored = StoredRecord { settings, ..StoredRecord::new(self.generation) };
        volume.annotate(RECORD, &stored.encode_next());
        let keys = nodes.map(|node| copy_key(node.name()));
        let sides = [Side::First, Side::Second].map(|side| side.label().to_owned());
        volume.metadata_mut().labels = Some(keys.clone().into_iter().zip(sides).collect());
        volume.metadata_mut().finalizers = Some(keys.into());
        volume
    }
}

/// Returns the class of a claim that waits for a replicated volume.
fn waiting_class<'a>(
    cache: &'a ClusterCache,
    claim: &PersistentVolumeClaim,
) -> Option<&'a StorageClass> {
    let class = cache.storage_classes.get(&Key::new("", claim.class()))?;
    let waits = claim.volume_name().is_empty() && !claim.was_bound() && !claim.is_deleting();
    (waits && class.provisioner() == PROVISIONER).then_some(class)
}

fn failed(claim: &PersistentVolumeClaim, reason: &str) -> Plan {
    let message = local::failure(claim.class(), reason);
    let mut plan = Plan::nothing(message.as_str());
    plan.notes.push(EventNote::warning(claim, "ProvisioningFailed", message));
    plan.recheck(REMINDER);
    plan
}

fn holds_copies(node: &Node) -> bool {
    room(node).is_some()
}

fn second_node<'a>(
    cache: &'a ClusterCache,
    claim: &PersistentVolumeClaim,
    first: &Node,
    now: Timestamp,
) -> Option<&'a Node> {
    let mut pods = cache.volume_index.pods_of_claim(&Key::from_object(claim));
    let pod = pods.find_map(|key| cache.pods.get(key));
    let pod = pod.map(|pod| &**pod);
    let size = nodes::bytes(claim.request());
    let sibling = pod.and_then(|pod| node_of_sibling(cache, pod, first));
    let beside = sibling.and_then(|name| cache.nodes.get(&Key::new("", name))).map(|node| &**node);
    if let Some(node) = beside {
        // On any other node, the pod's volumes could not fail over together.
        return Promised::new(cache, now).leaves_room(node, size).then_some(node);
    }
    nodes::choose(cache, &Wanted { first, pod, owner: claim.uid(), size, replaced: None }, now)
}

/// Returns the other node of a replicated volume that the pod has on `first` already.
fn node_of_sibling<'a>(cache: &'a ClusterCache, pod: &CachedPod, first: &Node) -> Option<&'a str> {
    pod.claims.iter().find_map(|used| {
        let claim = cache.persistent_volume_claims.get(&Key::new(pod.namespace(), &*used.name))?;
        let name = match claim.volume_name() {
            "" => volume_name(claim.uid()),
            name => name.to_owned(),
        };
        let volume = &**cache.persistent_volumes.get(&Key::new("", name))?;
        Side::on_node(volume, first.name())?.other().node(volume)
    })
}
