//! Stops the pods of a node without their kubelet, as gently as it would. They are not removed, so
//! that the old kubelet finds their history if the user goes back.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, bail};
use futures::future::join_all;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, time::seconds_or_zero};
use kontiki_kubelet::{runtime::Runtime, volumes::filesystem::mounts_below};
use rustix::mount::{UnmountFlags, unmount};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::systemd;

const DEFAULT_GRACE: Duration = Duration::from_secs(30);
const GRACE_MIN: Duration = Duration::from_secs(2);
const GRACE_ANNOTATION: &str = "io.kubernetes.pod.terminationGracePeriod";
const POD_UID_LABEL: &str = "io.kubernetes.pod.uid";
/// The mirror of a static pod has another UID than the runtime knows, and names that one here.
const STATIC_UID_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The kinds of volumes whose other end may be a pod, as the folders of a kubelet name them.
const SERVED_VOLUMES: [&str; 3] = ["kubernetes.io~csi", "kubernetes.io~iscsi", "kubernetes.io~nfs"];

/// What a runtime does not know about the end of a container.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ending {
    pod_uid: String,
    container: String,
    pre_stop_command: Option<Vec<String>>,
    /// Whether it is an init container, which is stopped after the others.
    is_sidecar: bool,
}

impl Ending {
    /// Returns the endings of those containers of a pod that need more than a signal.
    pub(crate) fn of(pod: &Pod) -> impl Iterator<Item = Ending> {
        let spec = pod.spec.clone().unwrap_or_default();
        let sidecars =
            spec.init_containers.into_iter().flatten().map(|container| (container, true));
        let all = sidecars.chain(spec.containers.into_iter().map(|container| (container, false)));
        let endings = all.map(|(container, is_sidecar)| Ending {
            pod_uid: pod.annotation(STATIC_UID_ANNOTATION).unwrap_or(pod.uid()).to_owned(),
            container: container.name,
            pre_stop_command: container.lifecycle.and_then(|hooks| hooks.pre_stop?.exec?.command),
            is_sidecar,
        });
        endings.filter(|ending| ending.is_sidecar || ending.pre_stop_command.is_some())
    }
}

pub(crate) struct Stopper<'a> {
    pub(crate) runtime: &'a Runtime,
    /// Replaces the pods' own grace periods.
    pub(crate) grace: Option<Duration>,
    pub(crate) endings: &'a [Ending],
}

