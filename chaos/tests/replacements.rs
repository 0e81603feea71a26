//! The demo's app with other software in place of built-in parts. `cargo xtask ci --full` runs these.

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_lab::{busybox, cluster::Cluster, prober};
use kontiki_testkit::programs::installed;

const WEB: &str = include_str!("../src/scenario/manifests/web.yaml");
const STEP_MAX: Duration = Duration::from_secs(120);
const NODE_PORT: u16 = 30080;
const INGRESS_PORT: u16 = 80;
const CONTAINERD: &str = "/var/lib/kontiki/kubelet/containerd/containerd.sock";

#[test]
fn bridge_plugin_and_kube_proxy_serve_the_demo() -> Result<()> {
    let kube_proxy =
        installed("kube-proxy/bin/kube-proxy").context("see `cargo xtask ci --full`")?;
    let cluster = Cluster::builder().workers(2).server_flags(&["--pod-network=none"]).build()?;
    give_own_directories(&cluster)?;
    cluster.start_first_server()?;
    cluster.join_others()?;
    cluster.run(async |cluster| {
        let nodes = until(cluster, "nodes wait for a plugin", || waiting_nodes(cluster)).await?;
        busybox::import(cluster, &["w1", "w2"])?;
        cluster.apply(WEB)?;
        cluster.apply(&include_str!("replacements/bridge.yaml").replace("@NODES@", &nodes))?;
        until(cluster, "nodes are ready", || cluster.check_formed()).await?;
        // The Deployment is recreated to spread its pods, which all landed on the first ready node.
        cluster.kontiki(&["delete", "deployment", "web", "-n", "demo"])?;
        cluster.apply(WEB)?;
        until(cluster, "our proxy serves", || check_demo(cluster)).await?;
        let installer = &items(cluster, "pods", "kube-system")?[0];
        let mounts = exec(cluster, installer, &["cat", "/proc/mounts"])?;
        ensure!(mounts.contains("/netns/cni-"), "the plugin sees no namespaces: {mounts}");

        restart(cluster, "--disable=proxy").await?;
        until(cluster, "our rules are gone", || check_lacks(cluster, "table inet kontiki {"))
            .await?;
        ensure!(from_outside(cluster, NODE_PORT).is_err(), "a NodePort works without a proxy");
        let manifest = include_str!("replacements/kube-proxy.yaml")
            .replace("@SERVER@", &cluster.lab().host("s1")?.address().to_string())
            .replace("@PROGRAM@", &kube_proxy.display().to_string());
        cluster.apply(&manifest)?;
        until(cluster, "kube-proxy serves", || check_demo(cluster)).await?;
        check_lacks(cluster, "kontiki-vxlan")
    })
}

#[test]
fn components_are_disabled_and_enabled_under_running_pods() -> Result<()> {
    Cluster::builder().workers(1).start()?.run(async |cluster| {
        cluster.apply(WEB)?;
        until(cluster, "all is built in", || check_demo(cluster)).await?;

        restart(cluster, "--disable=dns,ingress").await?;
        until(cluster, "our DNS is gone", || check_lacks(cluster, "10.43.0.10/32")).await?;
        check_lacks(cluster, "kontiki-dns")?;
        let service =
            text(&items(cluster, "services", "demo")?[0]["spec"]["clusterIP"])?.to_owned();
        let server = serve_dns(cluster, service.parse()?)?;
        cluster.apply(&include_str!("replacements/dns.yaml").replace("@ADDRESS@", &server))?;
        let pod = &items(cluster, "pods", "demo")?[0];
        until(cluster, "the other DNS answers", || get(cluster, pod, "own")).await?;
        ensure!(from_outside(cluster, INGRESS_PORT).is_err(), "Ingress is still served");
        ensure!(items(cluster, "ingressclasses", "demo")?.is_empty(), "its class is still there");
        cluster.kontiki(&["delete", "service", "kube-dns", "-n", "kube-system"])?;

        restart(cluster, "--disable=proxy").await?;
        until(cluster, "our rules are gone", || check_lacks(cluster, &format!("{service} ")))
            .await?;
        ensure!(check_lacks(cluster, "!= @nodes4").is_err(), "pods are not masqueraded any more");

        restart(cluster, "--disable=none").await?;
        until(cluster, "all is back", || check_demo(cluster)).await
    })
}

