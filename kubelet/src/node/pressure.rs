//! Node-pressure eviction: signals, thresholds, conditions, which new pods are rejected and which
//! pods are evicted first. Pure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::time::elapsed;
use kontiki_kubelet_core::{
    disk_usage::Availability,
    spec::{PodExt, is_critical},
};

use crate::{
    options::Options,
    resources::{qos_class, quantity},
};

const MEMORY_TAINT: &str = "node.kubernetes.io/memory-pressure";
/// The default transition period of a disk that no pod has filled. The long period is there to keep
/// such a pod from coming back at once.
const SHORT_DISK_TRANSITION: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    MemoryAvailable,
    /// `allocatableMemory.available`: the cgroup of all pods. It has the thresholds of
    /// `memory.available`.
    AllocatableMemoryAvailable,
    /// `nodefs.available`: the disk with the pods' volumes and logs.
    NodeFsAvailable,
    NodeFsInodesFree,
    /// `imagefs.available`: the disk with images and writable layers.
    ImageFsAvailable,
    ImageFsInodesFree,
    PidAvailable,
}

impl Signal {
    /// The signals that thresholds can name.
    pub const ALL: [Signal; 6] = [
        Signal::MemoryAvailable,
        Signal::NodeFsAvailable,
        Signal::NodeFsInodesFree,
        Signal::ImageFsAvailable,
        Signal::ImageFsInodesFree,
        Signal::PidAvailable,
    ];

    /// Its name in `evictionHard`.
    pub fn name(self) -> &'static str {
        match self {
            Signal::MemoryAvailable => "memory.available",
            Signal::AllocatableMemoryAvailable => "allocatableMemory.available",
            Signal::NodeFsAvailable => "nodefs.available",
            Signal::NodeFsInodesFree => "nodefs.inodesFree",
            Signal::ImageFsAvailable => "imagefs.available",
            Signal::ImageFsInodesFree => "imagefs.inodesFree",
            Signal::PidAvailable => "pid.available",
        }
    }

    /// The resource that the signal measures.
    pub fn resource(self) -> &'static str {
        match self {
            Signal::MemoryAvailable | Signal::AllocatableMemoryAvailable => "memory",
            Signal::NodeFsAvailable | Signal::ImageFsAvailable => "ephemeral-storage",
            Signal::NodeFsInodesFree | Signal::ImageFsInodesFree => "inodes",
            Signal::PidAvailable => "pids",
        }
    }

    /// The node condition that the signal causes.
    pub fn condition(self) -> Condition {
        match self {
            Signal::MemoryAvailable | Signal::AllocatableMemoryAvailable => Condition::Memory,
            Signal::PidAvailable => Condition::Pid,
            _ => Condition::Disk,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Disk,
    Memory,
    Pid,
}

impl Condition {
    /// Its type in the node's status.
    pub fn name(self) -> &'static str {
        match self {
            Condition::Disk => "DiskPressure",
            Condition::Memory => "MemoryPressure",
            Condition::Pid => "PIDPressure",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ThresholdValue {
    /// An absolute amount.
    Amount(u64),
    /// A percentage of the capacity.
    Percent(f64),
}

/// An eviction threshold: it is met when less than its value is available.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Threshold {
    pub signal: Signal,
    /// The least that must be available.
    pub value: ThresholdValue,
}

impl Threshold {
    /// Reads `memory.available<100Mi` or `nodefs.available<10%`.
    pub fn parse(text: &str) -> Result<Threshold, String> {
        let invalid = || format!("{text:?} is not a threshold such as memory.available<100Mi");
        let (name, least) = text.trim().split_once('<').ok_or_else(invalid)?;
        let signal = Signal::ALL.into_iter().find(|signal| signal.name() == name.trim());
        let signal = signal.ok_or_else(|| format!("unknown eviction signal {name:?}"))?;
        let least = least.trim();
        let least = if let Some(percent) = least.strip_suffix('%') {
            let percent: f64 = percent.parse().map_err(|_| invalid())?;
            (0.0..=100.0).contains(&percent).then_some(ThresholdValue::Percent(percent))
        } else {
            quantity::value(least)
                .and_then(|amount| u64::try_from(amount).ok())
                .map(ThresholdValue::Amount)
        };
        Ok(Threshold { signal, value: least.ok_or_else(invalid)? })
    }

    /// The default hard thresholds of Kubernetes.
    pub fn defaults() -> Vec<Threshold> {
        let percent =
            |signal, percent| Threshold { signal, value: ThresholdValue::Percent(percent) };
        vec![
            Threshold { signal: Signal::MemoryAvailable, value: ThresholdValue::Amount(100 << 20) },
            percent(Signal::NodeFsAvailable, 10.0),
            percent(Signal::NodeFsInodesFree, 5.0),
            percent(Signal::ImageFsAvailable, 15.0),
            percent(Signal::ImageFsInodesFree, 5.0),
        ]
    }

    /// The threshold in absolute terms, for a capacity.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a percentage of a disk need not be exact to the byte"
    )]
    pub fn amount(&self, capacity: u64) -> u64 {
        match self.value {
            ThresholdValue::Amount(amount) => amount,
            ThresholdValue::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
        }
    }
}

