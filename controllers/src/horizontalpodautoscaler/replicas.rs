//! How many replicas bring a metric to its target.
//!
//! The metric's ratio to the target is applied to the number of pods that were measured. Pods
//! without a measurement are then assumed to use nothing on a scale-up and their full share on a
//! scale-down, which dampens the change. If that reverses the direction, the replica count stays
//! the same.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use kontiki_api::{Object, time::elapsed};

use super::apis::{Sample, Samples};
use crate::{cluster_cache::CachedPod, options::AutoscalerOptions, pods};

const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// How far the ratio of usage to target may be from 1 without a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerances {
    pub down: f64,
    pub up: f64,
}

impl Tolerances {
    fn contain(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// What the pods should use.
pub(super) enum Target {
    /// A percentage of the pods' requests. `requests` is in thousandths, by pod name.
    Utilization { percent: i32, requests: BTreeMap<String, i64> },
    /// An average value per pod, in thousandths.
    Average(i64),
}

/// What the pods use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Usage {
    /// The ratio to the target.
    ratio: f64,
    /// The percentage of what they request; 0 if the target is no percentage.
    pub percent: i32,
    /// The average in thousandths.
    pub average: i64,
}

impl Target {
    fn usage(&self, samples: &Samples) -> Result<Usage, String> {
        let total = |samples: &mut dyn Iterator<Item = &Sample>| {
            samples.map(|sample| i128::from(sample.value)).sum::<i128>()
        };
        match self {
            Target::Average(target) => {
                let average = total(&mut samples.values()) / count(samples.len());
                let average = i64::try_from(average).unwrap_or(i64::MAX);
                Ok(Usage { ratio: average as f64 / *target as f64, percent: 0, average })
            }
            Target::Utilization { percent: target, requests } => {
                let known = samples.iter().filter(|(pod, _)| requests.contains_key(*pod));
                let known: Vec<(&String, &Sample)> = known.collect();
                let requested: i128 = known.iter().map(|(pod, _)| i128::from(requests[*pod])).sum();
                if requested == 0 {
                    return Err("no metrics returned matched known pods".to_owned());
                }
                let used = total(&mut known.iter().map(|(_, sample)| *sample));
                let percent = i32::try_from(used * 100 / requested).unwrap_or(i32::MAX);
                let average = i64::try_from(used / count(known.len())).unwrap_or(i64::MAX);
                Ok(Usage { ratio: f64::from(percent) / f64::from(*target), percent, average })
            }
        }
    }

    /// What a pod without a measurement is assumed to use while the number of pods shrinks.
    fn full_share(&self, pod: &str) -> i64 {
        match self {
            Target::Average(target) => *target,
            Target::Utilization { percent, requests } => {
                requests.get(pod).unwrap_or(&0) * i64::from(*percent.max(&100)) / 100
            }
        }
    }
}

fn count(number: usize) -> i128 {
    i128::try_from(number.max(1)).unwrap_or(i128::MAX)
}

/// The selected pods by what is known of them.
struct Grouped<'a> {
    measured: usize,
    unready: BTreeSet<&'a str>,
    missing: BTreeSet<&'a str>,
}

/// Groups the pods, and removes the samples that do not count.
fn group<'a>(
    selected: &[&'a CachedPod],
    samples: &mut Samples,
    is_ready: impl Fn(&CachedPod, &Sample) -> bool,
) -> Grouped<'a> {
    let mut grouped = Grouped { measured: 0, unready: BTreeSet::new(), missing: BTreeSet::new() };
    for pod in selected {
        let name = pod.name();
        let phase = pods::phase(pod);
        if pod.is_deleting() || phase == "Failed" {
            samples.remove(name);
        } else if phase == "Pending" {
            samples.remove(name);
            grouped.unready.insert(name);
        } else if let Some(sample) = samples.get(name) {
            if is_ready(pod, sample) {
                grouped.measured += 1;
            } else {
                samples.remove(name);
                grouped.unready.insert(name);
            }
        } else {
            grouped.missing.insert(name);
        }
    }
    grouped
}

