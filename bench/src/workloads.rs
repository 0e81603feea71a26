//! The `workloads` generator: controllers create and delete pods on nodes that exist only as
//! objects, with kubelets that only report. Each kind is measured alone, so that its figures compare
//! with those of ReplicaSets.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use kontiki_api::{
    Object,
    k8s_openapi::api::{
        apps::v1::{DaemonSet, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::{Namespace, Pod},
    },
};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, DeleteOptions, Informer, ListOptions, ObjectKey, Propagation, Store};
use kontiki_json::{Value, json};
use tokio::sync::Notify;

use crate::{
    kubelets,
    nodes::Nodes,
    objects::{self, LABEL, POD_CAPACITY},
    process::{Meter, Process},
    report::Report,
    schedule::seconds,
    target::Target,
};

/// Without a change for this long the run has failed.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Requests at once.
const REQUESTS_MAX: usize = 32;

/// Kinds and numbers.
#[derive(Clone, Debug, clap::Args)]
pub struct WorkloadArgs {
    /// Kinds to measure, one after the other
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["replica-set", "stateful-set", "job", "daemon-set"])]
    pub kinds: Vec<WorkloadKind>,
    /// Pods of each kind
    #[arg(long, default_value_t = 1_000)]
    pub pods: usize,
    /// Pods of each object. DaemonSets have one on every node instead
    #[arg(long, default_value_t = 1_000)]
    pub pods_per_object: usize,
    /// Pods that a Job runs at once; all without
    #[arg(long)]
    pub parallelism: Option<usize>,
    /// Give each pod of a StatefulSet a volume of the default StorageClass
    #[arg(long)]
    pub volumes: bool,
    /// Nodes
    #[arg(long, default_value_t = 20)]
    pub nodes: usize,
    /// Time between two heartbeats of a node
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub heartbeat: Duration,
    /// Process whose CPU time is read, NAME=PID; repeatable
    #[arg(long = "pid", value_name = "NAME=PID")]
    pub pids: Vec<Process>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum WorkloadKind {
    /// ReplicaSets.
    ReplicaSet,
    /// StatefulSets that start their pods in parallel.
    StatefulSet,
    /// Jobs.
    Job,
    /// DaemonSets.
    DaemonSet,
}

/// How many objects, and the pods of each.
#[derive(Clone, Copy)]
struct Shares {
    objects: usize,
    pods: usize,
    at_once: usize,
    has_volumes: bool,
}

/// Runs it in a namespace of its own and removes everything.
pub async fn run(target: &Target, args: &WorkloadArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    if args.pods == 0 || args.pods_per_object == 0 || args.nodes == 0 {
        bail!("pods, pods of an object and nodes are at least 1");
    }
    let client = target.client()?;
    client.create(&Namespace::from_value(objects::namespace(run))?).await?;
    // Pods of a kind may still be there when the next are created.
    let capacity = POD_CAPACITY.max(3 * args.pods / args.nodes);
    let nodes = Nodes::new(client.clone(), run, args.nodes, capacity);
    let background = tasks.child();
    let mut report = Report::new("workloads");
    report.add_count("nodes", args.nodes);
    let measured = async {
        nodes.add().await?;
        nodes.renew_leases(args.heartbeat, &background);
        let pods = Pods::watch(&client, run, &background);
        for kind in &args.kinds {
            let measurement = Measurement { client: &client, args, run, pods: &pods };
            measurement
                .run(*kind, &mut report, tasks)
                .await
                .with_context(|| format!("{kind:?}"))?;
        }
        anyhow::Ok(())
    };
    let measured = measured.await;
    background.stop().await;
    let removed =
        client.delete::<Namespace>(&ObjectKey::new("", run), &DeleteOptions::default()).await;
    nodes.remove().await;
    measured?;
    removed?;
    Ok(report)
}

/// The pods of a run, and all that ever were.
struct Pods {
    store: Store<Pod>,
    uids: Arc<Mutex<HashSet<String>>>,
    changed: Arc<Notify>,
}

impl Pods {
    fn watch(client: &Client, run: &str, tasks: &Tasks) -> Pods {
        let store = kubelets::start(client, run, tasks);
        let (uids, changed) = (Arc::<Mutex<HashSet<String>>>::default(), Arc::<Notify>::default());
        let (seen, notify) = (uids.clone(), changed.clone());
        store.on_change(move |change| {
            if let Some(pod) = &change.new {
                seen.lock().expect("no panics").insert(pod.uid().to_owned());
            }
            notify.notify_one();
        });
        Pods { store, uids, changed }
    }

    fn created(&self) -> usize {
        self.uids.lock().expect("no panics").len()
    }
}

struct Measurement<'a> {
    client: &'a Client,
    args: &'a WorkloadArgs,
    run: &'a str,
    pods: &'a Pods,
}

