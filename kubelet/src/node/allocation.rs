//! Allocates the resources of this node to new pods and to pods that are resized. One pod at a time,
//! so that two cannot get the same resources.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, quota::is_extended_resource};
use kontiki_client::ObjectKey;
use kontiki_kubelet_core::spec::{PodExt, is_critical, is_terminal};
use parking_lot::Mutex;

use crate::{
    metrics,
    node::{
        context::Context,
        resizable,
        resize_order::{Resizing, after_preceding},
    },
    pod::{
        admission::{Rejection, os_rejection, placement::Mismatch},
        inbox::{Inbox, Stage},
        resize::{self, Allocation, DEFERRED, INFEASIBLE, PendingResize},
        worker_state::Eviction,
    },
    resources::{Amounts, fit, host_ports, huge_pages, quantity},
};

/// Since when the admission or resize of pods waits for resources, by uid.
#[derive(Default)]
pub struct WaitingPods(Mutex<BTreeMap<String, Instant>>);

/// What becomes of a new pod.
pub enum Admission {
    /// It has its resources.
    Admitted,
    /// It is woken when other pods have terminated.
    Waiting,
    /// It never runs.
    Rejected {
        /// The reason of the event and of the pod's status.
        reason: String,
        message: String,
    },
}

impl From<Rejection> for Admission {
    fn from(Rejection { reason, message }: Rejection) -> Admission {
        Admission::Rejected { reason: reason.to_owned(), message }
    }
}

