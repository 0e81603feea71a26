//! Pods that take all they can get of one resource. The nodes stay ready, the right pod is stopped or
//! limited, and another pod answers every request. `--no-capture` shows how fast it does.

#![expect(clippy::print_stdout, reason = "the latencies are for the reader")]

mod client;
mod stage;

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use kontiki_api::{k8s_openapi::api::core::v1::Pod, typed::Object};
use kontiki_base::tasks::Tasks;
use kontiki_lab::{cluster::Cluster, view::is_ready};
use kontiki_testkit::{Wait, eventually};
use tokio::time::sleep;

use self::stage::{SERVER, STEP_MAX, Stage, WORKER, number};

/// Node, pod, what it does, the resource for which it is evicted, the taint.
const EVICTED: [[&str; 5]; 7] = [
    [WORKER, "memory", "allocate", "memory", "memory-pressure"],
    [WORKER, "processes", "fork", "pids", "pid-pressure"],
    [WORKER, "layer", "write /file", "ephemeral-storage", "disk-pressure"],
    [SERVER, "store-volume", "write /data/file", "ephemeral-storage", "disk-pressure"],
    [WORKER, "inodes", "create /data", "inodes", "disk-pressure"],
    [SERVER, "store-layer", "fallocate /file", "ephemeral-storage", "disk-pressure"],
    [SERVER, "store-again", "fallocate /data/file", "ephemeral-storage", "disk-pressure"],
];

#[test]
fn nodes_withstand_hostile_pods() -> Result<()> {
    let cluster = Cluster::builder().agents_on(&[SERVER]).workers(1).own_disks().build()?;
    let network = cluster.lab().lan().network()?;
    let outcome = network.run(|| Ok(network.runtime(1)?.block_on(run(&cluster))))?;
    for host in cluster.lab().hosts() {
        let log = fs::read_to_string(host.disk().join("kontiki.log")).unwrap_or_default();
        log.lines()
            .filter(|line| !line.contains("INFO"))
            .for_each(|line| println!("{} {line}", host.name()));
    }
    outcome
}

async fn run(cluster: &Cluster) -> Result<()> {
    let tasks = Tasks::new();
    let stage = Stage::start(cluster, &tasks).await?;
    stage.measure(WORKER, "before", async { Ok(String::new()) }).await?;
    let pod = stage.prepare(WORKER, "logs", "log").await?;
    stage.measure(WORKER, "logs", logs_are_rotated(&stage, &pod)).await?;
    stage.delete(&pod).await?;
    for [node, name, arguments, resource, taint] in EVICTED {
        let pod = stage.prepare(node, name, arguments).await?;
        let evicted = is_evicted(&stage, &pod, node, resource, taint);
        stage.measure(node, name, evicted).await?;
        let log = fs::read_to_string(cluster.lab().host(SERVER)?.disk().join("kontiki.log"))?;
        ensure!(
            !log.contains("the disk of the data folder is full"),
            "{name}: the store has no space"
        );
    }
    for name in ["ports", "connections"] {
        let pod = stage
            .prepare(WORKER, name, &format!("{name} {}", cluster.lab().lan().address()))
            .await?;
        stage.measure(WORKER, name, connections_are_limited(&stage, &pod)).await?;
        stage.delete(&pod).await?;
    }
    for node in [SERVER, WORKER] {
        stage.until(&format!("web-{node}"), is_ready).await?;
    }
    tasks.stop().await;
    Ok(())
}

async fn is_evicted(
    stage: &Stage<'_>,
    pod: &Pod,
    node: &str,
    resource: &str,
    taint: &str,
) -> Result<String> {
    let earlier = stage.nodes.lock().expect("no panics").len();
    stage.release(pod)?;
    let failed =
        stage.until(pod.name(), |pod| pod.to_value()["status"]["phase"] == "Failed").await?;
    let status = failed.to_value()["status"].take();
    let state = &status["containerStatuses"][0]["state"];
    if resource == "memory" && state["terminated"]["reason"] == "OOMKilled" {
        // The OOM killer ended the pod before the kubelet evicted it.
        return Ok("OOMKilled".to_owned());
    }
    let expected = format!("The node was low on resource: {resource}.");
    ensure!(
        status["reason"] == "Evicted" && status["message"].to_string().contains(&expected),
        "{status}"
    );
    eventually("the node is tainted", STEP_MAX, async || {
        let nodes = stage.nodes.lock().expect("no panics");
        let versions = nodes[earlier..].iter().filter(|one| one.name() == node);
        let mut taints = versions.filter_map(|one| one.spec.as_ref()?.taints.as_ref()).flatten();
        ensure!(taints.any(|one| one.key.ends_with(taint)), "{node} never had the taint {taint}");
        Ok("Evicted".to_owned())
    })
    .await
}

/// The pod logs more than the disk holds, and goes on running.
async fn logs_are_rotated(stage: &Stage<'_>, pod: &Pod) -> Result<String> {
    let (data, uid, mut peak) = (stage.data(WORKER)?, pod.uid(), 0);
    let pods = data.join("kubelet/root-dir/pods");
    let done = pods.join(format!("{uid}/volumes/kubernetes.io~empty-dir/data/done"));
    stage.release(pod)?;
    let mut sample = || {
        let files = fs::read_dir(data.join(format!("logs/default_logs_{uid}/main")))?;
        peak =
            files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>().max(peak);
        ensure!(done.exists(), "the pod does not get to its end");
        Ok(())
    };
    let wait = Wait::new("the pod has logged all", STEP_MAX).every(Duration::from_millis(50));
    while let Err(seen) = sample() {
        wait.again(seen).await?;
    }
    stage.until(pod.name(), is_ready).await?;
    Ok(format!("at most {} of 1200 MB on the disk", peak / 1_000_000))
}

/// Checks that the pod is limited before it has used up all source ports or conntrack entries.
async fn connections_are_limited(stage: &Stage<'_>, pod: &Pod) -> Result<String> {
    let host = stage.cluster.lab().host(WORKER)?;
    let network = host.network()?;
    let path = |name: &str| format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
    let setting = |name: &str| number(&network.run(|| fs::read_to_string(path(name)))?, "");
    // Keep UDP conntrack entries as long as TCP entries. On a slow machine they would otherwise
    // expire as fast as they are created.
    network.run(|| fs::write(path("udp_timeout"), "120"))?;
    host.run(&["conntrack", "-F"])?;
    stage.release(pod)?;
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone()).unwrap_or_default();
    eventually("the pod is limited", STEP_MAX, async || {
        let log = fs::read_to_string(host.disk().join("kontiki.log"))?;
        ensure!(
            log.contains(&format!("new ones are dropped pod={address}")),
            "the pod is not limited"
        );
        Ok(())
    })
    .await?;
    // Give the pod time to take the remaining entries, in case the limit does not work.
    sleep(Duration::from_secs(2)).await;
    let (taken, all) = match pod.name() {
        "ports" => (host.run(&["conntrack", "-L", "-p", "udp"])?.lines().count() as u64, 64_512),
        _ => (setting("count")?, setting("max")?),
    };
    ensure!(taken < all / 100 * 95, "{taken} of {all} are taken");
    Ok(format!("limited at {taken} of {all}"))
}
