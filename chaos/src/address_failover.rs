//! Makes the address of a Service, and that of the API, leave the host that has them.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_base::{
    tasks::Tasks,
    tls::{Identity, Roots},
};
use kontiki_client::{Client, ConnectOptions, ServerList};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::{
    cluster::{API_PORT, Cluster},
    lab::{Lab, Options, SHARED_DISK},
    prober::{self, Prober},
    view::{View, is_ready},
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const STEP_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const API: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 99, 0, 100));
const POOL: &str = "--load-balancer-pool=10.99.0.200-10.99.0.203";

const MANIFEST: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
"#;

/// An address that went from one host to another.
#[derive(Clone, Debug)]
pub struct Move {
    /// The host that had it.
    pub from: String,
    /// The host that answers for it now.
    pub to: String,
    /// The longest time without an answer.
    pub silence: Duration,
}

#[derive(Clone, Debug)]
pub struct Moves {
    /// A Service's address, whose host is powered off.
    pub service: Move,
    /// The API's address, when the leader hands over.
    pub api_planned: Move,
    /// The API's address, when the leader is powered off.
    pub api_unplanned: Move,
}

/// Runs `product` on six hosts, and waits until each address answers from another one.
pub fn run(product: PathBuf) -> Result<Moves> {
    let hosts = SERVERS.into_iter().chain(WORKERS).map(str::to_owned).collect();
    let lab = Lab::start(&Options { hosts, folder: PathBuf::from("/var/tmp"), keep_disks: false })?;
    let cluster = Cluster::new(lab, product, &SERVERS, &WORKERS)?;
    cluster.run(move_addresses)
}

async fn move_addresses(cluster: &Cluster) -> Result<Moves> {
    start(cluster).await?;
    let client = cluster.client(&SERVERS)?;
    let tasks = Tasks::new();
    let view = View::start(&client, &tasks);
    let manifest = cluster.lab().folder().join("web.yaml");
    fs::write(&manifest, MANIFEST)?;
    cluster.kontiki(&["apply", "-f", &manifest.display().to_string()])?;
    let all_ready = |view: &View| {
        let pods = view.app_pods("default", "web");
        (pods.iter().filter(|pod| is_ready(pod)).count() == WORKERS.len()).then_some(())
    };
    view.until("all pods are ready", Instant::now(), STEP_MAX, all_ready).await?;

    let target = SocketAddr::from(([10, 99, 0, 200], 80));
    let options = prober::Options {
        timeout: Duration::from_millis(300),
        ..prober::Options::new(vec![target])
    };
    let prober = Prober::start(cluster.lab().lan().network()?, options)?;
    let started = Instant::now();
    answered(&prober, started).await.context("the Service's address answers")?;
    let from = host_at(cluster, target.ip(), &WORKERS)?;
    let lost = Instant::now();
    cluster.lab().power_off(&from)?;
    let silence = answered(&prober, lost).await?;
    let service = Move { from, to: host_at(cluster, target.ip(), &WORKERS)?, silence };

    let api_planned = move_api(cluster, |_| cluster.kontiki(&["member", "move-leader"]).map(drop));
    let api_planned = api_planned.await?;
    let api_unplanned = move_api(cluster, |leader| cluster.lab().power_off(leader)).await?;
    tasks.stop().await;
    Ok(Moves { service, api_planned, api_unplanned })
}

async fn move_api(cluster: &Cluster, depose: impl FnOnce(&str) -> Result<()>) -> Result<Move> {
    TcpStream::connect((API, API_PORT)).await.context("the API's address answers")?;
    let from = host_at(cluster, API, &SERVERS)?;
    let start = Instant::now();
    depose(&from)?;
    let (to, silence) = api_gap(cluster, start, &from).await?;
    Ok(Move { from, to, silence })
}

