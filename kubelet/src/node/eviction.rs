//! Evicts pods. When a threshold of the node is met, dead containers and unused images are removed
//! first, then one pod at a time is evicted.
//!
//! ```text
//! signals -> thresholds -+
//! limits of pods --------+-> evict -> the pod's worker stops it -> clean_up
//! full_disk -------------+
//! ```

mod clean_up;
mod full_disk;
mod growth;
mod limits;
mod signals;
pub mod thresholds;
mod usage;
mod volume_room;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, quantity::Quantity};
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::spec::{PodExt, is_critical};
use parking_lot::Mutex;
use thresholds::{Met, Thresholds};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
pub use usage::empty_dirs_on_disk;
use usage::{Containers, Usage};

use crate::{
    metrics,
    node::{
        context::Context,
        pressure::{self, Candidate, Condition, Signal, Threshold},
    },
    pod::{inbox::Stage, worker_state::Eviction},
    resources::{self, quantity},
};

/// The next pod is evicted once the last one is cleaned up, or this long after its grace period.
const POD_CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the kernel may take to free the memory and process ids of a removed pod.
const RELEASE_DELAY: Duration = Duration::from_secs(1);
/// How many pods are measured at once.
const MEASUREMENTS_MAX: usize = 8;

/// An evicted pod whose resources are not free yet.
#[derive(Clone)]
struct Pending {
    pod: Arc<Pod>,
    /// The time at which other evictions stop waiting for this pod to terminate.
    until: Instant,
    /// Whether it has more time to stop than a hard threshold allows.
    is_graceful: bool,
    /// When its containers and volumes were removed.
    removed_at: Option<Instant>,
}

impl Pending {
    /// Whether the pod may yet free enough for a threshold. A hard threshold does not wait for the
    /// grace period of a soft one. containerd deletes files in the background, which takes long on
    /// a busy disk.
    fn may_relieve(&self, condition: Condition, is_soft: bool, now: Instant) -> bool {
        match self.removed_at {
            None => now < self.until && (is_soft || !self.is_graceful),
            Some(at) if condition == Condition::Disk => now < at + POD_CLEANUP_TIMEOUT,
            Some(at) => now < at + RELEASE_DELAY,
        }
    }
}

struct Evictions {
    context: Arc<Context>,
    /// By pod uid.
    pending: Mutex<BTreeMap<String, Pending>>,
    evicted: Notify,
    /// Set while the disk is below the minimum of [`full_disk`].
    full_disk: Mutex<Option<Met>>,
    growth: growth::Growth,
}

/// Evicts pods when necessary, until the task is stopped.
pub async fn monitor(context: Arc<Context>) {
    let evictions = &Evictions {
        context,
        pending: Mutex::default(),
        evicted: Notify::new(),
        full_disk: Mutex::default(),
        growth: growth::Growth::default(),
    };
    tokio::join!(
        Box::pin(evictions.follow_thresholds()),
        Box::pin(limits::enforce(evictions)),
        Box::pin(full_disk::guard(evictions)),
        Box::pin(volume_room::limit(evictions)),
        Box::pin(clean_up::follow(evictions)),
        Box::pin(evictions.growth.follow(&evictions.context)),
    );
}

impl Evictions {
    async fn follow_thresholds(&self) {
        let (context, options) = (&self.context, &self.context.options);
        let period = options.eviction_monitoring_period;
        let mut thresholds = Thresholds::new(
            &options.eviction_hard,
            &options.eviction_soft,
            &options.eviction_minimum_reclaim,
        );
        let (mut images, mut not_before) = (None, BTreeMap::new());
        let mut collected_at: Option<Instant> = None;
        loop {
            if images.is_none() {
                images = context.images.directory().await;
            }
            let (observed, now) = (signals::observe(context, images.as_deref()), Instant::now());
            let met = thresholds.update(&observed, now);
            self.update_conditions(&met, options.eviction_pressure_transition_period);
            self.forget_removed(&met, now);
            not_before.retain(|_, time| *time > now);
            let is_next = |met: &&Met| {
                met.is_due
                    && !not_before.contains_key(&met.threshold.signal.condition())
                    && !self.must_wait(met)
            };
            if let Some(first) = met.iter().find(is_next) {
                let signal = first.threshold.signal;
                context.node.node_warning(
                    "EvictionThresholdMet",
                    &format!("Attempting to reclaim {}", signal.resource()),
                );
                // Rate-limit garbage collection, so that new garbage cannot postpone evictions
                // forever.
                let collects = signal.condition() == Condition::Disk
                    && collected_at.is_none_or(|at| now - at > POD_CLEANUP_TIMEOUT);
                if collects && self.collect_garbage(first.observed.capacity).await {
                    collected_at = Some(Instant::now());
                    not_before.insert(Condition::Disk, Instant::now() + period);
                } else if !self.evict_first(first).await {
                    not_before.insert(signal.condition(), now + period);
                }
            }
            sleep(thresholds.next_check(&observed).min(period)).await;
        }
    }