#[test]
fn the_built_in_dns_yields_to_a_service_at_its_address() -> Result<()> {
    Cluster::builder().workers(2).start()?.run(async |cluster| {
        cluster.apply(WEB)?;
        until(cluster, "all is built in", || check_demo(cluster)).await?;
        let has_own_service =
            || cluster.kontiki(&["get", "service", "kube-dns", "-n", "kube-system"]);
        has_own_service()?;

        let web = text(&items(cluster, "services", "demo")?[0]["spec"]["clusterIP"])?.parse()?;
        let manifest = include_str!("replacements/dns.yaml").replace("kube-dns", "coredns");
        cluster.apply(&manifest.replace("@ADDRESS@", &serve_dns(cluster, web)?))?;
        for pod in &items(cluster, "pods", "demo")? {
            until(cluster, "the other DNS answers", || get(cluster, pod, "own")).await?;
        }
        ensure!(has_own_service().is_err(), "two Services have one address");

        cluster.kontiki(&["delete", "service", "coredns", "-n", "kube-system"])?;
        until(cluster, "our Service is back", has_own_service).await?;
        until(cluster, "our DNS is back", || check_demo(cluster)).await
    })
}

#[test]
fn outside_containerd_gets_the_pod_network() -> Result<()> {
    let endpoint = "--container-runtime-endpoint=/run/containerd/containerd.sock";
    let cluster = Cluster::builder().workers(1).node_flags(&[endpoint]).build()?;
    give_own_directories(&cluster)?;
    let host = cluster.lab().host("w1")?;
    let config = host.disk().join("config.toml");
    let settings = "version = 2\n[plugins.'io.containerd.grpc.v1.cri']\n\
                    sandbox_image = 'localhost/kontiki/pause:1'\nrestrict_oom_score_adj = true\n\
                    cni.bin_dir = '/usr/lib/cni'\n";
    fs::write(&config, settings)?;
    let _containerd = host.spawn("containerd", Command::new("containerd").arg("-c").arg(config))?;
    cluster.form()?;
    cluster.run(async |cluster| {
        cluster.apply(WEB)?;
        until(cluster, "the app answers", || from_outside(cluster, NODE_PORT)).await?;
        cluster.stop_service("w1", STEP_MAX).await?;
        host.run(&[&kontiki_lab::cluster::product()?.display().to_string(), "reset", "--yes"])?;
        let left = host.run(&["find", "/etc/cni", "/run/netns", "!", "-type", "d"])?;
        ensure!(left.is_empty(), "the reset has left {left}");
        Ok(())
    })
}

/// Gives each host its own `/etc/cni` and `/opt/cni`, because plugins write there and hosts
/// otherwise share the machine's files.
fn give_own_directories(cluster: &Cluster) -> Result<()> {
    let script = "for name in etc opt; do
        own=/run/own-$name; mkdir -p $own/upper $own/work
        mount -t overlay -o lowerdir=/$name,upperdir=$own/upper,workdir=$own/work own /$name
        mkdir -p /$name/cni; mount -t tmpfs own /$name/cni
    done";
    let mut workers = cluster.workers().iter();
    workers.try_for_each(|name| cluster.lab().host(name)?.run(&["sh", "-ec", script]).map(drop))
}

/// Starts a DNS server outside the cluster that answers every query with `answer`. Returns the
/// server's address.
fn serve_dns(cluster: &Cluster, answer: Ipv4Addr) -> Result<String> {
    let lan = cluster.lab().lan();
    let socket = lan.network()?.run(|| UdpSocket::bind((lan.address(), 53)))?;
    socket.set_read_timeout(Some(STEP_MAX))?;
    std::thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            // The response has one record: the queried name, type A, class IN and TTL 0.
            packet[2] = 0x81;
            packet[7] = 1;
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];
            let _ =
                socket.send_to(&[&packet[..length], &record, &answer.octets()].concat(), client);
        }
    });
    Ok(lan.address().to_string())
}

