//! Tests the pod network when a router or switch between the nodes drops packets with pod
//! addresses.

use std::{collections::BTreeSet, fs, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use kontiki_api::{
    ingress::PROXY_HOP_LIMIT,
    k8s_openapi::api::core::v1::{Node, Pod, Service},
    typed::Object,
};
use kontiki_base::tasks::Tasks;
use kontiki_json::json;
use kontiki_lab::{
    cluster::Cluster,
    prober,
    progress::Progress,
    view::{View, is_ready, node_of},
};
use socket2::{Domain, Socket, Type};
use tokio::time::Instant;

const SERVER: &str = "s1";
/// The last one is on the second segment.
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const STEP_MAX: Duration = Duration::from_secs(90);
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// With three pods, this many requests miss a given pod with a chance of one in ten million.
const REQUESTS_MAX: usize = 40;
/// A response of so many bytes needs full packets in one direction.
const LARGE: usize = 200_000;
const CONTAINERD: &str = "/var/lib/kontiki/kubelet/containerd/containerd.sock";

#[test]
fn pods_reach_each_other_on_any_segment() -> Result<()> {
    let cluster = Cluster::builder()
        .workers(WORKERS.len())
        .server_flags(&["--node-monitor-grace-period=3s"])
        .node_flags(&["--node-status-update-frequency=500ms"])
        .build()?;
    let lab = cluster.lab();
    lab.add_segment()?;
    lab.power_off(WORKERS[2])?;
    lab.move_to_other_segment(WORKERS[2])?;
    lab.power_on(WORKERS[2])?;
    cluster.form()?;
    cluster.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let (progress, tasks) = (Progress::default(), Tasks::new());
    let client = cluster.client(&[SERVER])?;
    let view = View::start(&client, &tasks);
    cluster.apply(&manifests().to_string())?;
    let service = client.get::<Service>("default", "web").await?;
    let service = service.spec.and_then(|spec| spec.cluster_ip).context("a cluster IP")?;

    until_connected(cluster, &view, &service).await.context("w3 on another segment")?;
    let is_tunnelled = |from: &str, to: &str| -> Result<bool> {
        let pods = view.app_pods("default", "web");
        let pod = pods.iter().find(|pod| node_of(pod) == to).context("a pod on each worker")?;
        let route = cluster.lab().host(from)?.run(&["ip", "route", "get", address(pod)?])?;
        Ok(route.contains("kontiki-vxlan"))
    };
    ensure!(!is_tunnelled("w1", "w2")? && is_tunnelled("w1", "w3")?, "w1 and w2 share a segment");
    progress.log("pods reach each other on two segments");

    // From here on, w3 has a smaller MTU than its neighbours.
    until_mtu(cluster, 1450).await?;
    cluster.lab().host("w3")?.run(&["ip", "link", "set", "eth0", "mtu", "1400"])?;
    until_mtu(cluster, 1350).await.context("new pods follow the interface")?;

    let start = Instant::now();
    cluster.lab().power_off("w2")?;
    cluster.lab().move_to_other_segment("w2")?;
    cluster.power_on("w2")?;
    until_connected(cluster, &view, &service).await.context("w2 on the other segment")?;
    progress.log(&format!("w2 has moved, and is connected after {:?}", start.elapsed()));
    ensure!(is_tunnelled("w1", "w2")? && !is_tunnelled("w3", "w2")?, "w2 and w3 share a segment");
    check_policy(cluster, &view).await.context("a network policy")?;
    tasks.stop().await;
    Ok(())
}

#[test]
fn pods_reach_each_other_in_the_subnet_of_a_cloud() -> Result<()> {
    let cluster = Cluster::builder()
        .workers(WORKERS.len())
        .server_flags(&["--pod-network=vxlan-cross-subnet"])
        .node_flags(&["--node-status-update-frequency=2s"])
        .build()?;
    // As in EC2, each switch port passes only its host's address. The simulated security group of
    // w3 blocks VXLAN.
    let mut checks = String::new();
    for name in WORKERS {
        let own = cluster.lab().host(name)?.address();
        checks += &format!("iifname {name} ip saddr != {own} drop; ");
        checks += &format!("oifname {name} ip daddr != {own} drop; ");
    }
    for (table, rules) in [("cloud", &*checks), ("closed", "oifname w3 udp dport 8472 drop;")] {
        let chain = format!("chain forward {{ type filter hook forward priority 0; {rules} }}");
        cluster.lab().lan().run(&["nft", &format!("table bridge {table} {{ {chain}; }}")])?;
    }
    cluster.form()?;
    cluster.run(run_in_cloud)
}

async fn run_in_cloud(cluster: &Cluster) -> Result<()> {
    let progress = Progress::default();
    let tasks = Tasks::new();
    let client = cluster.client(&[SERVER])?;
    let view = View::start(&client, &tasks);
    cluster.apply(&manifests().to_string())?;
    let service = client.get::<Service>("default", "web").await?;
    let service = service.spec.and_then(|spec| spec.cluster_ip).context("a cluster IP")?;
    let reports = async |text: &str| -> Result<()> {
        let conditions =
            client.get::<Node>("", "w1").await?.status.and_then(|status| status.conditions);
        let found = conditions
            .into_iter()
            .flatten()
            .find(|condition| condition.type_ == "PodTrafficDropped");
        let message = found.and_then(|condition| condition.message).unwrap_or_default();
        ensure!(message.contains(text), "w1 reports {message:?}");
        Ok(())
    };
    let remedy = "those of w3: allow UDP port 8472";
    cluster.eventually("w1 names the port", STEP_MAX, async || reports(remedy).await).await?;
    progress.log("the closed port is reported");
    let doctor = cluster.kontiki(&["doctor"]).unwrap_or_else(|error| format!("{error:#}"));
    ensure!(doctor.contains(remedy), "{doctor}");
    let lan = cluster.lab().lan();
    let metrics = cluster.kontiki(&["get", "--raw", "/api/v1/nodes/w1/proxy/metrics"])?;
    ensure!(metrics.contains("kontiki_network_silent_paths 1"), "{metrics}");

    lan.run(&["nft", "delete table bridge closed"])?;
    cluster.eventually("the report ends", STEP_MAX, async || reports("works").await).await?;
    progress.log("the tunnel to w3 works");
    // The pod of w3 has started without a tunnel, with an MTU that is too large now.
    until_connected(cluster, &view, &service).await.context("by tunnels")?;

    lan.run(&["nft", "delete table bridge cloud"])?;
    let w1 = cluster.lab().host("w1")?;
    for (mode, has_tunnel) in [("vxlan", true), ("routes", false)] {
        cluster.kontiki(&["pod-network", mode])?;
        ensure!(cluster.kontiki(&["pod-network"])?.trim() == mode);
        ensure!(w1.run(&["ip", "route"])?.contains("kontiki-vxlan") == has_tunnel, "{mode}");
    }
    until_connected(cluster, &view, &service).await.context("by routes")?;
    cluster.stop_service(SERVER, STEP_MAX).await?;
    cluster.start_again(SERVER)?;
    let log = cluster.lab().host(SERVER)?.disk().join("kontiki.log");
    let warning = "does not apply: the cluster has routes";
    let warns = async || fs::read_to_string(&log).is_ok_and(|log| log.contains(warning));
    cluster.eventually("the server warns of its flag", STEP_MAX, warns).await?;
    tasks.stop().await;
    Ok(())
}

/// Checks two policies. The first allows only the address of node w1, which reaches w3 through the
/// tunnel. The second allows the built-in Ingress of all nodes.
async fn check_policy(cluster: &Cluster, view: &View) -> Result<()> {
    let block = format!("{}/32", cluster.lab().host("w1")?.address());
    let mut policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": block}}]}]},
    });
    cluster.apply(&policy.to_string())?;
    let pods = view.app_pods("default", "web");
    let pod = pods.iter().find(|pod| node_of(pod) == "w3").context("a pod on w3")?;
    let target = SocketAddr::new(address(pod)?.parse()?, 8080);
    let ask = |from: &str| {
        prober::get(&cluster.lab().host(from)?.network()?, target, "/", Duration::from_secs(1))
    };
    cluster.eventually("w2 is denied", STEP_MAX, async || ask("w2").is_err()).await?;
    ask("w1").context("w1 is allowed")?;

    policy["spec"]["ingress"][0]["from"] = json!([{
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kontiki-ingress"}},
    }]);
    cluster.apply(&policy.to_string())?;
    let network = cluster.lab().host("w2")?.network()?;
    let connect_as_proxy = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_ttl_v4(PROXY_HOP_LIMIT)?;
        socket.connect_timeout(&target.into(), Duration::from_secs(1))
    };
    let is_allowed = async || network.run(connect_as_proxy).is_ok();
    cluster.eventually("the Ingress of w2 is allowed", STEP_MAX, is_allowed).await?;
    ensure!(ask("w2").is_err(), "another program of w2 is allowed as the Ingress");
    Ok(())
}