    /// Raises the conditions of `met` and of a full disk, and ends those that were last met more
    /// than `period` ago.
    fn update_conditions(&self, met: &[Met], period: Option<Duration>) {
        let full_disk = *self.full_disk.lock();
        let met: Vec<Threshold> = met.iter().chain(&full_disk).map(|met| met.threshold).collect();
        if self.context.state.update_pressure(&met, Timestamp::now(), period) {
            let signals: Vec<&str> = met.iter().map(|threshold| threshold.signal.name()).collect();
            tracing::warn!(?signals, "node pressure has changed");
        }
    }

    /// Whether an earlier eviction may yet free enough.
    fn must_wait(&self, met: &Met) -> bool {
        let (condition, now) = (met.threshold.signal.condition(), Instant::now());
        self.pending.lock().values().any(|one| one.may_relieve(condition, met.is_soft, now))
    }

    /// Drops removed pods from `pending` once they can no longer relieve a threshold that is met.
    fn forget_removed(&self, met: &[Met], now: Instant) {
        self.pending.lock().retain(|_, one| {
            let waits =
                |met: &Met| one.may_relieve(met.threshold.signal.condition(), met.is_soft, now);
            one.removed_at.is_none() || met.iter().any(waits)
        });
    }

    /// Removes dead containers and unused images. Returns whether there were any.
    async fn collect_garbage(&self, disk_capacity: u64) -> bool {
        let had_containers = clean_up::remove_dead_containers(&self.context, None).await;
        let freed = self.context.images.remove_unused(u64::MAX).await.unwrap_or_else(|error| {
            tracing::warn!("cannot remove unused images: {}", error_chain(&error));
            0
        });
        if freed > disk_capacity / 100 {
            self.context.state.record_disk_suspect();
        }
        had_containers || freed > 0
    }

    /// Evicts the first pod in the order of Kubernetes. Returns false if there is none.
    async fn evict_first(&self, met: &Met) -> bool {
        let mut pods = self.active_pods();
        // A pod that does not terminate must not keep others from being evicted.
        pods.retain(|pod| {
            self.pending.lock().get(pod.uid()).is_none_or(|one| one.until > Instant::now())
        });
        let ranked = self.rank(met.threshold.signal, pods).await;
        let helps = |(pod, usage): &&(Arc<Pod>, Usage)| {
            let is_spared = is_disk_space(met.threshold.signal)
                && full_disk::rests_on_local_volumes(self, pod, usage.total);
            usage.total > 0 && !is_spared
        };
        let Some((pod, usage)) = ranked.iter().find(helps) else { return false };
        let mut eviction = Eviction::under_pressure(message(met, pod, usage));
        if met.is_soft {
            let longest = self.context.options.eviction_max_pod_grace_period;
            eviction.grace_period = pod.grace_period().min(longest).max(eviction.grace_period);
        }
        // Another pod may have been evicted while these were measured.
        if !self.must_wait(met) {
            let signal = met.threshold.signal;
            self.context.state.record_eviction(signal, usage.total, met.observed.capacity);
            if signal.condition() == Condition::Disk && full_disk::has_unmeasured_volumes(pod) {
                self.context.state.record_disk_suspect();
            }
            self.evict(pod, eviction, signal.name());
        }
        true
    }

    /// The pods that may have processes, and are not critical.
    fn active_pods(&self) -> Vec<Arc<Pod>> {
        self.pods(|stage| stage != Stage::Ended)
    }

    /// The pods that have terminated, and are not critical.
    fn ended_pods(&self) -> Vec<Arc<Pod>> {
        self.pods(|stage| stage == Stage::Ended)
    }

