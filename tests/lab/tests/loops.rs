//! Makes every permanent loop of a server and a worker panic, using the failpoints of
//! `kontiki_base::tasks`. Checks that the loops restart, and that a panic in a vital task stops the
//! process.
#![cfg(debug_assertions)]

use std::{collections::BTreeSet, fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{
    Daemon, busybox,
    cluster::{Cluster, product},
};

const STEP_MAX: Duration = Duration::from_secs(90);
const FAILPOINTS: &str = "/run/task-failpoints";
const NODES: [&str; 2] = ["s1", "w1"];
/// The loop health endpoints. The first two belong to the server's process, and the third to the
/// worker's.
const HEALTH_CHECKS: [&str; 3] = [
    "/healthz/loops",
    "/api/v1/nodes/s1/proxy/healthz/loops",
    "/api/v1/nodes/w1/proxy/healthz/loops",
];
/// Loops that are not nested in each other, so that all of them can be failing at once.
const INDEPENDENT: [&str; 4] = ["controllers", "dns", "ingress", "network policies"];
const BACKUPS: &str = "/run/backups";
/// A dummy ACME directory URL that enables the ACME loop. No object requests a certificate, so
/// nothing needs to listen there.
const ACME: &str = "https://127.0.0.1:14000/dir";
/// The pod that runs on each node. It serves HTTP on ports 81 and 82, and sends the test's
/// requests.
const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: NODE, labels: {app: web}}
spec:
  nodeName: NODE
  containers:
  - name: main
    image: kontiki.dev/busybox:1
    command: [sh, -c, "echo served > /tmp/index.html; httpd -p 81 -h /tmp; httpd -p 82 -h /tmp; exec idle"]
    livenessProbe: {exec: {command: [sh, -c, exit]}, timeoutSeconds: 30}
