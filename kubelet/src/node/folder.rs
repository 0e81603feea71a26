//! What the kubelet does when somebody has unmounted, covered or replaced `/var/lib/kubelet`.
//!
//! The volumes of its pods went with that mount, so a container would start with empty directories.
//! Mounting again does not help, because running drivers would publish into the former mount.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use k8s_cri::v1 as cri;
use kontiki_base::{backoff::Backoff, fs::write_atomic};
use kontiki_kubelet_core::{labels, spec::DEFAULT_GRACE_PERIOD};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    fencing,
    node::context::Context,
    options::Options,
    runtime::Error,
    volumes::{
        plugin_folder::{self, Identity},
        prepare_plugin_root,
    },
};

pub(crate) const LOST: &str = "/var/lib/kubelet was unmounted or covered; reboot the node";
const RECORD: &str = "identity.json";
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// No pod of the node starts while the others are being stopped.
const GRACE_MAX: Duration = Duration::from_secs(60);

/// The mount as this start of the kubelet found or made it.
pub(crate) struct FolderMount {
    identity: Option<Arc<Identity>>,
    former: Former,
}

/// What a start has found of the mount that running pods have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Former {
    /// It is intact, or there was none.
    Intact,
    /// Drivers still publish into it, but this start has to use other paths.
    Covered,
    Gone,
}

impl FolderMount {
    /// Mounts the folder or links to it. Also returns the path for calls of drivers.
    pub(crate) fn prepare(options: &Options) -> (Self, PathBuf) {
        let data_dir = &options.data_dir;
        let well_known = options.well_known_dir.as_deref();
        let former = well_known.map_or(Former::Intact, |path| find_former(options, path));
        if former == Former::Gone {
            // A start that is interrupted must not forget the pods, even if the numbers are reused.
            write_record(options, None);
        }
        let plugin_root =
            prepare_plugin_root(data_dir, well_known, options.may_mount_well_known_dir);
        let identity = well_known.and_then(|path| Identity::read(data_dir, path)).map(Arc::new);
        (Self { identity, former }, plugin_root)
    }
}

pub(crate) async fn is_lost(context: &Context) -> bool {
    let Some(well_known) = context.options.well_known_dir.clone() else { return false };
    if context.folder_mount.former == Former::Covered {
        return true;
    }
    let data_dir = context.options.data_dir.clone();
    let identity = context.folder_mount.identity.clone();
    let check = spawn_blocking(move || {
        plugin_folder::has_lost_mount(&data_dir, &well_known)
            || identity.is_some_and(|own| !own.is_current(&data_dir, &well_known))
    });
    check.await.unwrap_or_default()
}

/// Logs a loss, and has the node's status written. Returns at once if there is no such folder.
pub(crate) async fn report_loss(context: Arc<Context>) {
    let mut was_lost = false;
    while context.options.well_known_dir.is_some() {
        sleep(CHECK_INTERVAL).await;
        if is_lost(&context).await != was_lost {
            was_lost = !was_lost;
            context.node.status.request_update();
            if was_lost {
                tracing::error!("no container can start: {LOST}");
            }
        }
    }
}

/// Returns whether the running pods have another mount than the one that is at `well_known` now.
pub fn is_replaced(run_dir: &Path, data_dir: &Path, well_known: &Path) -> bool {
    let record = fs::read(record_directory(run_dir, data_dir).join(RECORD)).unwrap_or_default();
    serde_json::from_slice::<Identity>(&record)
        .is_ok_and(|former| !former.is_current(data_dir, well_known))
}

fn find_former(options: &Options, well_known: &Path) -> Former {
    let data_dir = &options.data_dir;
    let record = fs::read(record_directory(&options.run_dir, data_dir).join(RECORD));
    match record.map(|json| serde_json::from_slice::<Identity>(&json)) {
        Ok(Ok(former)) if former.is_current(data_dir, well_known) => Former::Intact,
        Ok(Ok(former)) if former.is_covered(data_dir, well_known) => Former::Covered,
        Err(_) if !plugin_folder::has_lost_mount(data_dir, well_known) => Former::Intact,
        _ => Former::Gone,
    }
}

fn record_directory(run_dir: &Path, data_dir: &Path) -> PathBuf {
    fencing::state_directory(run_dir, data_dir).with_file_name("kubelet-mount")
}

/// Tells the next start which mount the running pods have. `None` says that theirs is gone.
fn write_record(options: &Options, identity: Option<&Identity>) {
    let directory = record_directory(&options.run_dir, &options.data_dir);
    let written = fs::create_dir_all(&directory).and_then(|()| {
        write_atomic(&directory.join(RECORD), serde_json::to_vec(&identity)?, 0o600)
    });
    if let Err(error) = written {
        tracing::warn!("cannot record the kubelet's mount in {}: {error}", directory.display());
    }
}

/// Stops the pods that still run with a mount which this start did not find, so that they begin
/// anew. After a boot there are none.
pub(crate) async fn stop_cut_off_pods(context: &Context) {
    let FolderMount { identity, former } = &context.folder_mount;
    if *former == Former::Covered {
        return;
    }
    if *former == Former::Gone {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
        while let Err(error) = stop_all(context).await {
            backoff.failed("stop the pods of a lost mount", error.message()).await;
        }
    }
    if identity.is_some() {
        write_record(&context.options, identity.as_deref());
    } else {
        let directory = record_directory(&context.options.run_dir, &context.options.data_dir);
        let _ = fs::remove_file(directory.join(RECORD));
    }
}

async fn stop_all(context: &Context) -> Result<(), Error> {
    let mut sandboxes = context.runtime.sandboxes(None).await?;
    let paths = context.options.paths();
    // An external containerd may run the pods of others too.
    sandboxes.retain(|sandbox| {
        sandbox.state() == cri::PodSandboxState::SandboxReady
            && sandbox.metadata.as_ref().is_some_and(|pod| paths.pod(&pod.uid).exists())
    });
    if !sandboxes.is_empty() {
        tracing::warn!("stopping all pods, because /var/lib/kubelet was unmounted under them");
    }
    let containers = context.runtime.containers(None).await?;
    let gentle_stops = containers.iter().filter_map(|container| {
        let sandbox = sandboxes.iter().find(|sandbox| sandbox.id == container.pod_sandbox_id)?;
        let seconds =
            sandbox.annotations.get(labels::GRACE_PERIOD).and_then(|text| text.parse().ok());
        let grace = seconds.map_or(DEFAULT_GRACE_PERIOD, Duration::from_secs);
        Some(context.runtime.stop_container(&container.id, grace.min(GRACE_MAX)))
    });
    // Containers that fail to stop are killed with their sandbox.
    join_all(gentle_stops).await;
    let stops = sandboxes.iter().map(|sandbox| context.runtime.stop_pod_sandbox(&sandbox.id));
    // A network plugin that is itself a pod fails the end of a stop, after the containers are gone.
    for error in join_all(stops).await.into_iter().filter_map(Result::err) {
        tracing::warn!("cannot stop a pod of a lost mount: {}", error.message());
    }
    Ok(())
}
