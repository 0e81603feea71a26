//! Gives the place of a standby to another node.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    Object,
    replicated_volumes::{COPY_PREFIX, FORMER, RECORD, copy_key},
    taints,
};
use kontiki_json::json;
use kontiki_replication::{CatchUp, Copies, Move, StoredRecord};

use super::{
    nodes::{self, Wanted},
    users::{pods_of, volumes_of},
};
use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{CachedPod, ClusterCache, Key, PersistentVolume},
    persistentvolume::local,
};

/// A machine that is only registered anew keeps its copy.
const MISSING_MIN: Duration = local::QUARANTINE;
/// How often a volume looks for a node while there is none.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn plan(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let Some(copies) = Copies::of(volume).filter(|_| !volume.is_deleting()) else { return };
    let node = |name: &str| cache.nodes.get(&Key::new("", name)).map(|node| &**node);
    // Without the writer, the standby may be all that is left.
    let Some(writer) = node(copies.writer).filter(|node| is_alive(node)) else { return };
    let pod = pods_of(cache, volume).min_by_key(|pod| pod.uid());
    let sibling = pod.and_then(|pod| standby_of_sibling(cache, pod, volume, &copies));
    let size = nodes::bytes(volume.capacity());
    let followed =
        sibling.and_then(node).filter(|node| nodes::takes_copy(cache, node, size, context.now));
    let standby = copies.standby;
    let reason = if followed.is_some() {
        "another volume of its pod has a copy there".to_owned()
    } else if copies.catch_up == Some(CatchUp::Overdue) {
        format!("the copy on {standby} has not caught up in time")
    } else if node(standby).is_none() {
        let remaining = MISSING_MIN.saturating_sub(cache.missing_for(standby, context.instant));
        if !remaining.is_zero() {
            plan.recheck(remaining);
            return;
        }
        format!("the Node {standby} is deleted")
    } else {
        return;
    };
    let wanted = Wanted { first: writer, pod, owner: volume.uid(), size, replaced: Some(volume) };
    let Some(target) = followed.or_else(|| nodes::choose(cache, &wanted, context.now)) else {
        let message = format!("No other node is ready and has room for a copy, and {reason}");
        plan.lasting.push(EventNote::warning(volume, "NoNodeForCopy", message));
        plan.recheck(SEARCH_INTERVAL);
        return;
    };
    let message = format!("A new copy is made on {}, because {reason}", target.name());
    let note = EventNote::warning(volume, "CopyReplaced", message);
    let pair = nodes::new_pair(context, copies.record.pair);
    let mut updated = with_standby(volume, [writer, target], pair);
    // What is left of an interrupted move would take the copy back.
    if let (Some(updated), Some(Move::Standby(_))) = (&mut updated, Move::read(volume)) {
        updated.annotate(Move::ANNOTATION, &Move::Failed(reason).encode());
    }
    let update = updated.and_then(|updated| Action::update(volume, &updated));
    plan.then(update.map(|action| action.note(note)));
}

pub(super) fn is_alive(node: &Node) -> bool {
    crate::nodes::is_ready(node) && !taints::is_unreachable(node)
}

/// Returns the node to which the standby has to follow, so that a pod's volumes fail over together.
/// The newest pair leads, once it is ready.
fn standby_of_sibling<'a>(
    cache: &'a ClusterCache,
    pod: &'a CachedPod,
    volume: &PersistentVolume,
    own: &Copies<'_>,
) -> Option<&'a str> {
    let all = volumes_of(cache, pod).flatten();
    let siblings = all.filter_map(|other| Some((Copies::of(other)?, other.name())));
    let beside = siblings.filter(|(copies, _)| copies.writer == own.writer);
    let (newest, name) = beside.max_by_key(|(copies, name)| (copies.record.pair, *name))?;
    let leads = name != volume.name() && newest.risk().is_none();
    (leads && newest.standby != own.standby).then_some(newest.standby)
}

/// Returns the volume with its standby on the second node. The former one keeps a label and its
/// finalizer, because it removes its files only when the new copy is ready.
pub(super) fn with_standby(
    volume: &PersistentVolume,
    nodes: [&Node; 2],
    pair: u64,
) -> Option<PersistentVolume> {
    let stored = StoredRecord::read(volume)?;
    // A writer that is still making its copy knows that copy by the present pair.
    stored.ports[stored.record.writer as usize]?;
    let record = stored.record.with_new_standby(pair)?;
    let side = record.writer.other();
    let mut stored = stored.with_record(record);
    stored.ports[side as usize] = None;
    let key = copy_key(nodes[1].name());
    let mut updated = volume.clone();
    updated.annotate(RECORD, &stored.encode_next());
    updated.field_mut("spec")["nodeAffinity"] = local::affinity(&nodes);
    let metadata = updated.metadata_mut();
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(copy_key(side.node(volume)?), FORMER.to_owned());
    labels.insert(key.clone(), side.label().to_owned());
    let finalizers = metadata.finalizers.get_or_insert_default();
    if !finalizers.contains(&key) {
        finalizers.push(key);
    }
    Some(updated)
}

/// Returns the nodes whose copies have been replaced, and that have not been forgotten yet.
pub(super) fn former_nodes(volume: &PersistentVolume) -> impl Iterator<Item = &str> {
    let labels = volume.metadata().labels.iter().flatten();
    let former = labels.filter(|(_, side)| *side == FORMER);
    former.filter_map(|(key, _)| key.strip_prefix(COPY_PREFIX))
}

/// Removes the label of a former node that has removed its files.
pub(super) fn forget_former_node(volume: &PersistentVolume) -> Option<Action> {
    let finalizers = volume.metadata().finalizers.as_deref().unwrap_or_default();
    let key = former_nodes(volume).map(copy_key).find(|key| !finalizers.contains(key))?;
    Some(Action::patch_object(volume, &json!({"labels": {key.as_str(): null}})))
}