/// Waits until everything reaches everything.
async fn until_connected(cluster: &Cluster, view: &View, service: &str) -> Result<()> {
    cluster.eventually("all are connected", STEP_MAX, async || check(cluster, view, service)).await
}

/// Waits until new pods of w3 get this MTU.
async fn until_mtu(cluster: &Cluster, mtu: u32) -> Result<()> {
    let path = cluster.data("w3")?.join("kubelet/cni/net.d/10-kontiki.conflist");
    let has_mtu = async || {
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(&format!("\"mtu\": {mtu}")), "{text}");
        Ok(())
    };
    cluster.eventually(&format!("the MTU is {mtu}"), STEP_MAX, has_mtu).await
}

/// Requests between all pairs of pods, to the Service, to nodes and from nodes.
fn check(cluster: &Cluster, view: &View, service: &str) -> Result<()> {
    let mut pods = view.app_pods("default", "web");
    pods.retain(|pod| is_ready(pod));
    ensure!(pods.len() == WORKERS.len(), "{} of {} pods are ready", pods.len(), WORKERS.len());
    for from in &pods {
        for to in &pods {
            let (here, there) = (node_of(from), node_of(to));
            let large = get(cluster, from, &format!("{}:8080/config", address(to)?));
            let length = large.with_context(|| format!("{here}'s pod to {there}'s"))?.len();
            ensure!(length == LARGE, "{here}'s pod has {length} bytes of {there}'s");
            let node = cluster.lab().host(there)?.address();
            let health = get(cluster, from, &format!("{node}:10256/healthz"));
            health.with_context(|| format!("{here}'s pod to the node {there}"))?;
            let network = cluster.lab().host(here)?.network()?;
            let target = SocketAddr::new(address(to)?.parse()?, 8080);
            let answer = prober::get(&network, target, "/", REQUEST_MAX);
            answer.with_context(|| format!("the node {here} to {there}'s pod"))?;
        }
        let all: BTreeSet<&str> = pods.iter().map(|pod| pod.name()).collect();
        let network = cluster.lab().host(node_of(from))?.network()?;
        let target = SocketAddr::new(service.parse()?, 80);
        let by_pod = || get(cluster, from, &format!("{service}/"));
        let by_node = || prober::get(&network, target, "/", REQUEST_MAX);
        until_all_answer(&all, by_pod).with_context(|| format!("{}'s pod", node_of(from)))?;
        until_all_answer(&all, by_node).with_context(|| format!("the node {}", node_of(from)))?;
    }
    Ok(())
}

