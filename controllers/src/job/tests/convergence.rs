//! From any spec, and with the leader changing between any two writes, every pod is counted once.

use std::collections::BTreeSet;

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::text;
use crate::{
    action::Plan,
    cluster_cache::{CachedPod, Kind},
    job::{orphans, plan, pod::is_tracked},
    pods,
    testing::{Fake, context_at, key},
};

/// What must hold after every write.
#[derive(Default)]
struct Invariants {
    parallelism: usize,
    is_indexed: bool,
    seed: u64,
    /// Pods that ended or were deleted while they were to be counted.
    ended: BTreeSet<String>,
    /// Pods that were in `uncountedTerminatedPods`.
    succeeded: BTreeSet<String>,
    failed: BTreeSet<String>,
    /// The pods that existed when the Job had finished.
    at_end: Option<BTreeSet<String>>,
}

impl Invariants {
    fn check(&mut self, fake: &Fake) {
        let seed = self.seed;
        let pods: Vec<&CachedPod> = fake.cache.pods.iter().map(|pod| &**pod).collect();
        let active = pods.iter().filter(|pod| pods::is_active(pod)).count();
        assert!(active <= self.parallelism, "seed {seed}: {active} active pods");
        let ended = pods.iter().filter(|pod| is_tracked(pod) && !pods::is_active(pod));
        self.ended.extend(ended.filter_map(|pod| pod.metadata.uid.clone()));
        self.check_counters(fake);
        check_status(self.seed, &status(fake));
        let uids: BTreeSet<String> =
            pods.iter().filter_map(|pod| pod.metadata.uid.clone()).collect();
        if let Some(known) = &self.at_end {
            assert!(uids.is_subset(known), "seed {seed}: a finished Job started a pod");
        } else if is_finished(fake) {
            self.at_end = Some(uids);
        }
    }

    fn check_counters(&mut self, fake: &Fake) {
        let (seed, status) = (self.seed, status(fake));
        for (kind, seen) in [("succeeded", &mut self.succeeded), ("failed", &mut self.failed)] {
            let uids = status["uncountedTerminatedPods"][kind].as_array().into_iter().flatten();
            let uids: Vec<String> = uids.map(|uid| uid.as_str().unwrap().to_owned()).collect();
            seen.extend(uids.iter().cloned());
            if kind == "failed" || !self.is_indexed {
                let counted = count(&status, kind) + uids.len();
                assert_eq!(counted, seen.len(), "seed {seed}: {kind} is wrong: {status}");
            }
        }
        assert!(self.succeeded.is_disjoint(&self.failed), "seed {seed}: a pod was counted twice");
    }
}

/// What the API server of Kubernetes demands of a status.
fn check_status(seed: u64, status: &Value) {
    let has = |type_: &str| has_condition(status, type_);
    assert!(count(status, "ready") <= count(status, "active"), "seed {seed}: {status}");
    assert!(!has("Failed") || has("FailureTarget"), "seed {seed}: {status}");
    assert!(!has("Complete") || has("SuccessCriteriaMet"), "seed {seed}: {status}");
    assert!(!has("FailureTarget") || !has("SuccessCriteriaMet"), "seed {seed}: {status}");
    assert_eq!(has("Complete"), status["completionTime"].is_string(), "seed {seed}: {status}");
    if has("Failed") || has("Complete") {
        let left = count(status, "active") + count(status, "terminating");
        assert_eq!(left, 0, "seed {seed}: {status}");
        assert_eq!(status["uncountedTerminatedPods"], json!({}), "seed {seed}: {status}");
    }
}

fn has_condition(status: &Value, type_: &str) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == type_ && one["status"] == "True")
}

fn count(status: &Value, field: &str) -> usize {
    usize::try_from(status[field].as_u64().unwrap_or(0)).unwrap()
}

fn status(fake: &Fake) -> Value {
    fake.get(Kind::Job, &key("j")).expect("the Job")["status"].clone()
}

fn is_finished(fake: &Fake) -> bool {
    ["Complete", "Failed"].iter().any(|type_| has_condition(&status(fake), type_))
}