async fn until<T>(cluster: &Cluster, what: &str, check: impl Fn() -> Result<T>) -> Result<T> {
    cluster.eventually(what, STEP_MAX, async || check()).await
}

/// Restarts the server with an additional flag, and then the workers with unchanged flags.
async fn restart(cluster: &Cluster, flag: &str) -> Result<()> {
    cluster.stop_service("s1", STEP_MAX).await?;
    cluster.start("s1", &[cluster.arguments("s1")?, vec![flag.to_owned()]].concat())?;
    until(cluster, "the server is back", || cluster.check_formed()).await?;
    for worker in cluster.workers() {
        cluster.stop_service(worker, STEP_MAX).await?;
        cluster.start_again(worker)?;
    }
    Ok(())
}

fn items(cluster: &Cluster, resource: &str, namespace: &str) -> Result<Vec<Value>> {
    let list = cluster.kontiki(&["get", resource, "-n", namespace, "-o", "json"])?;
    serde_json::from_str::<Value>(&list)?["items"].as_array().cloned().context("a list")
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().context("a field is not set")
}

/// Returns `ADDRESS=RANGE` for each node, once all nodes are waiting only for a pod network.
fn waiting_nodes(cluster: &Cluster) -> Result<String> {
    let mut pairs = Vec::new();
    for node in items(cluster, "nodes", "default")? {
        let conditions = node["status"]["conditions"].to_string();
        ensure!(conditions.contains("cni plugin not initialized"), "{conditions}");
        let address = text(&node["status"]["addresses"][0]["address"])?;
        pairs.push(format!("{address}={}", text(&node["spec"]["podCIDR"])?));
    }
    ensure!(pairs.len() == cluster.workers().len(), "only {pairs:?} have registered");
    Ok(pairs.join(" "))
}

/// Sends requests to the NodePort and the Ingress of each node, and from each pod to the Service's
/// name until all pods have responded.
fn check_demo(cluster: &Cluster) -> Result<()> {
    let pods = items(cluster, "pods", "demo")?;
    let nodes: BTreeSet<_> =
        pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
    ensure!((pods.len(), nodes.len()) == (3, cluster.workers().len()), "pods are on {nodes:?}");
    from_outside(cluster, NODE_PORT)?;
    from_outside(cluster, INGRESS_PORT)?;
    for pod in &pods {
        let mut answers = BTreeSet::new();
        for _ in 0..40 {
            answers.insert(get(cluster, pod, "web")?);
            if answers.len() == pods.len() {
                break;
            }
        }
        ensure!(answers.len() == pods.len(), "only {answers:?} answer");
    }
    Ok(())
}

fn from_outside(cluster: &Cluster, port: u16) -> Result<()> {
    for worker in cluster.workers() {
        let target = SocketAddr::new(cluster.lab().host(worker)?.address(), port);
        let answer =
            prober::get(&cluster.lab().lan().network()?, target, "/", Duration::from_secs(3));
        ensure!(answer.context(target)?.starts_with("web-"), "{target} is not the app");
    }
    Ok(())
}

fn get(cluster: &Cluster, pod: &Value, name: &str) -> Result<String> {
    exec(cluster, pod, &["/bin/demo-web", "get", &format!("http://{name}/")])
}

fn exec(cluster: &Cluster, pod: &Value, command: &[&str]) -> Result<String> {
    let id = text(&pod["status"]["containerStatuses"][0]["containerID"])?;
    let id = id.trim_start_matches("containerd://");
    let exec = ["ctr", "-a", CONTAINERD, "-n", "k8s.io", "task", "exec", "--exec-id", "test", id];
    cluster.lab().host(text(&pod["spec"]["nodeName"])?)?.run(&[&exec[..], command].concat())
}

/// Fails if `part` appears in any worker's nftables rules or `ip address` output.
fn check_lacks(cluster: &Cluster, part: &str) -> Result<()> {
    for worker in cluster.workers() {
        let all =
            cluster.lab().host(worker)?.run(&["sh", "-ec", "nft list ruleset; ip address"])?;
        ensure!(!all.contains(part), "{worker} has {part:?}");
    }
    Ok(())
}
