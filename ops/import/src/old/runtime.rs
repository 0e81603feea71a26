//! Stops pods in the old container runtime. They are not removed, so that the old kubelet finds
//! their history if the user goes back.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use k8s_cri::v1 as cri;
use kontiki_base::programs;
use kontiki_kubelet::runtime::Runtime;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixStream;

use super::Installation;
use crate::steps;

/// An API server would wait for its watches for a minute, and their clients reconnect anyway.
const CONTROL_PLANE_GRACE: Duration = Duration::from_secs(3);
const DEFAULT_GRACE: Duration = Duration::from_secs(30);
const GRACE_ANNOTATION: &str = "io.kubernetes.pod.terminationGracePeriod";
const PRE_STOP_ANNOTATION: &str = "io.kubernetes.container.preStopHandler";
const RUNTIME_MAX: Duration = Duration::from_secs(30);
/// How long a kubelet may take to act on a manifest that is gone.
const SETTLING: Duration = Duration::from_millis(500);

/// Connects to the runtime. The containerd of k3s ends with k3s, so it is started again without it.
pub(crate) async fn connect(old: &Installation) -> Result<Runtime> {
    let socket = &old.runtime_socket;
    let mut started = None;
    let runtime = Runtime::new(socket);
    if owns_containerd(old) && UnixStream::connect(socket).await.is_err() {
        started = Some(start_containerd(old)?);
    }
    let limit = if started.is_some() { RUNTIME_MAX } else { Duration::ZERO };
    let failure = format!("the container runtime at {} does not answer", socket.display());
    steps::until(limit, &failure, || async { Ok(runtime.sandboxes(None).await?) }).await?;
    Ok(runtime)
}

fn owns_containerd(old: &Installation) -> bool {
    old.k3s.is_some() && old.unit.is_held() && is_embedded(old)
}

fn is_embedded(old: &Installation) -> bool {
    old.kubelet.flags.get("container-runtime-endpoint").is_none()
}

fn start_containerd(old: &Installation) -> Result<tokio::process::Child> {
    let data_dir = &old.k3s.as_ref().context("only k3s has its own containerd")?.data_dir;
    let bin = data_dir.join("data/current/bin");
    let mut search = vec![bin.clone(), bin.join("aux")];
    search.extend(std::env::split_paths(&programs::search_path()));
    let mut command = tokio::process::Command::new("containerd");
    command.env("PATH", std::env::join_paths(search)?);
    command.arg("--config").arg(data_dir.join("agent/etc/containerd/config.toml"));
    command.arg("--root").arg(data_dir.join("agent/containerd"));
    command.arg("--address").arg(&old.runtime_socket);
    command.arg("--state").arg(old.runtime_socket.with_file_name(""));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().context("cannot start the containerd of k3s")
}

/// Stops the containerd that this or an earlier command has started. k3s must not be running.
pub(crate) async fn stop_own_containerd(old: &Installation) -> Result<()> {
    if old.k3s.is_none() || !is_embedded(old) {
        return Ok(());
    }
    steps::until(RUNTIME_MAX, "the containerd of k3s does not stop", || async {
        let Ok(connection) = UnixStream::connect(&old.runtime_socket).await else { return Ok(()) };
        let pid = connection.peer_cred()?.pid().and_then(Pid::from_raw);
        kill_process(pid.context("its process is unknown")?, Signal::TERM)?;
        anyhow::bail!("it still answers")
    })
    .await
}

/// Stops static pods of the control plane, whose manifests are gone.
pub(super) async fn stop_components(old: &Installation, components: &[&str]) -> Result<()> {
    let runtime = connect(old).await?;
    let is_wanted = |sandbox: &cri::PodSandbox| {
        let is_static = sandbox
            .annotations
            .get("kubernetes.io/config.source")
            .is_some_and(|from| from == "file");
        let component = sandbox.labels.get("component").map_or("", String::as_str);
        is_static && components.contains(&component)
    };
    // The kubelet may be restarting one of them at this moment.
    steps::until(RUNTIME_MAX, "cannot stop the old control plane", || async {
        stop(&runtime, &is_wanted, Some(CONTROL_PLANE_GRACE)).await?;
        tokio::time::sleep(SETTLING).await;
        let mut left = runtime.sandboxes(None).await?;
        left.retain(|sandbox| is_ready(sandbox) && is_wanted(sandbox));
        ensure!(left.is_empty(), "the kubelet starts it again");
        Ok(())
    })
    .await
}