    fn pods(&self, is_wanted: fn(Stage) -> bool) -> Vec<Arc<Pod>> {
        let workers = self.context.workers.inboxes();
        let pods = workers
            .iter()
            .filter(|inbox| is_wanted(inbox.stage()))
            .filter_map(|inbox| inbox.allocated());
        pods.filter(|pod| !is_critical(pod)).collect()
    }

    /// Measures pods, and sorts them into the order in which they are evicted.
    async fn rank(&self, signal: Signal, pods: Vec<Arc<Pod>>) -> Vec<(Arc<Pod>, Usage)> {
        let measurements: Vec<_> =
            pods.into_iter().map(|pod| self.candidate(signal, pod)).collect();
        let mut candidates: Vec<_> =
            stream::iter(measurements).buffered(MEASUREMENTS_MAX).collect().await;
        pressure::rank_for_eviction(signal, &mut candidates);
        candidates.into_iter().map(|candidate| candidate.pod).collect()
    }

    async fn candidate(&self, signal: Signal, pod: Arc<Pod>) -> Candidate<(Arc<Pod>, Usage)> {
        let mut usage = usage::measure(&self.context, &pod, signal, Containers::All).await;
        if is_disk_space(signal) {
            usage.total += self.growth.for_pod(&self.context, pod.uid());
        }
        let request =
            resources::demand(&pod).requests.get(signal.resource()).map_or(0, Quantity::units);
        let priority = pod.pod_spec().priority.unwrap_or(0);
        Candidate {
            priority,
            request: request.unsigned_abs(),
            usage: Some(usage.total),
            pod: (pod, usage),
        }
    }

    /// Evicts a pod. If the pod has already terminated, only its files are removed.
    fn evict(&self, pod: &Arc<Pod>, eviction: Eviction, signal: &str) {
        let Some(inbox) = self.context.workers.inbox(pod.uid()) else { return };
        if inbox.stage() < Stage::Evicted {
            tracing::warn!(pod = pod.log_name(), "evicting pod: {}", eviction.message);
            self.context.node.warning(pod, None, eviction.reason, &eviction.message);
            metrics::count_eviction(signal);
        }
        let pending = Pending {
            pod: pod.clone(),
            until: Instant::now() + eviction.grace_period + POD_CLEANUP_TIMEOUT,
            is_graceful: eviction.grace_period > Duration::from_secs(1),
            removed_at: None,
        };
        self.pending.lock().insert(pod.uid().to_owned(), pending);
        self.evicted.notify_one();
        if inbox.stage() != Stage::Ended {
            inbox.evict(eviction);
        }
    }
}

fn is_disk_space(signal: Signal) -> bool {
    signal.condition() == Condition::Disk && signal.resource() != "inodes"
}

/// The message of Kubernetes for a pod that is evicted because of a threshold.
fn message(met: &Met, pod: &Pod, usage: &Usage) -> String {
    let resource = met.threshold.signal.resource();
    let mut message = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        bytes(met.threshold.amount(met.observed.capacity)),
        bytes(met.observed.available)
    );
    for (name, used) in usage.containers.iter().filter(|_| resource != "inodes") {
        let request = pod
            .container(name)
            .and_then(|one| quantity::value(&resources::requests(&one).get(resource)?.0));
        let (used, request) = (bytes(*used), Quantity::from_bytes(request.unwrap_or(0)));
        if used > request {
            message += &format!(
                "Container {name} was using {used}, request is {request}, has larger consumption \
                 of {resource}. "
            );
        }
    }
    message
}

fn bytes(number: u64) -> Quantity {
    Quantity::from_bytes(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_eviction_waits_until_the_last_one_has_had_its_effect() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (is_graceful, removed, condition, is_soft, second, expected) in [
            (false, None, Condition::Memory, false, 30, true),
            (false, None, Condition::Memory, false, 31, false),
            (true, None, Condition::Memory, true, 5, true),
            (true, None, Condition::Memory, false, 5, false),
            (false, Some(2), Condition::Memory, false, 5, false),
            (false, Some(2), Condition::Disk, false, 5, true),
            (false, Some(2), Condition::Disk, false, 32, false),
        ] {
            let last = Pending {
                pod: Arc::default(),
                until: at(31),
                is_graceful,
                removed_at: removed.map(at),
            };
            assert_eq!(
                last.may_relieve(condition, is_soft, at(second)),
                expected,
                "{condition:?} {second}"
            );
        }
    }
}