"#;
/// Services, an Ingress and a NetworkPolicy that expose only `PORT` of the pods. The Deployment
/// shows that new pods still start.
const OBJECTS: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.43.0.80, selector: {app: web}, ports: [{port: PORT, targetPort: PORT}]}
---
apiVersion: v1
kind: Service
metadata: {name: name-PORT}
spec: {clusterIP: 10.43.0.PORT, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: web-PORT.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: PORT}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec: {podSelector: {matchLabels: {app: web}}, ingress: [{ports: [{port: PORT}]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle-PORT}
spec:
  selector: {matchLabels: {app: idle-PORT}}
  template:
    metadata: {labels: {app: idle-PORT}}
    spec: {containers: [{name: main, image: "kontiki.dev/busybox:1"}]}
"#;

/// Fetches an object and returns the value at the JSON pointer `pointer` in its status.
fn status(cluster: &Cluster, kind: &str, name: &str, pointer: &str) -> Result<serde_json::Value> {
    let object: serde_json::Value =
        serde_json::from_str(&cluster.kontiki(&["get", kind, name, "-o", "json"])?)?;
    object["status"].pointer(pointer).cloned().with_context(|| format!("{name} has no {pointer}"))
}

struct Node<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    failpoints: PathBuf,
    daemon: Daemon,
}

impl<'a> Node<'a> {
    fn start(cluster: &'a Cluster, name: &'static str, flags: &[String]) -> Result<Node<'a>> {
        let host = cluster.lab().host(name)?;
        host.run(&["mkdir", FAILPOINTS, BACKUPS])?;
        let mut command = Command::new(product()?);
        command.args(cluster.arguments(name)?).args(flags);
        command.env_remove("KUBECONFIG").env("HOME", "/run");
        let daemon = host.spawn("kontiki", command.env("KONTIKI_TASK_FAILPOINTS", FAILPOINTS))?;
        Ok(Node { cluster, name, failpoints: host.path(FAILPOINTS)?, daemon })
    }

    fn get(&self, path: &str) -> Result<String> {
        self.cluster.kontiki(&["get", "--raw", path])
    }

    fn running_loops(&self) -> Result<BTreeSet<String>> {
        let text = fs::read_to_string(self.failpoints.join("running"))?;
        Ok(text
            .lines()
            .filter_map(|line| line.strip_prefix("restarts "))
            .map(str::to_owned)
            .collect())
    }

    /// Returns the tasks that have failed at least once, according to the node's metrics.
    fn failed_tasks(&self) -> Result<BTreeSet<String>> {
        let metrics = self.cluster.eventually_blocking("there are metrics", STEP_MAX, || {
            self.get(&format!("/api/v1/nodes/{}/proxy/metrics", self.name))
        })?;
        let samples = metrics.lines().filter_map(|line| {
            line.strip_prefix("kontiki_task_failures_total{task=\"")?.split_once("\"} ")
        });
        Ok(samples.filter(|(_, count)| *count != "0").map(|(task, _)| task.to_owned()).collect())
    }

    /// Makes these loops panic and waits until they are down. They panic again at every restart,
    /// until the next call replaces the list.
    fn order_panics(&self, loops: &BTreeSet<String>) -> Result<()> {
        let lines = Vec::from_iter(loops.iter().map(|name| format!("restarts {name}")));
        fs::write(self.failpoints.join("panic"), lines.join("\n"))?;
        self.cluster.eventually_blocking("the loops are down", STEP_MAX, || {
            let spared = loops & &self.running_loops()?;
            ensure!(spared.is_empty(), "{spared:?} still run");
            Ok(())
        })
    }

    fn recover(&self) -> Result<()> {
        self.order_panics(&BTreeSet::new())?;
        self.cluster.eventually_blocking("all loops are up", STEP_MAX, || {
            HEALTH_CHECKS.iter().try_for_each(|path| self.get(path).map(drop))
        })
    }

    fn pod_status(&self, pointer: &str) -> Result<String> {
        let value = status(self.cluster, "pod", self.name, pointer)?;
        Ok(value.as_str().context("a string")?.to_owned())
    }

    fn pod_prints(&self, script: &str, expected: &str) -> Result<()> {
        self.cluster.eventually_blocking(script, STEP_MAX, || {
            let id = self.pod_status("/containerStatuses/0/containerID")?;
            let container = id.trim_start_matches("containerd://");
            let output = busybox::run(self.cluster, self.name, container, script)?;
            ensure!(output.contains(expected), "{output}");
            Ok(())
        })
    }

    /// Checks from this node's pod that the Service, DNS and Ingress lead to port `open`, and that
    /// the NetworkPolicy blocks port `closed` of `peer`'s pod.
    fn check_ports(&self, peer: &Node<'_>, open: u16, closed: u16) -> Result<()> {
        let fetch = "timeout 3 wget -qO-";
        self.pod_prints(&format!("{fetch} http://10.43.0.80:{open}"), "served")?;
        let lookup = format!("nslookup name-{open}.default.svc.cluster.local; true");
        self.pod_prints(&lookup, &format!("10.43.0.{open}"))?;
        let node = self.cluster.lab().host(self.name)?.address();
        let ingress =
            |port| format!("{fetch} --header 'Host: web-{port}.example' http://{node} 2>&1; true");
        self.pod_prints(&ingress(open), "served")?;
        self.pod_prints(&ingress(closed), "404")?;

        // A slow machine could also cause a timeout. It therefore counts as a denial only if three
        // concurrent control requests to the open port succeed.
        let pod = self.cluster.eventually_blocking("the peer has an address", STEP_MAX, || {
            peer.pod_status("/podIP")
        })?;
        let control = format!("timeout 1 wget -qO- http://{pod}:{open} || exit 1");
        let attempt = format!("{fetch} http://{pod}:{closed}");
        self.pod_prints(
            &format!("{attempt} & {control}; {control}; {control}; wait $! || echo denied"),
            "denied",
        )
    }

    fn checks_name_the_failed_loops(&self) -> Result<()> {
        self.order_panics(&INDEPENDENT.map(str::to_owned).into())?;
        for path in &HEALTH_CHECKS[..2] {
            self.cluster.eventually_blocking(path, STEP_MAX, || {
                let failure = format!("{:#}", self.get(path).err().context("the check passes")?);
                ensure!(INDEPENDENT.iter().all(|name| failure.contains(name)), "{failure}");
                Ok(())
            })?;
        }
        self.cluster.eventually_blocking("doctor names the server", STEP_MAX, || {
            let report = self.cluster.kontiki(&["doctor"]).err().context("doctor finds nothing")?;
            ensure!(report.to_string().contains("loop of server s1 is down"), "{report}");
            Ok(())
        })?;
        self.cluster
            .eventually_blocking("the server stays ready", STEP_MAX, || self.get("/readyz"))?;
        self.recover()
    }

    /// Makes every running loop panic at least once. This takes several rounds, because a nested
    /// loop may be stopped by its parent's panic before it panics itself.
    fn every_loop_panics(&self) -> Result<()> {
        loop {
            let remaining = &self.running_loops()? - &self.failed_tasks()?;
            if remaining.is_empty() {
                return Ok(());
            }
            self.order_panics(&remaining)?;
            self.recover()?;
        }
    }

    fn ingress_forgets_what_is_deleted_while_it_is_down(&self) -> Result<()> {
        let url = format!("http://{}", self.cluster.lab().host(self.name)?.address());
        let fetch = format!("timeout 3 wget -qO- --header 'Host: web-82.example' {url} 2>&1; true");
        self.order_panics(&["ingress".to_owned()].into())?;
        self.cluster.kontiki(&["delete", "ingress", "web"])?;
        self.pod_prints(&fetch, "served")?;
        self.recover()?;
        self.pod_prints(&fetch, "Connection refused")
    }
}