/// The first actions of a plan, as if its leader was lost after them.
fn cut(mut plan: Plan, random: &mut StdRng) -> Plan {
    let mut left = random.random_range(0..=plan.actions().count());
    for step in &mut plan.steps {
        step.actions.truncate(left);
        left -= step.actions.len();
    }
    plan
}

/// A kubelet, or a user, changes one pod.
fn change_pod(fake: &mut Fake, random: &mut StdRng) {
    let Some(mut pod) = fake.list(Kind::Pod).choose(random).cloned() else { return };
    let name = key(pod["metadata"]["name"].as_str().unwrap());
    let is_deleting = pod["metadata"]["deletionTimestamp"].is_string();
    let is_terminal = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let finalizers = pod["metadata"]["finalizers"].as_array().map_or(0, Vec::len);
    if is_deleting && (is_terminal || pod["spec"]["nodeName"].is_null()) {
        if finalizers == 0 {
            fake.remove(Kind::Pod, &name);
        }
        return;
    }
    if is_terminal {
        return;
    }
    if pod["spec"]["nodeName"].is_null() {
        pod["spec"]["nodeName"] = json!("n1");
        pod["status"] = json!({"phase": "Running"});
    } else if !is_deleting && random.random_bool(0.2) {
        pod["metadata"]["deletionTimestamp"] = json!(fake.now.to_string());
    } else {
        let phase = if random.random_bool(0.6) { "Succeeded" } else { "Failed" };
        pod["status"] = json!({"phase": phase, "containerStatuses": [{"name": "c",
            "state": {"terminated": {"exitCode": 1, "finishedAt": fake.now.to_string()}}}]});
    }
    fake.put(Kind::Pod, pod);
}

fn run(seed: u64) {
    let random = &mut StdRng::seed_from_u64(seed);
    let parallelism = random.random_range(1..5);
    let completions = random.random_range(0..6);
    let is_indexed = random.random_bool(0.4);
    let mut spec =
        format!(r#""parallelism": {parallelism}, "backoffLimit": {}"#, random.random_range(0..5));
    if is_indexed || random.random_bool(0.8) {
        spec += &format!(r#", "completions": {completions}"#);
    }
    if is_indexed {
        spec += r#", "completionMode": "Indexed""#;
        if random.random_bool(0.5) {
            spec += r#", "backoffLimitPerIndex": 1"#;
        }
    }
    let mut fake = Fake::new(&text(&spec, "", ""));
    let mut invariants = Invariants { parallelism, is_indexed, seed, ..Invariants::default() };
    let mut left = 30;
    for round in 0.. {
        assert!(round < 3000, "seed {seed}: {}", status(&fake));
        if is_finished(&fake) {
            left -= 1;
            if left == 0 {
                break;
            }
        }
        if random.random_bool(0.5) {
            change_pod(&mut fake, random);
            invariants.check(&fake);
        }
        if round < 300 && random.random_bool(0.05) {
            let mut job = fake.get(Kind::Job, &key("j")).unwrap().clone();
            job["spec"]["suspend"] = json!(random.random_bool(0.5));
            fake.put(Kind::Job, job);
        } else if round == 300 {
            let mut job = fake.get(Kind::Job, &key("j")).unwrap().clone();
            job["spec"]["suspend"] = json!(false);
            fake.put(Kind::Job, job);
        }
        let next = plan(&fake.cache, &key("j"), context_at(fake.moment()));
        if let Some(delay) = next.recheck_after.filter(|_| next.is_idle()) {
            fake.now += delay;
        }
        let next = if random.random_bool(0.3) { cut(next, random) } else { next };
        fake.apply(next, |fake| invariants.check(fake));
    }
    if is_indexed {
        assert!(count(&status(&fake), "succeeded") <= completions, "seed {seed}");
    } else {
        let counted: BTreeSet<String> = &invariants.succeeded | &invariants.failed;
        assert_eq!(counted, invariants.ended, "seed {seed}: {}", status(&fake));
    }
    for pod in fake.list(Kind::Pod) {
        let name = key(pod["metadata"]["name"].as_str().unwrap());
        let orphan = orphans::plan(&fake.cache, &name);
        assert!(orphan.is_idle(), "seed {seed}: a finished Job left a finalizer");
    }
}

#[test]
fn every_pod_is_counted_once_whenever_the_leader_changes() {
    (0..60).for_each(run);
}
