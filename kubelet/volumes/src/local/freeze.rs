//! Pauses the writers of a volume, using the volume [`guard`].
//!
//! Fencing need not wait for a freeze to end: it cuts off no local volume, and a frozen process
//! that is killed never runs again.

mod cgroup;
pub mod guard;

use std::{io, process::Stdio, time::Duration};

use kontiki_base::tasks::TaskKind;
use kontiki_kubelet_core::resources::hierarchy::Hierarchy;
use kontiki_kubelet_runtime::protect;
use kontiki_replication::Side;
use kontiki_transfer::PauseTooLong;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    sync::oneshot,
    time::{Instant, timeout},
};

use self::{
    cgroup::Freezer,
    guard::{FREEZE, PAUSE_MAX, Writers},
};
use super::{image::Image, plan};
use crate::{VolumeManager, in_background, storage::in_use::Use};

/// How long after its own deadline a volume guard is killed.
const GRACE: Duration = Duration::from_secs(5);

impl VolumeManager {
    /// Sets the cgroup hierarchy, and thaws the pods that an earlier kubelet left frozen.
    pub fn set_cgroups(&self, hierarchy: Hierarchy) {
        if self.local_volumes.cgroups.set(hierarchy).is_ok() {
            let cgroups = device_users(self)
                .filter_map(|volume_use| cgroup_of(self, &volume_use).ok())
                .collect();
            Writers { image: None, cgroups }.thaw();
        }
    }
}

pub(super) fn device_users(manager: &VolumeManager) -> impl Iterator<Item = Use> {
    device_uses(manager).filter(|volume_use| !volume_use.is_torn_down)
}

/// Returns the uses of local and replicated block volumes, including those whose tear-down is under way.
pub(super) fn device_uses(manager: &VolumeManager) -> impl Iterator<Item = Use> {
    manager.storage.list().into_iter().filter(move |volume_use| {
        let volume = &volume_use.record.volume;
        let node = &manager.node.name;
        volume.is_block()
            && volume.persistent_volume().is_some_and(|found| {
                plan::is_made_here(found, node) || Side::on_node(found, node).is_some()
            })
            && volume_use.record.ready.is_some()
    })
}

fn cgroup_of(manager: &VolumeManager, user: &Use) -> io::Result<String> {
    let volume = &user.record.volume;
    let hierarchy = manager.local_volumes.cgroups.get();
    let mut paths = hierarchy.into_iter().flat_map(|all| all.pod_in_each_class(&volume.pod_uid));
    paths.find(|path| Freezer::open(path).is_ok()).ok_or_else(|| {
        io::Error::other(format!(
            "cannot pause pod {}/{}: it is starting or ending, or the node has no cgroup freezer",
            volume.pod_namespace, volume.pod_name
        ))
    })
}

/// Returns the writers of an image that is attached.
pub(super) fn writers(manager: &VolumeManager, volume: &str, image: &Image) -> io::Result<Writers> {
    if image.mount_point.is_some() {
        return Ok(Writers { image: Some(image.file.clone()), cgroups: Vec::new() });
    }
    let users =
        device_users(manager).filter(|volume_use| volume_use.record.volume.spec_name() == volume);
    let mut cgroups =
        users.map(|volume_use| cgroup_of(manager, &volume_use)).collect::<io::Result<Vec<_>>>()?;
    // A pod may name the same claim twice.
    cgroups.dedup();
    Ok(Writers { image: None, cgroups })
}

/// Runs `work` with the writers frozen, and fails unless they stayed frozen throughout. Dropping
/// the future thaws them.
pub(super) async fn during<T>(
    manager: &VolumeManager,
    writers: &Writers,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    if *writers == Writers::default() {
        return work.await;
    }
    let started = Instant::now();
    let mut child = spawn(writers)?;
    let mut input = child.stdin.take().expect("it is piped");
    let mut output = child.stdout.take().expect("it is piped");
    if let (Some(pid), Some(cgroups)) = (child.id(), manager.local_volumes.cgroups.get()) {
        Box::pin(protect::move_guard("volume-guard", pid.cast_signed(), cgroups)).await;
    }
    let (sender, ended) = oneshot::channel();
    let writers = writers.clone();
    manager.node.tasks.spawn_infallible(TaskKind::logged("volume guard"), async move {
        let _ = sender.send(supervise(child, writers).await);
    });
    let mut outcome = Err(io::Error::other("the guard has ended before the copy"));
    if input.write_u8(FREEZE).await.is_ok() && output.read_u8().await.ok() == Some(FREEZE) {
        tokio::select! {
            _ = output.read_u8() => {}
            done = work => outcome = done,
        }
    }
    drop(input);
    match ended.await.map_err(io::Error::other)? {
        Ok(()) => outcome,
        // The volume guard thawed the writers at its deadline, or was killed after the deadline.
        Err(_) if started.elapsed() >= PAUSE_MAX => Err(too_long("the copy was given up after")),
        Err(error) => Err(error),
    }
}

/// Returns the error for a copy that would pause writers for too long. The message gives the time
/// limit after `what_happened`.
pub(super) fn too_long(what_happened: &str) -> io::Error {
    let remedy = "stop the pod for the copy, or, if the volume is not replicated, keep the node's data on XFS or Btrfs";
    PauseTooLong::new(&format!("{what_happened} {PAUSE_MAX:?}; {remedy}")).into()
}

fn spawn(writers: &Writers) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("volume-guard").args(&writers.cgroups);
    if let Some(image) = &writers.image {
        command.arg("--image").arg(image);
    }
    // The volume guard must not receive signals that are meant for the agent.
    command.process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
}

async fn supervise(mut child: Child, writers: Writers) -> io::Result<()> {
    if timeout(PAUSE_MAX + GRACE, child.wait()).await.is_err() {
        let _ = child.start_kill();
    }
    let ended = child.wait_with_output().await?;
    let reason = match ended.status.code() {
        Some(0) => return Ok(()),
        // Nothing is thawed after exit code 1: the volume guard has undone its own freeze, and a
        // freeze by another program must stay in place.
        Some(1) => String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        _ => {
            in_background(move || {
                writers.thaw();
                Ok(())
            })
            .await?;
            format!("its guard has ended with {}", ended.status)
        }
    };
    Err(io::Error::other(format!("cannot keep the volume frozen: {reason}")))
}