/// Asks a Service, which chooses pods at random, until each of them has answered.
fn until_all_answer(pods: &BTreeSet<&str>, ask: impl Fn() -> Result<String>) -> Result<()> {
    let mut missing = pods.clone();
    for _ in 0..REQUESTS_MAX {
        let answer = ask().context("a request to the Service")?;
        missing.remove(answer.split(' ').next().unwrap_or_default());
        if missing.is_empty() {
            return Ok(());
        }
    }
    bail!("{missing:?} never answered")
}

/// The response to a request from inside a pod.
fn get(cluster: &Cluster, pod: &Pod, target: &str) -> Result<String> {
    let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
    let id = statuses.and_then(|all| all.first()?.container_id.as_deref());
    let id = id.and_then(|id| id.strip_prefix("containerd://")).context("a running container")?;
    let url = format!("http://{target}");
    let exec = ["ctr", "-a", CONTAINERD, "-n", "k8s.io", "task", "exec", "--exec-id", "get", id];
    cluster.lab().host(node_of(pod))?.run(&[&exec[..], &["/bin/demo-web", "get", &url]].concat())
}

/// A pod on each worker that serves a large file, and a Service for them.
fn manifests() -> kontiki_json::Value {
    let container = json!({
        "name": "web", "image": "kontiki.dev/demo-web:v1",
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1},
        "volumeMounts": [{"name": "large", "mountPath": "/etc/demo-web"}],
    });
    let template = json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {
            "containers": [container], "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "large", "configMap": {"name": "large"}}],
        },
    });
    let metadata = |name: &str| json!({"name": name, "namespace": "default"});
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata("large"),
         "data": {"message": "x".repeat(LARGE)}},
        {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata("web"),
         "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata("web"),
         "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}},
    ]})
}

fn address(pod: &Pod) -> Result<&str> {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    address.context("a ready pod has an address")
}