pub type Observations = BTreeMap<Signal, Availability>;

/// The node's pressure conditions. They stay for a transition period, so that they do not flap.
#[derive(Clone, Debug, Default)]
pub struct Pressure {
    seen_at: BTreeMap<Condition, Timestamp>,
    has_pod_filled_disk: bool,
    /// When the last disk pressure ended. It is forgotten after the long period without another.
    disk_relieved_at: Option<Timestamp>,
}

impl Pressure {
    /// Updates the conditions from the thresholds that are met now. Returns whether a condition
    /// changed.
    pub fn update(
        &mut self,
        met: &[Threshold],
        now: Timestamp,
        transition_period: Option<Duration>,
    ) -> bool {
        let before = self.conditions();
        // A period that the user has chosen is kept.
        let is_short = transition_period.is_none() && !self.has_pod_filled_disk;
        let transition_period = transition_period.unwrap_or(Options::PRESSURE_TRANSITION_PERIOD);
        if !before.contains(&Condition::Disk) {
            self.disk_relieved_at.take_if(|ended| elapsed(*ended, now) >= transition_period);
        }
        self.seen_at.retain(|condition, seen| {
            // The clock may have been set back.
            *seen = now.min(*seen);
            let period = match condition {
                Condition::Disk if is_short => SHORT_DISK_TRANSITION,
                _ => transition_period,
            };
            elapsed(*seen, now) < period
        });
        self.seen_at.extend(met.iter().map(|threshold| (threshold.signal.condition(), now)));
        if !self.seen_at.contains_key(&Condition::Disk) {
            self.has_pod_filled_disk = false;
            if before.contains(&Condition::Disk) {
                self.disk_relieved_at = Some(now);
            }
        }
        before != self.conditions()
    }

    /// Records the usage of an evicted pod. It counts as a cause from one percent of the disk.
    pub fn record_eviction(&mut self, signal: Signal, usage: u64, capacity: u64) {
        self.has_pod_filled_disk |=
            signal.condition() == Condition::Disk && usage >= capacity / 100;
    }

    /// Records that a pod may have filled the disk by its image or an unmeasured volume. That
    /// counts as a cause only if the pressure has returned, because most such pods are innocent.
    pub fn record_suspect(&mut self) {
        self.has_pod_filled_disk |= self.disk_relieved_at.is_some();
    }

    pub fn conditions(&self) -> BTreeSet<Condition> {
        self.seen_at.keys().copied().collect()
    }

    /// Why a new pod is rejected under the current conditions, if it is.
    pub fn rejection_message(&self, pod: &Pod) -> Option<String> {
        let conditions = self.conditions();
        if conditions.is_empty() || is_critical(pod) {
            return None;
        }
        let only_memory = conditions.iter().all(|condition| *condition == Condition::Memory);
        if only_memory && (qos_class(pod) != "BestEffort" || tolerates_memory_pressure(pod)) {
            return None;
        }
        let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
        Some(format!("The node had condition: [{}]. ", names.join(" ")))
    }
}

fn tolerates_memory_pressure(pod: &Pod) -> bool {
    pod.pod_spec().tolerations.iter().flatten().any(|toleration| {
        let effect = toleration.effect.as_deref().unwrap_or_default();
        let key = toleration.key.as_deref().unwrap_or_default();
        let exists = toleration.operator.as_deref() == Some("Exists");
        let value = toleration.value.as_deref().unwrap_or_default();
        matches!(effect, "" | "NoSchedule")
            && (key == MEMORY_TAINT || (key.is_empty() && exists))
            && (exists || value.is_empty())
    })
}

/// A pod that may be evicted.
#[derive(Clone, Debug)]
pub struct Candidate<P> {
    pub pod: P,
    pub priority: i32,
    pub request: u64,
    /// Its usage of the resource, if known.
    pub usage: Option<u64>,
}