/// Whether the status of a pod shows that a kubelet has admitted it.
pub fn was_admitted(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

/// Another pod that holds resources.
struct Holder {
    pod: Arc<Pod>,
    /// The pod with the resources that its spec asks for.
    desired: Arc<Pod>,
    /// Whether it is evicted or deleted.
    is_leaving: bool,
}

/// Returns the other pods that hold resources. Like the scheduler, it ignores pods whose object is
/// gone.
fn holders(context: &Context, except: &Pod) -> Vec<Holder> {
    let holder = |inbox: &Arc<Inbox>| {
        let (pod, stage) = (inbox.allocated()?, inbox.stage());
        let has_started = stage != Stage::New || was_admitted(&pod);
        let has_ended = stage == Stage::Ended || is_terminal(pod.phase()) || inbox.is_removed();
        let is_leaving = stage == Stage::Evicted || pod.is_deleting();
        let desired = inbox.latest()?;
        (has_started && !has_ended && pod.uid() != except.uid()).then_some(Holder {
            pod,
            desired,
            is_leaving,
        })
    };
    context.workers.inboxes().iter().filter_map(holder).collect()
}

fn allocatable(context: &Context) -> Amounts {
    let node = context.allocatable();
    let plain = [
        ("pods", i64::from(context.options.max_pods)),
        ("cpu", node.millicpu),
        ("memory", node.memory),
        ("ephemeral-storage", node.ephemeral_storage),
    ];
    let mut all = huge_pages::amounts(huge_pages::host_pools());
    all.extend(plain.map(|(name, amount)| (name.to_owned(), amount)));
    all.extend(advertised(context));
    all
}

/// The extended resources that an administrator has put into the node's status. Those of device plugins
/// are checked when their devices are chosen.
fn advertised(context: &Context) -> Amounts {
    let node = context.cache.nodes.get(&ObjectKey::new("", &context.options.node_name));
    let capacity = node.iter().filter_map(|node| node.status.as_ref()?.capacity.as_ref()).flatten();
    let devices = context.devices.amounts();
    capacity
        .filter(|(name, _)| is_extended_resource(name) && !devices.contains_key(*name))
        .filter_map(|(name, amount)| Some((name.clone(), quantity::value(&amount.0)?)))
        // A withdrawn resource stays listed with amount 0, and a DRA driver may provide it now.
        .filter(|(_, amount)| *amount > 0)
        .collect()
}

/// Decides whether to admit a pod that is new to this kubelet. A pod that `has_run` under an
/// earlier kubelet stays, even if the node has less to allocate now, or other labels and taints.
pub fn admit(
    context: &Context,
    inbox: &Inbox,
    pod: &Pod,
    has_run: bool,
    mismatch: Mismatch,
) -> Admission {
    if !has_run && let Some(message) = context.state.rejection_message(pod) {
        return Admission::Rejected { reason: "Evicted".to_owned(), message };
    }
    if !has_run && let Some(rejection) = os_rejection(pod) {
        return rejection.into();
    }
    let mut waiting = context.waiting_pods.0.lock();
    if !has_run {
        match make_room(context, pod, mismatch) {
            Admission::Admitted => {}
            other => {
                waiting.insert(pod.uid().to_owned(), Instant::now());
                return other;
            }
        }
    }
    let assigned = context.pinning.assign(pod).or_else(|_| {
        release_pinning_of_deleted_pods(context);
        context.pinning.assign(pod)
    });
    if let Err(rejection) = assigned {
        if !has_run {
            return Admission::Rejected {
                reason: rejection.reason.to_owned(),
                message: rejection.message,
            };
        }
        tracing::warn!(pod = pod.log_name(), "the pod is not pinned: {}", rejection.message);
    }
    inbox.advance(Stage::Admitted);
    Admission::Admitted
}

/// Checks that a pod fits, and preempts other pods if it is critical.
fn make_room(context: &Context, pod: &Pod, mismatch: Mismatch) -> Admission {
    let holders = holders(context, pod);
    let node = allocatable(context);
    let all: Vec<&Pod> = holders.iter().map(|holder| &*holder.pod).collect();
    let shortages = fit::shortages(pod, &all, &node);
    // As in Kubernetes, a shortage is named first, unless the pod could preempt others. It must not
    // preempt them if it cannot run anyway.
    if (shortages.is_empty() || is_critical(pod))
        && let Some(rejection) = failed_predicate(pod, &all, mismatch)
    {
        return rejection.into();
    }
    let Some(first) = shortages.first() else { return Admission::Admitted };
    let staying: Vec<&Pod> =
        holders.iter().filter(|holder| !holder.is_leaving).map(|holder| &*holder.pod).collect();
    let Some(victims) = is_critical(pod).then(|| fit::victims(pod, &staying, &node)).flatten()
    else {
        return Admission::Rejected { reason: first.reason(), message: first.message() };
    };
    for victim in victims {
        let eviction = Eviction::preemption(victim);
        tracing::warn!(pod = victim.log_name(), by = pod.log_name(), "preempting pod");
        context.node.warning(victim, None, eviction.reason, &eviction.message);
        metrics::resources::count_preemption(&first.resource);
        if let Some(inbox) = context.workers.inbox(victim.uid()) {
            inbox.evict(eviction);
        }
    }
    Admission::Waiting
}

/// Returns the first reason for a rejection that is not a shortage, in the order of Kubernetes.
fn failed_predicate(pod: &Pod, others: &[&Pod], mismatch: Mismatch) -> Option<Rejection> {
    let port_rejection = || {
        let (reason, message) = host_ports::REJECTION;
        host_ports::are_taken(pod, others)
            .then(|| Rejection { reason, message: message.to_owned() })
    };
    mismatch.affinity_rejection().or_else(port_rejection).or_else(|| mismatch.taint_rejection())
}

/// Releases CPUs and memory of pods whose objects are gone, also of those that an earlier kubelet
/// ran.
pub fn release_pinning_of_deleted_pods(context: &Context) {
    if context.cache.pods.synced().now_or_never().is_none() {
        return;
    }
    let in_api = context.cache.pods.list();
    context.pinning.release(|uid| match context.workers.inbox(uid) {
        Some(inbox) => inbox.is_removed(),
        None => in_api.iter().all(|pod| pod.uid() != uid),
    });
}

/// Takes back the resources of a pod that has terminated.
pub fn release(context: &Context, inbox: &Inbox, uid: &str) {
    context.pinning.release(|ended| ended == uid);
    inbox.advance(Stage::Ended);
    forget(context, uid);
    retry_deferred(context);
}

/// Replaces a pod's allocation with the resources in its spec, or returns why the resize is
/// pending.
pub fn allocate(
    context: &Context,
    inbox: &Inbox,
    allocated: &Pod,
    pod: &Pod,
) -> Result<Allocation, PendingResize> {
    let mut deferred = context.waiting_pods.0.lock();
    let holders = holders(context, pod);
    let resizing = |allocated, desired| Resizing {
        allocated,
        desired,
        waits_since: deferred.get(Pod::uid(desired)).copied(),
    };
    let others =
        Vec::from_iter(holders.iter().map(|holder| resizing(&holder.pod, &holder.desired)));
    let node = context.allocatable();
    let others = after_preceding(resizing(allocated, pod), &others, &node).into_iter();
    let obstacle =
        resizable::obstacle(&context.options, allocated, pod).map(|message| PendingResize {
            reason: INFEASIBLE,
            message: message.to_owned(),
            generation: pod.metadata.generation,
        });
    if let Some(refusal) = obstacle.or_else(|| resize::refusal(pod, others, &node)) {
        if refusal.reason == DEFERRED {
            deferred.entry(pod.uid().to_owned()).or_insert_with(Instant::now);
        } else {
            deferred.remove(pod.uid());
        }
        return Err(refusal);
    }
    deferred.remove(pod.uid());
    let allocated = resize::spec_resources(pod);
    inbox.set_allocation(allocated.clone());
    Ok(allocated)
}

/// Removes a pod from the set of pods that wait for resources.
pub fn forget(context: &Context, uid: &str) {
    context.waiting_pods.0.lock().remove(uid);
}

/// Wakes the pods that wait for resources. To be called when a pod has released some.
pub fn retry_deferred(context: &Context) {
    let deferred = context.waiting_pods.0.lock().clone();
    for inbox in deferred.keys().filter_map(|uid| context.workers.inbox(uid)) {
        inbox.wake();
    }
}
