//! Asks the standby to take over from a lost node, and then replaces the pods of that node.
//!
//! No data depends on these decisions. The record lets only one copy be written, so a wrong request
//! or deletion costs a restart of the pod.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    Object,
    replicated_volumes::{RECORD, copy_key},
    taints,
};
use kontiki_json::json;
use kontiki_replication::{Record, Request, Side, Standby, StoredRecord};

use super::{
    nodes::{is_cordoned, is_selected},
    replacement,
    users::{pods_of, volumes_of},
};
use crate::{
    action::{Action, Concurrency, Context, EventNote, Plan, Target},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, PersistentVolume},
    controller::{Controller, Keys},
    nodes,
    persistentvolume::local,
    pods,
};

/// How long a node must have been tainted. The taint comes two seconds after the loss, so an outage
/// of five seconds moves no volume.
const TAINTED_MIN: Duration = Duration::from_secs(5);

/// The age at which a pod is deleted from the node of a copy that is behind. A template with a
/// `nodeName` puts each replacement there again.
const POD_AGE_MIN: Duration = Duration::from_secs(10);

/// The controller of fail-overs. Its keys are volumes.
pub(crate) struct Failover;

impl Controller for Failover {
    fn name(&self) -> &'static str {
        super::NAME
    }

    fn queue_name(&self) -> &'static str {
        "replicated_volumes"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let mut wake_for = |pod: &CachedPod| {
            let volumes = volumes_of(cache, pod).flatten().filter(|volume| is_replicated(volume));
            keys.extend(volumes.map(Key::from_object));
        };
        match change {
            Change::PersistentVolume(delta) => {
                let Some(volume) = delta.new.filter(|volume| is_replicated(volume)) else { return };
                // The other volumes of a pod may have waited for this one.
                pods_of(cache, volume).for_each(wake_for);
                keys.insert(Key::from_object(volume));
            }
            Change::Pod(delta) => delta.sides().for_each(&mut wake_for),
            Change::Node(delta) if delta.old.map(condition) != delta.new.map(condition) => {
                self.all(cache, keys);
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let volumes = cache.persistent_volumes.iter().filter(|volume| is_replicated(volume));
        keys.extend(volumes.map(|volume| Key::from_object(&**volume)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(volume) = cache.persistent_volumes.get(key).map(|volume| &**volume) else {
            return Plan::nothing("it does not exist");
        };
        let nodes = [Side::First, Side::Second].map(|side| side.node(volume));
        let mut plan = Plan::default();
        for node in nodes.into_iter().flatten().chain(replacement::former_nodes(volume)) {
            let finishing = local::finish_for(cache, volume, node, &copy_key(node), context);
            match finishing {
                Some(finishing) if !finishing.is_idle() => return finishing,
                Some(waiting) => {
                    plan.awaits.extend(waiting.awaits);
                    waiting.recheck_after.into_iter().for_each(|delay| plan.recheck(delay));
                }
                None => {}
            }
        }
        let Some(stored) = StoredRecord::read(volume) else {
            plan.because("its record cannot be read");
            return plan;
        };
        let record = stored.record;
        if record.is_restored {
            plan.because("its record is restored");
            return plan;
        }
        if record.standby == Standby::Ready {
            request_takeover(cache, volume, stored, context, &mut plan);
        }
        replace_pods(cache, volume, record, context, &mut plan);
        plan
    }
}

fn condition(node: &Node) -> [bool; 3] {
    [nodes::is_ready(node), taints::is_unreachable(node), is_cordoned(node)]
}

fn is_replicated(volume: &PersistentVolume) -> bool {
    volume.annotation(RECORD).is_some()
}

/// Returns why deleting a pod would not let it run on `target`, or could make a second writer.
fn obstacle(cache: &ClusterCache, pod: &CachedPod, target: &str) -> Option<&'static str> {
    let owner = pods::controller_of(&pod.metadata).map(|owner| owner.kind.as_str());
    if !pod.is_deleting() && matches!(owner, None | Some("DaemonSet" | "Node")) {
        return Some("no controller would replace it on another node");
    }
    let node = cache.nodes.get(&Key::new("", target));
    if !pod.is_deleting() && node.is_some_and(|node| !is_selected(pod, node)) {
        return Some("its node selector or affinity excludes the node of the other copy");
    }
    let mut volumes = volumes_of(cache, pod);
    if pod.has_network_volume || !volumes.all(|volume| volume.is_some_and(is_replicated)) {
        return Some("it also has a volume that is not replicated");
    }
    let is_current = |volume: &PersistentVolume| {
        let copy = Side::on_node(volume, target).zip(StoredRecord::read(volume));
        copy.is_some_and(|(side, stored)| {
            stored.record.writer == side || stored.record.standby == Standby::Ready
        })
    };
    (!volumes_of(cache, pod).flatten().all(is_current))
        .then_some("another of its volumes has no current copy on the other node")
}

fn request_takeover(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    stored: StoredRecord,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let sides = [stored.record.writer, stored.record.writer.other()];
    let [Some(writer), Some(standby)] = sides.map(|side| side.node(volume)) else {
        return plan.because("its labels do not name two nodes");
    };
    // A node whose Node was deleted cannot be judged any more, and counts as lost.
    let lost_for = |name: &str| match cache.nodes.get(&Key::new("", name)) {
        Some(node) => cache.tainted_at(node, context.instant).map(|at| context.instant - at),
        None => Some(cache.missing_for(name, context.instant)),
    };
    let Some(lost) = lost_for(writer).filter(|_| lost_for(standby).is_none()) else {
        return plan.because("its writer is not lost, or its standby is lost too");
    };
    if lost < TAINTED_MIN {
        return plan.recheck(TAINTED_MIN - lost);
    }
    for pod in pods_of(cache, volume).filter(|pod| pod.bound_node() == Some(writer)) {
        if let Some(reason) = obstacle(cache, pod, standby) {
            let message = format!("Pod waits for node {writer}, because {reason}");
            plan.lasting.push(EventNote::warning(pod, "NotReplaced", message));
        }
    }
    let requested = stored.record.with_request(Request::Takeover);
    let Some(record) = requested.filter(|_| plan.lasting.is_empty()) else { return };
    let annotation = stored.with_record(record).encode_next();
    let patch = Action::patch_object(volume, &json!({"annotations": {RECORD: annotation}}));
    let message = format!("The copy on {standby} takes over, because node {writer} is lost");
    plan.then([patch.note(EventNote::warning(volume, "TakeoverRequested", message))]);
}

/// Deletes the pods on the node of a copy that is behind or replaced. They can complete no write.
fn replace_pods(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    record: Record,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let sides = [record.writer, record.writer.other()];
    let [Some(current), Some(standby)] = sides.map(|side| side.node(volume)) else {
        return plan.because("its labels do not name two nodes");
    };
    let is_behind = |node: &str| {
        (node == standby && record.standby != Standby::Ready)
            || replacement::former_nodes(volume).any(|former| former == node)
    };
    let stranded = pods_of(cache, volume).filter(|pod| {
        pod.bound_node().is_some_and(is_behind)
            && pod.metadata.deletion_grace_period_seconds != Some(0)
            && obstacle(cache, pod, current).is_none()
    });
    let is_young = |pod: &&CachedPod| {
        let created = pod.metadata.creation_timestamp.as_ref();
        created.is_some_and(|at| context.now.duration_since(at.0).unsigned_abs() < POD_AGE_MIN)
    };
    let (young, old): (Vec<_>, Vec<_>) = stranded.partition(is_young);
    if !young.is_empty() {
        plan.recheck(Duration::from_secs(1));
    }
    let delete = |pod: &CachedPod| {
        let message = format!("Deleting the pod, because {} is now on {current}", volume.name());
        let note = EventNote::warning(pod, "VolumeTakenOver", message);
        Action::delete_now(Target::from_object(pod).any_version()).note(note)
    };
    plan.step(old.into_iter().map(delete), Concurrency::Together);
}