/// Sorts pods into the order in which they are evicted: pods that exceed their requests first, then
/// by priority, then by how much they exceed their requests. Process ids have no requests.
pub fn rank_for_eviction<P>(signal: Signal, candidates: &mut [Candidate<P>]) {
    candidates.sort_by_key(|candidate| {
        let usage = i128::from(candidate.usage.unwrap_or(0));
        let excess = usage - i128::from(candidate.request);
        let is_within_request = signal != Signal::PidAvailable && excess <= 0;
        (candidate.usage.is_some(), is_within_request, candidate.priority, Reverse(excess))
    });
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{PodSpec, Toleration};
    use kontiki_kubelet_core::spec::SYSTEM_CRITICAL;

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn thresholds_are_parsed() {
        for (text, least) in [
            ("memory.available<100Mi", Some(ThresholdValue::Amount(100 << 20))),
            ("nodefs.available<10%", Some(ThresholdValue::Percent(10.0))),
            ("pid.available<1k", Some(ThresholdValue::Amount(1000))),
            ("nodefs.available<110%", None),
            ("nodefs.available", None),
            ("memory.free<1", None),
            ("memory.available<-1", None),
        ] {
            assert_eq!(
                Threshold::parse(text).ok().map(|threshold| threshold.value),
                least,
                "{text}"
            );
        }
    }

    #[test]
    fn default_thresholds_are_met_below_their_values() {
        for (signal, available, capacity, short) in [
            (Signal::ImageFsAvailable, 151, 1000, false),
            (Signal::ImageFsAvailable, 149, 1000, true),
            (Signal::NodeFsAvailable, 149, 1000, false),
            (Signal::NodeFsInodesFree, 49, 1000, true),
            // Some file systems count no inodes.
            (Signal::NodeFsInodesFree, 0, 0, false),
            (Signal::MemoryAvailable, 100 << 20, 1 << 30, false),
            (Signal::MemoryAvailable, (100 << 20) - 1, 1 << 30, true),
            (Signal::PidAvailable, 0, 1000, false),
        ] {
            let is_met = |threshold: &Threshold| {
                threshold.signal == signal && available < threshold.amount(capacity)
            };
            assert_eq!(
                Threshold::defaults().iter().any(is_met),
                short,
                "{signal:?} {available} of {capacity}"
            );
        }
    }

    #[test]
    fn pressure_condition_stays_for_the_transition_period() {
        let period = None;
        let chosen = Some(Options::PRESSURE_TRANSITION_PERIOD);
        let mut pressure = Pressure::default();
        let disk = [Threshold::defaults()[1]];
        assert!(pressure.update(&disk, at(0), period), "the condition begins");
        pressure.record_eviction(disk[0].signal, 10, 1000);
        assert!(!pressure.update(&disk, at(10), period), "the condition continues");
        assert!(!pressure.update(&[], at(309), period), "the transition period is not over");
        assert_eq!(pressure.conditions(), BTreeSet::from([Condition::Disk]));
        assert!(pressure.update(&[], at(310), period), "the transition period is over");
        assert!(pressure.conditions().is_empty());

        pressure.update(&disk, at(400), period);
        pressure.record_eviction(disk[0].signal, 9, 1000);
        assert!(!pressure.update(&[], at(429), period));
        assert!(!pressure.update(&[], at(430), chosen), "the user has chosen a period");
        assert!(pressure.update(&[], at(430), period), "no pod has filled the disk");

        for (start, seconds) in [(1000, 30), (1100, 300), (2000, 30)] {
            pressure.update(&disk, at(start), period);
            pressure.record_suspect();
            assert!(!pressure.update(&[], at(start + seconds - 1), period), "{start}");
            assert!(pressure.update(&[], at(start + seconds), period), "{start}");
        }

        pressure.update(&disk, at(86_400), period);
        assert!(!pressure.update(&[], at(0), period));
        assert!(pressure.update(&[], at(30), period), "the clock was set back");
    }

    #[test]
    fn pods_are_rejected_under_pressure_unless_critical_or_tolerating() {
        let pod = |priority, tolerates: Option<&str>| {
            let toleration = tolerates.map(|key| Toleration {
                key: Some(key.to_owned()),
                operator: Some("Exists".to_owned()),
                ..Toleration::default()
            });
            let spec = PodSpec {
                priority,
                tolerations: toleration.map(|toleration| vec![toleration]),
                ..PodSpec::default()
            };
            Pod { spec: Some(spec), ..Pod::default() }
        };
        let under = |signal: usize| {
            let mut pressure = Pressure::default();
            pressure.update(&[Threshold::defaults()[signal]], at(0), None);
            pressure
        };
        let (memory, disk) = (under(0), under(1));
        assert_eq!(Pressure::default().rejection_message(&pod(None, None)), None);
        let message = "The node had condition: [DiskPressure]. ";
        assert_eq!(
            disk.rejection_message(&pod(None, Some(MEMORY_TAINT))).as_deref(),
            Some(message)
        );
        assert_eq!(disk.rejection_message(&pod(Some(SYSTEM_CRITICAL), None)), None);
        assert!(memory.rejection_message(&pod(None, None)).is_some());
        assert_eq!(memory.rejection_message(&pod(None, Some(MEMORY_TAINT))), None);
    }

    #[test]
    fn eviction_order_is_excess_then_priority_then_size() {
        let candidate = |pod, priority, request, usage| Candidate { pod, priority, request, usage };
        let mut candidates = [
            candidate("modest", 0, 100, Some(90)),
            candidate("important", 10, 0, Some(500)),
            candidate("small", 0, 0, Some(10)),
            candidate("large", 0, 50, Some(100)),
            candidate("unknown", 99, 0, None),
        ];
        rank_for_eviction(Signal::MemoryAvailable, &mut candidates);
        let order: Vec<&str> = candidates.iter().map(|candidate| candidate.pod).collect();
        assert_eq!(order, ["unknown", "large", "small", "important", "modest"]);
        rank_for_eviction(Signal::PidAvailable, &mut candidates);
        let order: Vec<&str> = candidates.iter().map(|candidate| candidate.pod).collect();
        assert_eq!(order, ["unknown", "large", "small", "modest", "important"]);
    }
}
