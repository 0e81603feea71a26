//! From any start and in any order of events, plans reach the spec. On the way:
//!
//! - with OrderedReady a pod is created only if all before it are available;
//! - with OrderedReady only the highest surplus pod is deleted;
//! - an update deletes a pod only if the updated pods above it are available, and with OrderedReady
//!   only if all pods are;
//! - with OrderedReady a pod that is not available is replaced only if it has ended, or if its revision
//!   was never rolled out.
//!
//! No two pods can have the same ordinal, because they would have the same name.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Cluster, template};
use crate::{
    action::Plan,
    cluster_cache::{ClusterCache, Kind},
    pods,
    statefulset::{members, revision},
    testing::{Fake, key},
};

/// More steps than any of these changes takes.
const STEPS_MAX: usize = 20_000;

#[test]
fn every_change_is_completed_in_order() {
    for seed in 0..24 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let policy = if seed.is_multiple_of(3) { "Parallel" } else { "OrderedReady" };
    let mut cluster = Cluster::new(&json!({
        "podManagementPolicy": policy, "revisionHistoryLimit": 2,
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}],
    }));
    for change in 0..6 {
        let image = format!("web:{}", random.random_range(0..4));
        let replicas = random.random_range(0..6);
        let start = random.random_range(0..3);
        cluster.edit(&json!({
            "replicas": replicas, "ordinals": {"start": start}, "template": template(&image),
        }));
        // Sometimes the next change comes before this one is complete.
        let steps = if random.random_bool(0.3) { random.random_range(0..40) } else { STEPS_MAX };
        let is_complete = run_until_stable(&mut cluster, &mut random, steps, seed);
        assert!(is_complete || steps < STEPS_MAX, "seed {seed}: change {change} is not complete");
        if is_complete {
            let expected: Vec<String> =
                (start..start + replicas).map(|at| format!("web-{at}={image}")).collect();
            assert_eq!(cluster.pods(), expected.join(" "), "seed {seed}: change {change}");
            let set = cluster.fake.get(Kind::StatefulSet, &key("web")).expect("it exists");
            let status = &set["status"];
            assert_eq!(status["availableReplicas"], json!(replicas), "seed {seed}");
            assert_eq!(status["currentRevision"], status["updateRevision"], "seed {seed}");
            assert!(cluster.fake.list(Kind::ControllerRevision).len() <= 3, "seed {seed}");
        }
    }
}

/// Runs controller and kubelet in random order until nothing changes.
fn run_until_stable(cluster: &mut Cluster, random: &mut StdRng, steps: usize, seed: u64) -> bool {
    let mut idle = 0;
    for _ in 0..steps {
        let is_busy = match random.random_range(0..8) {
            0..=2 => controller(cluster, random, seed),
            3..=6 => one_pod(cluster, random),
            _ => fault(cluster, random, idle),
        };
        idle = if is_busy { 0 } else { idle + 1 };
        if idle > 100 {
            return true;
        }
    }
    false
}

/// Executes a plan, sometimes only its beginning, as if the leader changed.
fn controller(cluster: &mut Cluster, random: &mut StdRng, seed: u64) -> bool {
    let mut plan: Plan = cluster.plan();
    let is_busy = !plan.is_idle();
    if random.random_bool(0.3) && is_busy {
        plan.steps.truncate(random.random_range(0..=plan.steps.len()));
    }
    let mut before = Pods::from_cache(&cluster.fake.cache);
    cluster.fake.apply(plan, |fake| {
        let after = Pods::from_cache(&fake.cache);
        before.check(&after, fake, seed);
        before = after;
    });
    is_busy
}

/// Starts a new pod or removes a deleted one.
fn one_pod(cluster: &mut Cluster, random: &mut StdRng) -> bool {
    let pods = cluster.fake.list(Kind::Pod);
    let is_waiting = |pod: &&Value| {
        pod["status"].is_null()
            || pod["status"]["conditions"][0]["status"] == "False"
            || pod["metadata"]["deletionTimestamp"].is_string()
    };
    let waiting: Vec<&Value> = pods.iter().filter(is_waiting).collect();
    if waiting.is_empty() {
        return false;
    }
    let pod = waiting[random.random_range(0..waiting.len())];
    let name = pod["metadata"]["name"].as_str().expect("a name");
    if pod["metadata"]["deletionTimestamp"].is_string() {
        cluster.remove_pod(name);
    } else {
        cluster.set_pod(name, "Running", true);
    }
    true
}

