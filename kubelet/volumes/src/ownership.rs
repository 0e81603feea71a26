//! Changes the group of a volume's files to the pod's `fsGroup`.

use std::{
    fs::{self, Metadata},
    io,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::{spec::PodExt, walk};
use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags};
use tokio::time::timeout;

use crate::VolumeManager;

/// After this time the pod gets an event, as in Kubernetes.
const REPORT_AFTER: Duration = Duration::from_secs(30);

/// The pod's `fsGroup`.
pub(crate) fn group(pod: &Pod) -> Option<u32> {
    let security = pod.pod_spec().security_context.as_ref()?;
    security.fs_group.and_then(|group| u32::try_from(group).ok())
}

/// Applies the pod's `fsGroup`, if any, to a volume according to `fsGroupChangePolicy`. The time
/// taken grows with the number of files.
pub(crate) async fn apply(
    manager: &VolumeManager,
    pod: &Pod,
    path: &Path,
    read_only: bool,
) -> io::Result<()> {
    let Some(group) = group(pod) else { return Ok(()) };
    let security = pod.pod_spec().security_context.as_ref();
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    let only_on_mismatch = policy == Some("OnRootMismatch");
    let root = path.to_owned();
    let mut work =
        tokio::task::spawn_blocking(move || change(&root, group, read_only, only_on_mismatch));
    let outcome = match timeout(REPORT_AFTER, &mut work).await {
        Ok(outcome) => outcome,
        Err(_) => {
            let message = format!(
                "Setting volume ownership for {} is taking longer than expected, consider using OnRootMismatch - https://kubernetes.io/docs/tasks/configure-pod-container/security-context/#configure-volume-permission-and-ownership-change-policy-for-pods",
                path.display()
            );
            manager.node.warning(pod, None, "VolumePermissionChangeInProgress", &message);
            work.await
        }
    };
    outcome.map_err(io::Error::other)?
}

fn change(root: &Path, group: u32, read_only: bool, only_on_mismatch: bool) -> io::Result<()> {
    if only_on_mismatch && has_access(&fs::metadata(root)?, group, read_only) {
        return Ok(());
    }
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let directory = rustix::fs::openat(CWD, root, flags, Mode::empty())?;
    // The root comes last: if this is interrupted, `OnRootMismatch` starts over.
    let entries = walk::bounded(root).contents_first(true).same_file_system(true);
    let mut refused: Option<(PathBuf, io::Error)> = None;
    for entry in entries {
        let entry = entry?;
        let below = entry.path().strip_prefix(root).map_err(io::Error::other)?;
        if let Err(error) = change_one(&directory, below, group, read_only) {
            refused.get_or_insert((entry.into_path(), error));
        }
    }
    // Some file systems do not have owners. As in Kubernetes, the pod starts all the same.
    if let Some((path, error)) = refused {
        tracing::warn!("cannot give {} to group {group}: {error}", path.display());
    }
    Ok(())
}

/// Another pod may use the volume and replace a directory by a link to the node's files meanwhile. So
/// the file is found by a look-up that follows no links, and changed by its descriptor.
fn change_one(root: &OwnedFd, path: &Path, group: u32, read_only: bool) -> io::Result<()> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let file = rustix::fs::openat2(root, path, flags, Mode::empty(), resolve)?;
    let found = rustix::fs::fstat(&file)?;
    if found.st_gid != group {
        let group = Some(Gid::from_raw(group));
        rustix::fs::chownat(file.as_fd(), "", None, group, AtFlags::EMPTY_PATH)?;
    }
    let kind = FileType::from_raw_mode(found.st_mode);
    let mode = found.st_mode & 0o7777;
    let wanted = mode | access(kind.is_dir(), read_only);
    // Skip symlinks, because chmod would change their target. After a chown the mode is always set,
    // because chown clears the setuid and setgid bits.
    if kind.is_symlink() || (wanted == mode && found.st_gid == group) {
        return Ok(());
    }
    let descriptor = format!("/proc/self/fd/{}", file.as_raw_fd());
    fs::set_permissions(descriptor, fs::Permissions::from_mode(wanted))
}

/// The permissions that the group needs. New files in a directory get its group.
fn access(is_directory: bool, read_only: bool) -> u32 {
    let files = if read_only { 0o440 } else { 0o660 };
    if is_directory { files | 0o2110 } else { files }
}

/// Whether the root of a volume already belongs to the group.
fn has_access(root: &Metadata, group: u32, read_only: bool) -> bool {
    let wanted = access(true, read_only);
    root.is_dir() && root.gid() == group && root.mode() & wanted == wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process may give its files to its own groups, so this works without root.
    fn own_group() -> u32 {
        fs::metadata("/proc/self").unwrap().gid()
    }

    #[test]
    fn directory_that_became_a_link_leads_to_no_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path().join("volume"), dir.path().join("outside"));
        fs::create_dir(&root).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("file"), "x").unwrap();
        fs::set_permissions(outside.join("file"), fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink(&outside, root.join("inner")).unwrap();
        let root = OwnedFd::from(fs::File::open(&root).unwrap());
        change_one(&root, Path::new("inner/file"), own_group(), false).unwrap_err();
        assert_eq!(fs::metadata(outside.join("file")).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn group_can_write_files_and_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("volume");
        fs::create_dir_all(root.join("inner")).unwrap();
        let outside = dir.path().join("outside");
        for path in [&root.join("inner/file"), &outside] {
            fs::write(path, "x").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        let change = |read_only, on_mismatch| {
            change(&root, own_group(), read_only, on_mismatch).unwrap();
        };
        change(true, false);
        assert_eq!(mode(&root.join("inner/file")), 0o640);
        change(false, false);
        assert_eq!(mode(&root.join("inner/file")), 0o660);
        assert_eq!(mode(&root.join("inner")) & 0o2770, 0o2770);
        assert_eq!(mode(&outside), 0o600, "the target of a link has changed");

        fs::set_permissions(root.join("inner/file"), fs::Permissions::from_mode(0o600)).unwrap();
        change(false, true);
        assert_eq!(mode(&root.join("inner/file")), 0o600, "the root matched");
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
        change(false, true);
        assert_eq!(mode(&root.join("inner/file")), 0o660, "the root did not match");
    }
}