impl Stopper<'_> {
    /// Stops all pods, those that others depend on last. `folder` is their kubelet's.
    pub(crate) async fn stop_all(&self, folder: &Path) -> Result<()> {
        // File systems have to be flushed and unmounted while the pods that serve them still run.
        let folder = fs::canonicalize(folder).unwrap_or_else(|_| folder.to_owned());
        let folder_of = |sandbox: &cri::PodSandbox| {
            folder
                .join("pods")
                .join(sandbox.labels.get(POD_UID_LABEL).map_or("none", String::as_str))
        };
        let has_served_volume = |sandbox: &cri::PodSandbox| {
            let lists = ["volumes", "volumeDevices"].map(|list| folder_of(sandbox).join(list));
            lists.iter().any(|list| SERVED_VOLUMES.iter().any(|kind| list.join(kind).exists()))
        };
        self.stop(&has_served_volume).await?;
        let sandboxes = self.runtime.sandboxes(None).await?;
        for sandbox in sandboxes.iter().filter(|sandbox| has_served_volume(sandbox)) {
            unmount_below(&folder_of(sandbox)).await?;
        }
        unmount_below(&folder.join("plugins/kubernetes.io/csi")).await?;
        unmount_below(&folder.join("plugins/kubernetes.io/iscsi")).await?;

        // The pods of a network plugin use the host's network, and have to release the others'.
        let mut with_own_network = Vec::new();
        for sandbox in sandboxes {
            let status = self.runtime.sandbox_status(&sandbox.id).await?;
            let options = status.and_then(|status| status.linux?.namespaces?.options);
            if options.is_none_or(|options| options.network != cri::NamespaceMode::Node as i32) {
                with_own_network.push(sandbox.id);
            }
        }
        self.stop(&|sandbox| with_own_network.contains(&sandbox.id)).await?;
        self.stop(&|_| true).await
    }

    pub(crate) async fn stop(&self, is_wanted: &dyn Fn(&cri::PodSandbox) -> bool) -> Result<()> {
        let runtime = self.runtime;
        let mut sandboxes = runtime.sandboxes(None).await?;
        sandboxes.retain(|sandbox| is_wanted(sandbox));
        let mut containers = runtime.containers(None).await?;
        containers.retain(|container| {
            container.state == cri::ContainerState::ContainerRunning as i32
                && sandboxes.iter().any(|sandbox| sandbox.id == container.pod_sandbox_id)
        });
        let stop_pod = async |sandbox: &cri::PodSandbox| {
            let began = Instant::now();
            let own = containers.iter().filter(|container| container.pod_sandbox_id == sandbox.id);
            let (sidecars, others): (Vec<_>, Vec<_>) = own.partition(|container| {
                self.ending(container).is_some_and(|ending| ending.is_sidecar)
            });
            for group in [others, sidecars] {
                join_all(group.into_iter().map(|container| self.stop_container(container, began)))
                    .await;
            }
        };
        join_all(sandboxes.iter().map(stop_pod)).await;
        // This kills the containers that are left. It also fails if only the network plugin does,
        // which may need an API that is gone; so what counts is that nothing runs afterwards.
        let stops = sandboxes.iter().map(|sandbox| runtime.stop_pod_sandbox(&sandbox.id));
        let problem = join_all(stops).await.into_iter().find_map(Result::err);
        let now = runtime.sandboxes(None).await?;
        let running = now.iter().find(|sandbox| is_ready(sandbox) && is_wanted(sandbox));
        let Some(running) = running else { return Ok(()) };
        let name = running.metadata.as_ref().map_or("", |metadata| &metadata.name);
        let cause = problem.map(|error| format!(": {}", error.message())).unwrap_or_default();
        bail!("the pod {name} still runs{cause}")
    }

    /// Stops a container within the grace period of its pod, which `began` earlier.
    async fn stop_container(&self, container: &cri::Container, began: Instant) {
        let own_grace =
            container.annotations.get(GRACE_ANNOTATION).and_then(|text| text.parse().ok());
        let grace = self.grace.or(own_grace.map(seconds_or_zero)).unwrap_or(DEFAULT_GRACE);
        let remaining = || grace.saturating_sub(began.elapsed()).max(GRACE_MIN);
        if let Some(command) =
            self.ending(container).and_then(|ending| ending.pre_stop_command.as_ref())
        {
            // As in a kubelet, a hook that fails does not keep the container running.
            let _ = self.runtime.exec(&container.id, command, Some(remaining())).await;
        }
        let _ = self.runtime.stop_container(&container.id, remaining()).await;
    }

    fn ending(&self, container: &cri::Container) -> Option<&Ending> {
        let pod_uid = container.labels.get(POD_UID_LABEL)?;
        let name = &container.metadata.as_ref()?.name;
        self.endings.iter().find(|ending| ending.pod_uid == *pod_uid && ending.container == *name)
    }
}

pub(crate) fn is_ready(sandbox: &cri::PodSandbox) -> bool {
    sandbox.state == cri::PodSandboxState::SandboxReady as i32
}

/// Unmounts everything at or below a path, and deletes nothing.
pub(crate) async fn unmount_below(path: &Path) -> Result<()> {
    // A kubelet keeps each block volume busy with a loop device on its mount.
    let mounts = mounts_below(path)?;
    for device in fs::read_dir("/sys/block").into_iter().flatten().flatten() {
        let file = fs::read_to_string(device.path().join("loop/backing_file")).unwrap_or_default();
        if mounts.iter().any(|mount| mount.path == Path::new(file.trim_end())) {
            let device = Path::new("/dev").join(device.file_name());
            systemd::run(Path::new("losetup"), &[Path::new("--detach"), &device], "").await?;
        }
    }
    let mut problem = None;
    for mount in mounts_below(path)?.iter().rev() {
        problem = unmount(&mount.path, UnmountFlags::NOFOLLOW).err().or(problem);
    }
    let cause = problem.map(|error| format!(": {error}")).unwrap_or_default();
    match mounts_below(path)?.first() {
        None => Ok(()),
        Some(left) => {
            bail!(
                "cannot unmount {}{cause}; end what uses it, and run this again",
                left.path.display()
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn only_sidecars_and_containers_with_a_command_have_an_ending() {
        let hook = json!({"preStop": {"exec": {"command": ["flush"]}}});
        let mirror = json!({"uid": "1", "annotations": {"kubernetes.io/config.mirror": "2"}});
        let pod = json!({"metadata": mirror, "spec": {
            "initContainers": [{"name": "proxy", "restartPolicy": "Always"}],
            "containers": [{"name": "db", "lifecycle": hook}, {"name": "plain"}],
        }});
        let pod = Pod::from_value(pod).unwrap();
        let summary =
            |ending: Ending| (ending.container, ending.is_sidecar, ending.pre_stop_command);
        let expected =
            [("proxy".into(), true, None), ("db".into(), false, Some(vec!["flush".into()]))];
        assert_eq!(Vec::from_iter(Ending::of(&pod).map(summary)), expected);
        assert!(Ending::of(&pod).all(|ending| ending.pod_uid == "2"));
    }
}
