//! Everything is deleted, and nothing is left.

use std::{fs, path::Path, time::Duration};

use kontiki_api::k8s_openapi::api::core::v1::Namespace;
use kontiki_lab::view::View;
use kontiki_testkit::Wait;
use tokio::time::Instant;

use super::{NAMESPACE, Stage, WORKERS};

/// How long nodes may take to clean up after deleted pods, which they do asynchronously.
const TIDY_MAX: Duration = Duration::from_secs(60);

/// The stop timeout, which is long enough for a service to finish its requests.
const STOP_MAX: Duration = Duration::from_secs(15);

pub(super) async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.progress.heading("10. Everything is deleted");
    let start = Instant::now();
    let words = ["delete", "deployment", "client", "-n", NAMESPACE];
    stage.progress.output(&stage.cluster.kontiki(&words)?);
    let words = ["delete", "namespace", NAMESPACE];
    stage.progress.output(&stage.cluster.kubectl_or_kontiki(&words)?);
    let gone = |view: &View| view.pods.namespace(NAMESPACE).is_empty().then_some(());
    let ((), took) = stage.until("all pods are gone", start, gone).await?;
    stage.progress.log(&format!("all pods are gone after {took:.1?}"));
    let mut left = left_on_workers(stage)?;
    let wait = Wait::new("the workers are empty", TIDY_MAX.saturating_sub(took));
    while !left.is_empty() && wait.next_try().await {
        left = left_on_workers(stage)?;
    }
    stage.expect_or_show(left.is_empty(), "nothing is left on the workers", &left);
    let namespace = stage.client.find::<Namespace>("", NAMESPACE).await?;
    stage.expect(namespace.is_none(), "the namespace is gone");
    stage.progress.log("every server and agent is asked to end");
    let problems = stage.cluster.stop(STOP_MAX).await;
    stage.expect_or_show(problems.is_empty(), "all ended in good order", &problems);
    Ok(())
}

/// Lists what the app left on the workers: containers, cgroups, rules, mounts and interfaces.
fn left_on_workers(stage: &Stage) -> anyhow::Result<Vec<String>> {
    let mut left = Vec::new();
    for name in WORKERS {
        let host = stage.cluster.lab().host(name)?;
        let containers = stage.cluster.containers(name)?;
        left.extend(containers.iter().map(|container| format!("{name}: container {container}")));
        for root in ["/sys/fs/cgroup/memory", "/sys/fs/cgroup"] {
            let pods = format!("{root}{}", host.pods_cgroup());
            left.extend(groups(Path::new(&pods)).map(|group| format!("{name}: cgroup {group}")));
        }
        let rules = host.run(&["nft", "list", "table", "inet", "kontiki"])?;
        let ours = rules.lines().filter(|line| line.contains(". 30080"));
        left.extend(ours.map(|line| format!("{name}: rule {}", line.trim())));
        let mounts = host.run(&["cat", "/proc/mounts"])?;
        let is_of_pod = |line: &&str| line.contains(" /var/lib/") && line.contains("/pods/");
        let pods = mounts.lines().filter(is_of_pod);
        left.extend(pods.map(|line| format!("{name}: mount {line}")));
        let links = host.run(&["ip", "-o", "link"])?;
        let pods = links.lines().filter(|line| line.contains("veth"));
        left.extend(pods.map(|line| format!("{name}: interface {line}")));
    }
    Ok(left)
}

fn groups(parent: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let names = directories.map(|entry| entry.file_name().to_string_lossy().into_owned());
    // The cgroups of QoS classes remain, so only pod cgroups count.
    names.filter(|name| name.contains("pod"))
}
