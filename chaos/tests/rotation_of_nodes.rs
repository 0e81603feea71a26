//! Agents follow rotations of certificates and CAs, also one that is down, and their pods go on.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_chaos::{
    cluster::{Cluster, product},
    lab::{Lab, Options, SHARED_DISK},
};
use kontiki_json::Value;
use tokio::time::{Instant, sleep};

/// The server is a node too.
const SERVER: &str = "s1";
const WORKERS: [&str; 2] = ["w1", "w2"];
const HOSTS: [&str; 3] = [SERVER, WORKERS[0], WORKERS[1]];
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const MANIFEST: &str = r"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: 'kontiki.dev/demo-web:v1'}]
";

#[test]
fn agents_follow_rotations_and_their_pods_go_on() -> Result<()> {
    let hosts = HOSTS.map(str::to_owned).to_vec();
    let lab = Lab::start(&Options { hosts, folder: PathBuf::from("/var/tmp"), keep_disks: false })?;
    let cluster = Cluster::new(lab, product()?, &[SERVER], &WORKERS)?;
    cluster.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let [first, second] = WORKERS;
    start(cluster, SERVER, &["server"])?;
    let file =
        |host: &str, name: &str| anyhow::Ok(fs::read_to_string(cluster.data(host)?.join(name))?);
    let token = until("there is a token", || file(SERVER, "agent-token")).await?;
    for worker in WORKERS {
        join(cluster, worker, &token)?;
    }
    let manifest = cluster.lab().folder().join("web.yaml");
    fs::write(&manifest, MANIFEST)?;
    cluster.kontiki(&["apply", "-f", &manifest.display().to_string()])?;
    let pods = until("all pods run", || containers(cluster)).await?;
    let serve_logs =
        || pods.iter().try_for_each(|(pod, _)| cluster.kontiki(&["logs", pod]).map(drop));
    until("kubelets serve logs", serve_logs).await?;
    until("all hosts have reported", || current(cluster, &HOSTS)).await?;

    let old_key = file(first, "pki/kubelet.key")?;
    let said = cluster.kontiki(&["rotate", "certificates"])?;
    ensure!(said.contains("3 of 3 hosts") && file(first, "pki/kubelet.key")? != old_key, "{said}");
    serve_logs()?;

    // The command is interrupted while an agent is down.
    stop(cluster, second).await?;
    let interrupted = cluster.kontiki(&["rotate", "ca", "--timeout=0s"]);
    ensure!(interrupted.is_ok() || format!("{interrupted:?}").contains("the rotation goes on"));
    until("the running hosts follow", || current(cluster, &[SERVER, first])).await?;
    let refusal = cluster.kontiki(&["rotate", "ca", "--retire"]).err().context("it has retired")?;
    ensure!(refusal.to_string().contains("may be locked out: w2."), "{refusal}");
    join(cluster, second, &token)?;
    until("the other agent follows", || current(cluster, &HOSTS)).await?;
    until("its kubelet serves logs", serve_logs).await?;

    cluster.kontiki(&["rotate", "ca", "--retire"])?;
    serve_logs()?;
    let ca = file(SERVER, "pki/ca.crt")?;
    until("agents and pods trust only the new CA", || {
        ensure!(file(first, "pki/ca.crt")? == ca && file(second, "pki/ca.crt")? == ca, "an agent");
        let find = "cat /var/lib/kontiki/kubelet/pods/*/volumes/*projected/*/ca.crt";
        ensure!(cluster.lab().host(first)?.run(&["sh", "-c", find])?.trim() == ca.trim(), "a pod");
        Ok(())
    })
    .await?;

    // One agent starts with its old token. The other joins again, as one must that missed it all.
    for worker in WORKERS {
        stop(cluster, worker).await?;
    }
    join(cluster, first, &token)?;
    fs::remove_dir_all(cluster.data(second)?.join("pki"))?;
    join(cluster, second, &file(SERVER, "agent-token")?)?;
    until("both agents are back", serve_logs).await?;
    ensure!(until("all pods run", || containers(cluster)).await? == pods, "a pod was restarted");
    cluster.check_alive()
}

fn start(cluster: &Cluster, host: &str, words: &[&str]) -> Result<()> {
    let cgroup = format!("--cgroup-root={}", cluster.lab().host(host)?.pods_cgroup());
    let words = words.iter().copied().chain([cgroup.as_str()]).chain(SHARED_DISK);
    cluster.start(host, &words.map(str::to_owned).collect::<Vec<_>>())
}

fn join(cluster: &Cluster, host: &str, token: &str) -> Result<()> {
    let server = cluster.lab().host(SERVER)?.address().to_string();
    start(cluster, host, &["agent", "--join", &server, "--token", token])
}

async fn stop(cluster: &Cluster, host: &str) -> Result<()> {
    let status = cluster.daemon(host).context("an agent")?.stop(STEP_MAX).await;
    ensure!(status.success(), "{host} ended with {status}");
    Ok(())
}

/// The pod of each host with its running container.
fn containers(cluster: &Cluster) -> Result<Vec<(String, String)>> {
    let list: Value = serde_json::from_str(&cluster.kontiki(&["get", "pods", "-o", "json"])?)?;
    let running = |pod: &Value| {
        let container = &pod["status"]["containerStatuses"][0];
        let id = container["containerID"].as_str().filter(|_| container["ready"] == true)?;
        Some((pod["metadata"]["name"].as_str()?.to_owned(), id.to_owned()))
    };
    let all: Vec<_> = list["items"].as_array().into_iter().flatten().filter_map(running).collect();
    ensure!(all.len() == HOSTS.len(), "only {all:?}");
    Ok(all)
}

/// Fails unless these hosts have reported current certificates.
fn current(cluster: &Cluster, names: &[&str]) -> Result<()> {
    let status = cluster.kontiki(&["rotate", "status", "-o", "json"])?;
    let hosts = serde_json::from_str::<Value>(&status)?["hosts"].take();
    let is_current = |name: &&str| {
        let mut all = hosts.as_array().into_iter().flatten();
        all.any(|host| {
            host["name"] == *name && host["state"] == "current" && host["expires"].is_i64()
        })
    };
    ensure!(names.iter().all(is_current), "{hosts}");
    Ok(())
}

async fn until<T>(what: &str, mut look: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + STEP_MAX;
    loop {
        match look() {
            Ok(found) => return Ok(found),
            Err(error) => ensure!(Instant::now() < deadline, "timeout until {what}: {error:#}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}