/// Stops all pods, each within its grace period. The kubelet must not be running.
pub(crate) async fn stop_pods(old: &Installation) -> Result<()> {
    steps::until(RUNTIME_MAX, "cannot stop the pods", || async {
        let runtime = connect(old).await?;
        // The pods of a network plugin use the host's network, and have to release the others'.
        let mut with_own_network = Vec::new();
        for sandbox in runtime.sandboxes(None).await? {
            let status = runtime.sandbox_status(&sandbox.id).await?;
            let options = status.and_then(|status| status.linux?.namespaces?.options);
            if options.is_none_or(|options| options.network != cri::NamespaceMode::Node as i32) {
                with_own_network.push(sandbox.id);
            }
        }
        stop(&runtime, &|sandbox| with_own_network.contains(&sandbox.id), None).await?;
        stop(&runtime, &|_| true, None).await
    })
    .await
}

fn is_ready(sandbox: &cri::PodSandbox) -> bool {
    sandbox.state == cri::PodSandboxState::SandboxReady as i32
}

async fn stop(
    runtime: &Runtime,
    is_wanted: &dyn Fn(&cri::PodSandbox) -> bool,
    grace: Option<Duration>,
) -> Result<()> {
    let mut sandboxes = runtime.sandboxes(None).await?;
    sandboxes.retain(|sandbox| is_wanted(sandbox));
    let mut containers = runtime.containers(None).await?;
    containers.retain(|container| {
        container.state == cri::ContainerState::ContainerRunning as i32
            && sandboxes.iter().any(|sandbox| sandbox.id == container.pod_sandbox_id)
    });
    join_all(containers.iter().map(|container| stop_container(runtime, container, grace))).await;
    // This kills the containers that are left. It also fails if only the network plugin does, which
    // may need the API that is gone; so what counts is that nothing runs afterwards.
    let stops =
        join_all(sandboxes.iter().map(|sandbox| runtime.stop_pod_sandbox(&sandbox.id))).await;
    let problem = stops.into_iter().find_map(Result::err);
    let now = runtime.sandboxes(None).await?;
    let running = now.iter().find(|sandbox| is_ready(sandbox) && is_wanted(sandbox));
    let Some(running) = running else { return Ok(()) };
    let name = running.metadata.as_ref().map_or("", |metadata| &metadata.name);
    let cause = problem.map(|error| format!(": {}", error.message())).unwrap_or_default();
    anyhow::bail!("the pod {name} still runs{cause}")
}

/// Runs a container's `preStop` command, and stops it. The old kubelet has noted both that hook and
/// the grace period in annotations.
async fn stop_container(runtime: &Runtime, container: &cri::Container, grace: Option<Duration>) {
    let annotation = |key: &str| container.annotations.get(key).map_or("", String::as_str);
    let own_grace = annotation(GRACE_ANNOTATION).parse().map(Duration::from_secs);
    let grace = grace.or(own_grace.ok()).unwrap_or(DEFAULT_GRACE);
    let began = tokio::time::Instant::now();
    let hook: serde_json::Value =
        serde_json::from_str(annotation(PRE_STOP_ANNOTATION)).unwrap_or_default();
    if let Ok(command) = serde_json::from_value::<Vec<String>>(hook["exec"]["command"].clone()) {
        // As in a kubelet, a hook that fails does not keep the container running.
        let _ = runtime.exec(&container.id, &command, Some(grace)).await;
    }
    let remaining = grace.saturating_sub(began.elapsed()).max(Duration::from_secs(2));
    let _ = runtime.stop_container(&container.id, remaining).await;
}