impl Measurement<'_> {
    async fn run(&self, kind: WorkloadKind, report: &mut Report, tasks: &Tasks) -> Result<()> {
        let pods = self.args.pods_per_object.min(self.args.pods);
        let at_once = self.args.parallelism.unwrap_or(pods);
        let shares = Shares {
            objects: self.args.pods.div_ceil(pods),
            pods,
            at_once,
            has_volumes: self.args.volumes,
        };
        match kind {
            WorkloadKind::ReplicaSet => {
                let is_done = |set: &ReplicaSet| {
                    let ready = set.status.as_ref().and_then(|status| status.ready_replicas);
                    ready.is_some() && ready == set.spec.as_ref().and_then(|spec| spec.replicas)
                };
                self.measure("replicaset", shares, is_done, report, tasks).await
            }
            WorkloadKind::StatefulSet => {
                let is_done = |set: &StatefulSet| {
                    let ready = set.status.as_ref().and_then(|status| status.ready_replicas);
                    ready.is_some() && ready == set.spec.as_ref().and_then(|spec| spec.replicas)
                };
                self.measure("statefulset", shares, is_done, report, tasks).await
            }
            WorkloadKind::Job => {
                let is_done = |job: &Job| {
                    job.status.as_ref().is_some_and(|status| status.completion_time.is_some())
                };
                self.measure("job", shares, is_done, report, tasks).await
            }
            WorkloadKind::DaemonSet => {
                let nodes = self.args.nodes;
                let objects = self.args.pods.div_ceil(nodes);
                let shares = Shares { objects, pods: nodes, at_once: nodes, has_volumes: false };
                let wanted = i32::try_from(nodes)?;
                let is_done = move |set: &DaemonSet| {
                    set.status.as_ref().is_some_and(|status| status.number_ready == wanted)
                };
                self.measure("daemonset", shares, is_done, report, tasks).await
            }
        }
    }

    /// Creates the objects, waits until their own status says that they are done, and deletes them.
    async fn measure<T: Object>(
        &self,
        name: &str,
        shares: Shares,
        is_done: impl Fn(&T) -> bool,
        report: &mut Report,
        tasks: &Tasks,
    ) -> Result<()> {
        let watching = tasks.child();
        let options = ListOptions::namespace(self.run);
        let store = Informer::start::<T>(self.client.clone(), options, &watching);
        let changed = self.pods.changed.clone();
        store.on_change(move |_| changed.notify_one());
        store.synced().await;
        let (created_before, meter) = (self.pods.created(), Meter::start(&self.args.pids)?);
        let start = Instant::now();
        let objects = (0..shares.objects)
            .map(|index| T::from_value(workload::<T>(self.run, &format!("{name}-{index}"), shares)))
            .collect::<Result<Vec<T>, _>>()?;
        let requests = objects.iter().map(|object| self.client.create(object));
        stream::iter(requests).buffer_unordered(REQUESTS_MAX).try_collect::<Vec<_>>().await?;
        self.until("all pods are ready", || {
            store.list().iter().filter(|object| is_done(object)).count() == shares.objects
        })
        .await?;
        let pods = shares.objects * shares.pods;
        let per_pod = |seconds: f64| seconds * 1e3 / f64::from(u32::try_from(pods).unwrap_or(1));
        report.add_count(&format!("{name}_objects"), shares.objects);
        report.add_count(&format!("{name}_pods"), self.pods.created() - created_before);
        report.add(&format!("{name}_ready"), start.elapsed().as_secs_f64(), "s");
        report.add(&format!("{name}_ready_cpu_per_pod"), per_pod(meter.cpu_seconds()?), "ms");

        let (start, meter) = (Instant::now(), Meter::start(&self.args.pids)?);
        let options =
            DeleteOptions { propagation: Some(Propagation::Background), ..Default::default() };
        let keys: Vec<_> =
            objects.iter().map(|object| ObjectKey::new(self.run, object.name())).collect();
        let requests = keys.iter().map(|key| self.client.delete::<T>(key, &options));
        stream::iter(requests).buffer_unordered(REQUESTS_MAX).try_collect::<Vec<_>>().await?;
        self.until("all pods are gone", || self.pods.store.is_empty()).await?;
        report.add(&format!("{name}_deleted"), start.elapsed().as_secs_f64(), "s");
        report.add(&format!("{name}_deleted_cpu_per_pod"), per_pod(meter.cpu_seconds()?), "ms");
        watching.stop().await;
        Ok(())
    }

    async fn until(&self, what: &str, is_so: impl Fn() -> bool) -> Result<()> {
        while !is_so() {
            let changed = tokio::time::timeout(STALL_MAX, self.pods.changed.notified()).await;
            if changed.is_err() && !is_so() {
                let pods = self.pods.store.len();
                bail!("nothing has changed for {STALL_MAX:?} before {what}; there are {pods} pods");
            }
        }
        Ok(())
    }
}

/// A workload whose pods run on the run's nodes only.
fn workload<T: Object>(run: &str, name: &str, shares: Shares) -> Value {
    let mut pod = objects::pod(run, name, "default-scheduler", "10m", "16Mi");
    pod["spec"]["nodeSelector"] = json!({ LABEL: run });
    let labels = json!({ LABEL: run, "app": name });
    let mut spec = json!({
        "selector": { "matchLabels": { "app": name } },
        "template": { "metadata": { "labels": labels }, "spec": pod["spec"] },
    });
    match T::KIND {
        "Job" => {
            spec["selector"] = Value::Null;
            spec["completions"] = json!(shares.pods);
            spec["parallelism"] = json!(shares.at_once);
            spec["template"]["spec"]["restartPolicy"] = json!("Never");
        }
        "StatefulSet" => {
            spec["replicas"] = json!(shares.pods);
            spec["serviceName"] = json!(name);
            spec["podManagementPolicy"] = json!("Parallel");
            if shares.has_volumes {
                spec["volumeClaimTemplates"] = json!([{
                    "metadata": { "name": "data" },
                    "spec": {
                        "accessModes": ["ReadWriteOnce"],
                        "resources": { "requests": { "storage": "1Gi" } },
                    },
                }]);
            }
        }
        "ReplicaSet" => spec["replicas"] = json!(shares.pods),
        _ => {}
    }
    json!({
        "apiVersion": T::api_version(), "kind": T::KIND,
        "metadata": { "name": name, "namespace": run, "labels": labels }, "spec": spec,
    })
}