/// Whether a pod has finished starting. CPU usage during startup is not representative.
pub(super) fn has_started(
    pod: &CachedPod,
    sample: &Sample,
    options: &AutoscalerOptions,
    now: Timestamp,
) -> bool {
    let ready = pods::condition(pod, "Ready");
    let (Some(ready), Some(started)) = (ready, &pod.status.start_time) else { return false };
    let changed = ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    let is_unready = ready.status == "False";
    if elapsed(started.0, now) < options.cpu_initialization_period {
        // The whole sample window must lie after the pod became ready.
        let window = SignedDuration::try_from(sample.window).unwrap_or(SignedDuration::MAX);
        return !is_unready && sample.time.duration_since(changed) >= window;
    }
    // A pod that was ready before counts, even if it no longer is.
    !(is_unready && elapsed(started.0, changed) < options.initial_readiness_delay)
}

/// The number of replicas for a metric that is measured for each pod.
pub(super) fn from_pods(
    selected: &[&CachedPod],
    mut samples: Samples,
    target: Result<Target, String>,
    current: i32,
    tolerances: Tolerances,
    is_ready: impl Fn(&CachedPod, &Sample) -> bool,
) -> Result<(i32, Usage), String> {
    if selected.is_empty() {
        return Err(NO_PODS.to_owned());
    }
    let grouped = group(selected, &mut samples, is_ready);
    if samples.is_empty() {
        let error = "did not receive metrics for targeted pods (pods might be unready)";
        return Err(error.to_owned());
    }
    let target = target?;
    let usage = target.usage(&samples)?;
    let grows_with_unready = !grouped.unready.is_empty() && usage.ratio > 1.0;
    if !grows_with_unready && grouped.missing.is_empty() {
        let unchanged = tolerances.contain(usage.ratio);
        let replicas = if unchanged { current } else { scaled(usage.ratio, grouped.measured) };
        return Ok((replicas, usage));
    }
    let assumed = |value| Sample { time: Timestamp::UNIX_EPOCH, window: Duration::ZERO, value };
    for pod in grouped.missing.iter().filter(|_| usage.ratio != 1.0) {
        let value = if usage.ratio < 1.0 { target.full_share(pod) } else { 0 };
        samples.insert((*pod).to_owned(), assumed(value));
    }
    for pod in grouped.unready.iter().filter(|_| grows_with_unready) {
        samples.insert((*pod).to_owned(), assumed(0));
    }
    let ratio = target.usage(&samples)?.ratio;
    let replicas = scaled(ratio, samples.len());
    let turns_round = (usage.ratio < 1.0 && ratio > 1.0)
        || (usage.ratio > 1.0 && ratio < 1.0)
        || (ratio < 1.0 && replicas > current)
        || (ratio > 1.0 && replicas < current);
    let unchanged = tolerances.contain(ratio) || turns_round;
    Ok((if unchanged { current } else { replicas }, usage))
}

/// The number of replicas for one value that all pods share.
pub(super) fn from_total(
    selected: &[&CachedPod],
    value: i64,
    target: i64,
    current: i32,
    tolerances: Tolerances,
) -> Result<i32, String> {
    let ratio = value as f64 / target as f64;
    if current == 0 {
        return Ok(scaled(ratio, 1));
    }
    if tolerances.contain(ratio) {
        return Ok(current);
    }
    if selected.is_empty() {
        return Err(format!("unable to calculate ready pods: {NO_PODS}"));
    }
    let is_ready = |pod: &&&CachedPod| pods::phase(pod) == "Running" && pods::is_ready(pod);
    Ok(scaled(ratio, selected.iter().filter(is_ready).count()))
}

/// Returns the number of replicas for an `averageValue` target, and the current average per pod.
pub(super) fn from_share(
    value: i64,
    target: i64,
    current: i32,
    tolerances: Tolerances,
) -> (i32, i64) {
    let (value, target) = (value as f64, target as f64);
    let pods = f64::from(current.max(1));
    let unchanged = tolerances.contain(value / (target * f64::from(current)));
    let replicas = if unchanged { current } else { (value / target).ceil() as i32 };
    (replicas, (value / pods).ceil() as i64)
}

fn scaled(ratio: f64, pods: usize) -> i32 {
    (ratio * pods as f64).ceil() as i32
}
