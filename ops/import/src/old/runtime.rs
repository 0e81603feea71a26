//! The old container runtime, and the static pods of the control plane in it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_cri::v1 as cri;
use kontiki_base::programs;
use kontiki_kubelet::runtime::Runtime;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixStream;

use super::Installation;
use crate::{
    pods::{Stopper, is_ready},
    steps, systemd,
};

/// An API server would wait for its watches for a minute, and their clients reconnect anyway.
const CONTROL_PLANE_GRACE: Duration = Duration::from_secs(3);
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
    systemd::spawn_detached(command).context("cannot start the containerd of k3s")
}

/// Stops the old kubelet, and keeps it from starting. The containerd of k3s is started again at once:
/// without a reader of their output, containers block as soon as they have filled a pipe.
pub(crate) async fn hold_kubelet(old: &Installation) -> Result<()> {
    old.unit.hold().await?;
    if owns_containerd(old) {
        // The one of k3s may still answer, and be about to end.
        stop_own_containerd(old).await?;
        connect(old).await?;
    }
    Ok(())
}

/// Starts the containerd of a k3s that has restarted since the import. That k3s would wait for its
/// servers forever, so to stop it interrupts nothing.
pub(crate) async fn revive(old: &Installation) -> Result<()> {
    let has_own_containerd = old.k3s.is_some() && is_embedded(old);
    if has_own_containerd && UnixStream::connect(&old.runtime_socket).await.is_err() {
        hold_kubelet(old).await?;
    }
    Ok(())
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
    let stopper = Stopper { runtime: &runtime, grace: Some(CONTROL_PLANE_GRACE), endings: &[] };
    // The kubelet may be restarting one of them at this moment.
    steps::until(RUNTIME_MAX, "cannot stop the old control plane", || async {
        stopper.stop(&is_wanted).await?;
        tokio::time::sleep(SETTLING).await;
        let mut left = runtime.sandboxes(None).await?;
        left.retain(|sandbox| is_ready(sandbox) && is_wanted(sandbox));
        ensure!(left.is_empty(), "the kubelet starts it again");
        Ok(())
    })
    .await
}