/// A pod fails, becomes unready or is deleted. There are no more faults once the cluster is idle.
fn fault(cluster: &mut Cluster, random: &mut StdRng, idle: usize) -> bool {
    let pods = cluster.fake.list(Kind::Pod);
    if idle > 0 || pods.is_empty() {
        return false;
    }
    let pod = &pods[random.random_range(0..pods.len())];
    let name = pod["metadata"]["name"].as_str().expect("a name");
    if pod["metadata"]["deletionTimestamp"].is_null() {
        match random.random_range(0..3) {
            0 => cluster.remove_pod(name),
            1 => cluster.set_pod(name, "Failed", false),
            _ => cluster.set_pod(name, "Running", false),
        }
    }
    true
}

/// The pods at one time.
struct Pods {
    /// Revision and availability of the pods that stay, by ordinal.
    staying: BTreeMap<i64, (String, bool)>,
    ended: BTreeSet<i64>,
    all: BTreeSet<i64>,
}

impl Pods {
    fn from_cache(cache: &ClusterCache) -> Pods {
        let (mut staying, mut ended, mut all) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        for pod in cache.pods.iter() {
            let name = pod.metadata.name.as_deref().expect("a name");
            let ordinal = members::ordinal("web", name).expect("an ordinal");
            all.insert(ordinal);
            if pods::is_terminal(pod) {
                ended.insert(ordinal);
            }
            if pod.metadata.deletion_timestamp.is_none() {
                let is_available = pods::phase(pod) == "Running" && pods::is_ready(pod);
                staying.insert(ordinal, (revision::from_pod(pod).to_owned(), is_available));
            }
        }
        Pods { staying, ended, all }
    }

    fn is_available(&self, ordinal: i64) -> bool {
        self.staying.get(&ordinal).is_some_and(|(_, is_available)| *is_available)
    }

    /// Checks what one write changed.
    fn check(&self, after: &Pods, fake: &Fake, seed: u64) {
        let set = fake.get(Kind::StatefulSet, &key("web")).expect("it exists");
        let number = |value: &Value| value.as_i64().unwrap_or(0);
        let start = number(&set["spec"]["ordinals"]["start"]);
        let needed = start..start + number(&set["spec"]["replicas"]);
        let is_ordered = set["spec"]["podManagementPolicy"] == "OrderedReady";
        for created in after.all.difference(&self.all).filter(|_| is_ordered) {
            let mut before = needed.start..*created;
            assert!(
                before.all(|ordinal| self.is_available(ordinal)),
                "seed {seed}: web-{created} was created before the pods below it were available"
            );
        }
        for (deleted, (revision, is_available)) in &self.staying {
            if after.staying.contains_key(deleted) {
                continue;
            }
            if !needed.contains(deleted) {
                let mut surplus = self.all.iter().rev().filter(|one| !needed.contains(one));
                assert!(
                    !is_ordered || surplus.next() == Some(deleted),
                    "seed {seed}: web-{deleted} was deleted before higher surplus pods"
                );
            } else if *is_available {
                let update = set["status"]["updateRevision"].as_str().unwrap_or_default();
                assert_ne!(revision, update, "seed {seed}: web-{deleted} was up to date");
                let from = if is_ordered { needed.start } else { deleted + 1 };
                assert!(
                    (from..needed.end).all(|ordinal| self.is_available(ordinal)),
                    "seed {seed}: web-{deleted} was updated while others were not available"
                );
            } else if is_ordered && !self.ended.contains(deleted) {
                let revision = fake.get(Kind::ControllerRevision, &key(revision));
                let annotations = revision.map(|revision| &revision["metadata"]["annotations"]);
                assert!(
                    annotations.is_some_and(|all| all["kontiki.dev/rolled-out"].is_null()),
                    "seed {seed}: web-{deleted} could have become ready"
                );
            }
        }
    }
}