#[test]
fn every_loop_restarts_after_a_panic_and_a_vital_task_stops_the_process() -> Result<()> {
    let flags = ["--vip", "10.99.0.200", "--backup-dir", BACKUPS, "--acme", ACME];
    let cluster = Cluster::builder().agents_on(&["s1"]).workers(1).server_flags(&flags).build()?;
    let server = Node::start(&cluster, "s1", &[])?;
    let token = cluster.create_token("w1")?;
    let worker = Node::start(&cluster, "w1", &cluster.join_flags("w1", &token)?)?;
    cluster.eventually_blocking("the cluster has formed", STEP_MAX, || cluster.check_formed())?;
    busybox::import(&cluster, &NODES)?;
    let apply = |manifest: String| {
        cluster
            .eventually_blocking("the objects are accepted", STEP_MAX, || cluster.apply(&manifest))
    };
    for node in NODES {
        apply(POD.replace("NODE", node))?;
    }
    let switch_ports = |open: u16, closed: u16| {
        apply(OBJECTS.replace("PORT", &open.to_string()))?;
        cluster.eventually_blocking("a new pod is ready", STEP_MAX, || {
            ensure!(
                status(&cluster, "deployment", &format!("idle-{open}"), "/readyReplicas")? == 1
            );
            Ok(())
        })?;
        server.check_ports(&worker, open, closed)?;
        worker.check_ports(&server, open, closed)
    };
    switch_ports(81, 82)?;
    assert_eq!(&server.failed_tasks()? | &worker.failed_tasks()?, BTreeSet::new());
    let loops = server.running_loops()?;
    assert!(
        loops.len() > 50 && loops.contains("acme") && loops.contains("backup schedule"),
        "{loops:?}"
    );

    server.checks_name_the_failed_loops()?;
    server.every_loop_panics()?;
    worker.every_loop_panics()?;
    switch_ports(82, 81)?;
    worker.ingress_forgets_what_is_deleted_while_it_is_down()?;

    for (node, task) in [(worker, "feed"), (server, "access policy")] {
        fs::write(node.failpoints.join("panic"), format!("vital {task}"))?;
        let status = cluster.eventually_blocking("the process ends", STEP_MAX, || {
            node.daemon.exit_status().context("it runs")
        })?;
        let log = cluster.lab().host(node.name)?.log_tail("kontiki");
        assert!(
            !status.success() && log.contains(&format!("{task}: panicked: failpoint")),
            "{log}"
        );
    }
    Ok(())
}
