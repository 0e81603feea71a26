//! Stops the pods of a node without their kubelet, as gently as it would. They are not removed, so
//! that the old kubelet finds their history if the user goes back.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use anyhow::{Result, bail};
use futures::future::join_all;
use k8s_cri::v1 as cri;
use kontiki_kubelet::{runtime::Runtime, volumes::filesystem::mounts_below};
use rustix::mount::{UnmountFlags, unmount};

const DEFAULT_GRACE: Duration = Duration::from_secs(30);
const GRACE_MIN: Duration = Duration::from_secs(2);
const GRACE_ANNOTATION: &str = "io.kubernetes.pod.terminationGracePeriod";
const PRE_STOP_ANNOTATION: &str = "io.kubernetes.container.preStopHandler";
const POD_UID_LABEL: &str = "io.kubernetes.pod.uid";
/// The kinds of volumes whose other end may be a pod, as the folders of a kubelet name them.
const SERVED_VOLUMES: [&str; 3] = ["kubernetes.io~csi", "kubernetes.io~iscsi", "kubernetes.io~nfs"];

/// The `preStop` commands by the UID of the pod and the name of the container. Kubernetes' kubelet
/// notes them in its containers, so only those of Kontiki need this.
pub(crate) type Hooks = BTreeMap<(String, String), Vec<String>>;

pub(crate) struct Stopper<'a> {
    pub(crate) runtime: &'a Runtime,
    /// Replaces the pods' own grace periods.
    pub(crate) grace: Option<Duration>,
    pub(crate) hooks: &'a Hooks,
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
            unmount_below(&folder_of(sandbox))?;
        }
        unmount_below(&folder.join("plugins/kubernetes.io"))?;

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
        join_all(containers.iter().map(|container| self.stop_container(container))).await;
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

    async fn stop_container(&self, container: &cri::Container) {
        let own_grace =
            container.annotations.get(GRACE_ANNOTATION).and_then(|text| text.parse().ok());
        let grace = self.grace.or(own_grace.map(Duration::from_secs)).unwrap_or(DEFAULT_GRACE);
        let began = tokio::time::Instant::now();
        if let Some(command) = self.pre_stop_command(container) {
            // As in a kubelet, a hook that fails does not keep the container running.
            let _ = self.runtime.exec(&container.id, &command, Some(grace.max(GRACE_MIN))).await;
        }
        let remaining = grace.saturating_sub(began.elapsed()).max(GRACE_MIN);
        let _ = self.runtime.stop_container(&container.id, remaining).await;
    }

    fn pre_stop_command(&self, container: &cri::Container) -> Option<Vec<String>> {
        if let Some(text) = container.annotations.get(PRE_STOP_ANNOTATION) {
            let hook: serde_json::Value = serde_json::from_str(text).ok()?;
            return serde_json::from_value(hook["exec"]["command"].clone()).ok();
        }
        let pod = container.labels.get(POD_UID_LABEL)?.clone();
        self.hooks.get(&(pod, container.metadata.as_ref()?.name.clone())).cloned()
    }
}

pub(crate) fn is_ready(sandbox: &cri::PodSandbox) -> bool {
    sandbox.state == cri::PodSandboxState::SandboxReady as i32
}

/// Unmounts everything at or below a path, and deletes nothing.
pub(crate) fn unmount_below(path: &Path) -> Result<()> {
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