async fn start(cluster: &Cluster) -> Result<()> {
    let grace = "--node-monitor-grace-period=3s";
    let settings =
        ["--no-agent".to_owned(), grace.to_owned(), format!("--vip={API}"), POOL.to_owned()];
    let first = ["server".to_owned()].into_iter().chain(settings.clone());
    cluster.start(SERVERS[0], &first.collect::<Vec<_>>())?;
    let server_token = token(cluster, &["token", "create", "--server"]).await?;
    let agent_token = token(cluster, &["token", "create"]).await?;
    let join = format!("--join={}", cluster.lab().host(SERVERS[0])?.address());
    for name in &SERVERS[1..] {
        let words = ["server".to_owned(), join.clone(), format!("--token={server_token}")];
        cluster.start(name, &words.into_iter().chain(settings.clone()).collect::<Vec<_>>())?;
    }
    // The address of the API is good for joining, too.
    let join = format!("--join={API}");
    for name in WORKERS {
        let group = cluster.lab().host(name)?.pods_cgroup();
        let words = ["agent".to_owned(), join.clone(), format!("--token={agent_token}")];
        // The servers' grace period needs heartbeats this often.
        let beats = "--node-status-update-frequency=500ms".to_owned();
        let more = [format!("--cgroup-root={group}"), beats]
            .into_iter()
            .chain(SHARED_DISK.map(str::to_owned));
        cluster.start(name, &words.into_iter().chain(more).collect::<Vec<_>>())?;
    }
    let deadline = Instant::now() + STEP_MAX;
    loop {
        let list = cluster.kontiki(&["member", "list", "-o", "json"])?;
        let list: kontiki_json::Value = serde_json::from_str(&list)?;
        let members = list["members"].as_array().context("a list of members")?;
        if members.iter().filter(|member| member["voter"] == true).count() == SERVERS.len() {
            return Ok(());
        }
        cluster.check_alive()?;
        ensure!(Instant::now() < deadline, "not all servers vote: {list}");
        sleep(POLL_INTERVAL).await;
    }
}

async fn token(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let deadline = Instant::now() + STEP_MAX;
    loop {
        match cluster.kontiki(words) {
            Ok(token) => return Ok(token.trim().to_owned()),
            Err(error) => ensure!(Instant::now() < deadline, "there is no token: {error:#}"),
        }
        cluster.check_alive()?;
        sleep(POLL_INTERVAL).await;
    }
}

/// The host that answers for an address, as its neighbours see it.
fn host_at(cluster: &Cluster, address: IpAddr, hosts: &[&str]) -> Result<String> {
    let lan = cluster.lab().lan();
    let interface_of = |address: IpAddr| -> Result<String> {
        let text = lan.run(&["ip", "neigh", "show", &address.to_string()])?;
        let mut words = text.split_whitespace().skip_while(|word| *word != "lladdr").skip(1);
        Ok(words
            .next()
            .with_context(|| format!("{address} is at no interface: {text}"))?
            .to_owned())
    };
    let wanted = interface_of(address)?;
    for name in hosts {
        let host = cluster.lab().host(name)?;
        if host.is_on() && host.run(&["ip", "link", "show", "eth0"])?.contains(&wanted) {
            return Ok((*name).to_owned());
        }
    }
    anyhow::bail!("{address} is at {wanted}, which is none of {hosts:?}")
}

/// Waits for several answers after `since`; returns the longest time without one.
async fn answered(prober: &Prober, since: Instant) -> Result<Duration> {
    let deadline = Instant::now() + STEP_MAX;
    loop {
        let records = prober.records();
        let good = records.iter().filter(|one| one.start >= since && one.outcome.is_ok());
        let starts: Vec<Instant> = good.map(|one| one.start).collect();
        if starts.last().is_some_and(|last| last.duration_since(since) > Duration::from_secs(3)) {
            let before = [since].into_iter().chain(starts.clone());
            let gaps = before.zip(starts).map(|(before, after)| after.duration_since(before));
            return Ok(gaps.max().unwrap_or_default());
        }
        ensure!(Instant::now() < deadline, "no answers: {:?}", records.last());
        sleep(POLL_INTERVAL).await;
    }
}

/// Asks the API at its own address until another host than `former` has answered for a while. Returns
/// that host, and the longest time without an answer.
async fn api_gap(cluster: &Cluster, since: Instant, former: &str) -> Result<(String, Duration)> {
    let pki = cluster.data(SERVERS[1])?.join("pki");
    let identity = Identity::load(&pki.join("admin.crt"), &pki.join("admin.key"))?;
    let roots = Roots::load(&pki.join("ca.crt"))?;
    let (mut last, mut longest) = (since, Duration::ZERO);
    loop {
        // A client each: the connection of an earlier one may be to the former leader.
        let client = Client::remote(ConnectOptions {
            servers: ServerList::new(vec![SocketAddr::new(API, API_PORT).to_string()]),
            roots: roots.clone(),
            identity: Some(identity.clone()),
        })?;
        let start = Instant::now();
        let asked = client.call(Method::GET, "/livez", None);
        if let Ok(Ok(_)) = timeout(Duration::from_millis(200), asked).await {
            longest = longest.max(start.duration_since(last));
            last = start;
            if start.duration_since(since) > Duration::from_secs(3) {
                let holder = host_at(cluster, API, &SERVERS)?;
                if holder != former {
                    return Ok((holder, longest));
                }
            }
        }
        ensure!(start.duration_since(since) < STEP_MAX, "the API's address does not move");
        sleep(Duration::from_millis(20)).await;
    }
}
