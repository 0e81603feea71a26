//! From any start every node that fits gets exactly one available pod of the current template, also
//! if plans are executed only in part.
//!
//! Invariants: a node has never two pods that are not being deleted, except during a surge; an update
//! leaves no more nodes without an available pod than allowed; pods on nodes that no longer fit go.

use std::time::Duration;

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::{
    action::Plan,
    cluster_cache::{Key, Kind},
    daemonset::plan,
    testing::{Fake, age, context_at, key, render},
};

/// An upper bound on the number of steps in any scenario.
const STEPS_MAX: usize = 20_000;
/// The cluster counts as stable after this many idle steps, which outlast the longest back-off.
const IDLE_STEPS: usize = 200;

struct Run {
    seed: u64,
    random: StdRng,
    fake: Fake,
    surge: usize,
    unavailable: usize,
}

#[test]
fn every_node_gets_one_pod_and_updates_stay_within_their_budget() {
    for seed in 0..8 {
        let mut run = Run::new(seed);
        for _ in 0..300 {
            run.disturb();
            run.step();
        }
        run.settle(false);
        for image in ["B", "C", "A"] {
            run.set_image(image);
            run.settle(true);
            run.check_end(image);
        }
    }
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = StdRng::seed_from_u64(seed);
        let surge = if random.random_bool(0.5) { random.random_range(1..3) } else { 0 };
        let unavailable = if surge == 0 { random.random_range(1..3) } else { 0 };
        let set = json!({"spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {
                "maxSurge": surge, "maxUnavailable": unavailable,
            }},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "A"}]},
            },
        }});
        let fake = Fake::new(&format!("namespace default\nDaemonSet web {set}"));
        Run { seed, random, fake, surge, unavailable }
    }

    /// A node comes, goes or gets a taint, or a pod fails.
    fn disturb(&mut self) {
        let name = format!("n{}", self.random.random_range(0..6));
        let node = Key::new("", name.as_str());
        let taints = [
            json!([]),
            json!([{"key": "a", "effect": "NoSchedule"}]),
            json!([{"key": "a", "effect": "NoExecute"}]),
        ];
        match self.random.random_range(0..12) {
            0 => self.fake.remove(Kind::Node, &node),
            1 | 2 => {
                let taints = taints.choose(&mut self.random).unwrap();
                let object =
                    json!({"metadata": {"name": name, "uid": name}, "spec": {"taints": taints}});
                self.fake.put(Kind::Node, object);
            }
            3 => {
                let running = self.pods(|pod| pod["status"]["phase"] == "Running");
                if let Some(pod) = running.choose(&mut self.random) {
                    let mut pod = pod.clone();
                    pod["status"] = json!({"phase": "Failed"});
                    self.fake.put(Kind::Pod, pod);
                }
            }
            _ => {}
        }
    }

    /// The controller, a kubelet or the pod garbage collector does something. Returns whether it did.
    fn step(&mut self) -> bool {
        self.fake.now += Duration::from_secs(10);
        match self.random.random_range(0..3) {
            0 => self.controller(),
            1 => self.start_pod(),
            _ => self.remove_pod(),
        }
    }

    fn controller(&mut self) -> bool {
        let mut plan = plan(&self.fake.cache, &key("web"), context_at(self.fake.moment()));
        let busy = !plan.is_idle();
        if self.random.random_bool(0.3) {
            // The leader changed while the plan was executed.
            cut(&mut plan, &mut self.random);
        }
        let (seed, surge) = (self.seed, self.surge);
        self.fake.apply(plan, |fake| {
            for node in nodes(fake) {
                let count = staying(fake, &node["metadata"]["name"]).len();
                let max = 1 + usize::from(surge > 0);
                assert!(count <= max, "seed {seed}: {count} pods on {}", node["metadata"]["name"]);
            }
        });
        busy
    }

    fn start_pod(&mut self) -> bool {
        let waiting = self.pods(|pod| pod["status"].is_null());
        let Some(pod) = waiting.choose(&mut self.random) else { return false };
        let mut pod = pod.clone();
        let node = target(&pod);
        if !nodes(&self.fake).iter().any(|one| one["metadata"]["name"] == node) {
            return false;
        }
        pod["spec"]["nodeName"] = node;
        pod["status"] = json!({"phase": "Running", "conditions":
            [{"type": "Ready", "status": "True", "lastTransitionTime": age(60)}]});
        self.fake.put(Kind::Pod, pod);
        true
    }

    fn remove_pod(&mut self) -> bool {
        let nodes = nodes(&self.fake);
        let is_lost = |pod: &Value| {
            let node = &pod["spec"]["nodeName"];
            node.is_string() && !nodes.iter().any(|one| one["metadata"]["name"] == *node)
        };
        let all = self.fake.list(Kind::Pod);
        let gone: Vec<&Value> = all
            .iter()
            .filter(|pod| !pod["metadata"]["deletionTimestamp"].is_null() || is_lost(pod))
            .collect();
        let Some(pod) = gone.choose(&mut self.random) else { return false };
        self.fake.remove(Kind::Pod, &key(pod["metadata"]["name"].as_str().unwrap()));
        true
    }

    /// Runs until nothing changes. During an update enough nodes keep an available pod.
    fn settle(&mut self, updating: bool) {
        let mut idle = 0;
        for _ in 0..STEPS_MAX {
            idle = if self.step() { 0 } else { idle + 1 };
            if updating {
                let nodes: Vec<Value> = nodes(&self.fake).into_iter().filter(fits).collect();
                let available = |node: &&Value| {
                    let pods = staying(&self.fake, &node["metadata"]["name"]);
                    pods.iter().any(|pod| pod["status"]["phase"] == "Running")
                };
                let without = nodes.len() - nodes.iter().filter(available).count();
                let (seed, max) = (self.seed, self.unavailable);
                assert!(without <= max, "seed {seed}: {without} nodes have no available pod");
            }
            if idle > IDLE_STEPS {
                return;
            }
        }
        panic!("seed {}: not complete after {STEPS_MAX} steps", self.seed);
    }

    fn set_image(&mut self, image: &str) {
        let mut set = self.fake.get(Kind::DaemonSet, &key("web")).unwrap().clone();
        set["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
        let generation = set["metadata"]["generation"].as_i64().unwrap();
        set["metadata"]["generation"] = json!(generation + 1);
        self.fake.put(Kind::DaemonSet, set);
    }

    fn check_end(&self, image: &str) {
        let rest = plan(&self.fake.cache, &key("web"), context_at(self.fake.moment()));
        let place = format!("seed {} image {image}: {}", self.seed, render(&rest));
        let mut desired = 0u64;
        for node in nodes(&self.fake) {
            let pods = staying(&self.fake, &node["metadata"]["name"]);
            assert_eq!(pods.len(), usize::from(fits(&node)), "{place}: {node}");
            desired += u64::from(fits(&node));
            for pod in pods {
                assert_eq!(pod["spec"]["containers"][0]["image"], image, "{place}");
            }
        }
        let set = self.fake.get(Kind::DaemonSet, &key("web")).unwrap();
        let status = &set["status"];
        assert_eq!(status["observedGeneration"], set["metadata"]["generation"], "{place}");
        for field in ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"] {
            assert_eq!(status[field].as_u64().unwrap_or(0), desired, "{place}: {field}");
        }
    }

    /// Pods that are not being deleted.
    fn pods(&self, is_chosen: impl Fn(&Value) -> bool) -> Vec<Value> {
        let mut pods = self.fake.list(Kind::Pod);
        pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null() && is_chosen(pod));
        pods
    }
}

