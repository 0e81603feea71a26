//! The workload: pairs of ReplicaSets, with one of each pair behind a Service and a NetworkPolicy.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use kontiki_api::{
    Object,
    k8s_openapi::api::{
        apps::v1::ReplicaSet,
        core::v1::{Namespace, Pod, Service, ServiceAccount},
        networking::v1::NetworkPolicy,
    },
};
use kontiki_client::Client;
use kontiki_json::{Value, json};
use kontiki_testkit::Wait;

use super::{STEP_MAX, writes::create};
use crate::{objects, report::Report};

/// The label of the pods that are replaced.
pub(super) const SERVED: &str = "served";
const PODS_PER_PAIR: usize = 75;
const PAIRS_PER_POLICY: usize = 10;
/// This gives 3,000 pods per namespace, as in the scalability tests of Kubernetes.
const PAIRS_PER_NAMESPACE: usize = 40;
/// The maximum number of ReplicaSets whose pods start at the same time.
const STARTING_MAX: usize = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Workload<'a> {
    client: &'a Client,
    pods: usize,
    pairs: usize,
}

impl Workload<'_> {
    pub(super) fn new(client: &Client, pods: usize) -> Workload<'_> {
        Workload { client, pods, pairs: pods.div_ceil(PODS_PER_PAIR) }
    }

    /// Creates the workload. Services and policies come last, so that the nodes are not told of
    /// each pod as it starts.
    pub(super) async fn create(&self, addresses: usize, report: &mut Report) -> Result<()> {
        for pair in (0..self.pairs).step_by(PAIRS_PER_NAMESPACE) {
            create_namespace(self.client, &namespace(pair)).await?;
        }
        let started = Instant::now();
        let sets = stream::iter(0..2 * self.pairs).map(|number| self.start_pods(number));
        sets.buffer_unordered(STARTING_MAX).try_collect::<()>().await?;
        report.add_count("pods", self.pods);
        report.add("pods_started", started.elapsed().as_secs_f64(), "s");
        for pair in 0..self.pairs {
            create(self.client, &Service::read(&service(pair, pair < addresses))?).await?;
            if pair % PAIRS_PER_POLICY == 0 {
                create(self.client, &NetworkPolicy::read(&policy(pair))?).await?;
            }
        }
        report.add_count("services", self.pairs);
        report.add_count("addresses", addresses.min(self.pairs));
        report.add_count("policies", self.pairs.div_ceil(PAIRS_PER_POLICY));
        Ok(())
    }

    async fn start_pods(&self, number: usize) -> Result<()> {
        let pair = number % self.pairs;
        let is_served = number < self.pairs;
        let namespace = namespace(pair);
        let name = app(number);
        let before = |number| self.pods * number / (2 * self.pairs);
        let replicas = i32::try_from(before(number + 1) - before(number))?;
        let mut pod =
            objects::pod(&namespace, &format!("{name}-0"), "default-scheduler", "1m", "8Mi");
        pod["spec"]["automountServiceAccountToken"] = true.into();
        let mut metadata = json!({"labels": pod["metadata"]["labels"], "annotations": pod["metadata"]["annotations"]});
        if is_served {
            metadata["labels"][SERVED] = "true".into();
            metadata["labels"]["group"] = group(pair).into();
        }
        let template = json!({"metadata": metadata, "spec": pod["spec"]});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
        create(self.client, &ReplicaSet::read(&object(pair, &name, &spec))?).await?;
        until(self.client, &namespace, &name, |set: ReplicaSet| {
            set.status.and_then(|status| status.ready_replicas) == Some(replicas)
        })
        .await
    }

    /// Starts a pod on the real node, selected by a NetworkPolicy, and waits until it runs.
    pub(super) async fn run_real_pod(&self, node: &str) -> Result<()> {
        let spec = json!({"nodeName": node, "containers": [{"name": "pause", "image": "localhost/kontiki/pause:1"}]});
        let mut pod = object(0, "real", &spec);
        pod["metadata"]["labels"] = json!({"group": group(0)});
        create(self.client, &Pod::read(&pod)?).await?;
        until(self.client, &namespace(0), "real", |pod: Pod| {
            pod.status.and_then(|status| status.phase).as_deref() == Some("Running")
        })
        .await
    }
}

pub(super) async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    create(client, &Namespace::read(&objects::namespace(name))?).await?;
    until(client, name, "default", |_: ServiceAccount| true).await
}

pub(super) async fn until<T: Object>(
    client: &Client,
    namespace: &str,
    name: &str,
    holds: impl Fn(T) -> bool,
) -> Result<()> {
    let wait = Wait::new("an object is ready", STEP_MAX).every(POLL_INTERVAL);
    while !client.get(namespace, name).await.is_ok_and(&holds) {
        wait.again(format!("{} {namespace}/{name} is not", T::KIND)).await?;
    }
    Ok(())
}

/// Returns the namespace of a pair. Names have a fixed length, so that byte counts are comparable
/// across cluster sizes.
fn namespace(pair: usize) -> String {
    format!("team-{:03}", pair / PAIRS_PER_NAMESPACE)
}

fn app(number: usize) -> String {
    format!("app-{number:05}")
}

fn group(pair: usize) -> String {
    (pair % PAIRS_PER_NAMESPACE / PAIRS_PER_POLICY).to_string()
}

fn object(pair: usize, name: &str, spec: &Value) -> Value {
    json!({"metadata": {"namespace": namespace(pair), "name": name}, "spec": spec})
}

fn service(pair: usize, has_address: bool) -> Value {
    let mut spec =
        json!({"selector": {"app": app(pair)}, "ports": [{"port": 80, "targetPort": 8080}]});
    if has_address {
        spec["type"] = "LoadBalancer".into();
    }
    object(pair, &app(pair), &spec)
}

/// Returns a NetworkPolicy under which the pair's group of pods accepts connections from the next
/// group in the namespace.
fn policy(pair: usize) -> Value {
    let pods = |pair| json!({"matchLabels": {"group": group(pair)}});
    let rule = json!({"from": [{"podSelector": pods(pair + PAIRS_PER_POLICY)}], "ports": [{"port": 8080}]});
    object(
        pair,
        &format!("group-{}", group(pair)),
        &json!({"podSelector": pods(pair), "ingress": [rule]}),
    )
}