/// Drops the last actions of a plan.
fn cut(plan: &mut Plan, random: &mut StdRng) {
    let mut left = random.random_range(0..=plan.actions().count());
    for step in &mut plan.steps {
        step.actions.truncate(left);
        left -= step.actions.len();
    }
}

fn nodes(fake: &Fake) -> Vec<Value> {
    fake.list(Kind::Node)
}

fn fits(node: &Value) -> bool {
    node["spec"]["taints"].as_array().is_none_or(Vec::is_empty)
}

/// The pods of a node that have not ended and are not being deleted.
fn staying(fake: &Fake, node: &Value) -> Vec<Value> {
    let mut pods = fake.list(Kind::Pod);
    pods.retain(|pod| {
        pod["metadata"]["deletionTimestamp"].is_null()
            && pod["status"]["phase"] != "Failed"
            && target(pod) == *node
    });
    pods
}

/// The node that a pod is bound to or will be.
fn target(pod: &Value) -> Value {
    let affinity = &pod["spec"]["affinity"]["nodeAffinity"];
    let terms = &affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let by_name = &terms[0]["matchFields"][0]["values"][0];
    if pod["spec"]["nodeName"].is_string() {
        pod["spec"]["nodeName"].clone()
    } else {
        by_name.clone()
    }
}
