//! Decides how to cut off a pod's access to its volumes. A cut shuts down a whole superblock, so
//! the pod must be that superblock's only user.

use std::{fs, net::IpAddr, sync::LazyLock};

use kontiki_kubelet_volumes::{Backing, WritableVolume, filesystem::Mount};

use crate::guard::{
    cut::{Cut, Storage},
    sockets,
};

const NFS_PORT: u16 = 2049;

/// The reason why a volume cannot be cut off. Each message completes the sentence "the volume NAME
/// ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("is a raw block device; use the volumeMode Filesystem")]
    RawDevice,
    #[error("is on a network file system that the host has mounted; use an nfs or CSI volume")]
    HostMount,
    #[error("has the file system {0}; use NFS, ext4 or XFS")]
    FileSystem(String),
    #[error(
        "shares its file system with another mount of the node; for NFS, add nosharecache to the \
         mountOptions and create the pod again"
    )]
    Shared,
    #[error("has a CSI driver that cannot detach it from a lost node (attachRequired is false)")]
    NotAttachable,
    #[error("has no device in the agent's /dev")]
    NoDevice,
    #[error("does not reach one NFS server directly by TCP, but by UDP, RDMA, pNFS or a proxy")]
    Transport,
    #[error("shares the lock manager of NFSv3; use NFSv4, or add nolock to the mountOptions")]
    LockManager,
    #[error("needs a kernel with /sys/fs/nfs/*/shutdown and CONFIG_INET_DIAG_DESTROY")]
    Kernel,
}

/// Returns the cuts for one volume. A volume that only this machine can access needs none. Does no
/// I/O.
pub(crate) fn plan(
    uid: &str,
    volume: &WritableVolume,
    table: &[Mount],
) -> Result<Vec<Cut>, Obstacle> {
    let within = table.iter().filter(|mount| mount.path.starts_with(&volume.path));
    let is_above =
        |mount: &&Mount| volume.path.parent().is_some_and(|path| path.starts_with(&mount.path));
    let above: Vec<&Mount> = table.iter().filter(is_above).collect();
    if volume.backing == Backing::Node {
        let nearest = above.iter().copied().max_by_key(|mount| mount.path.as_os_str().len());
        let is_shared = within.chain(nearest).any(is_remote);
        return if is_shared { Err(Obstacle::HostMount) } else { Ok(Vec::new()) };
    }
    if volume.is_device {
        return Err(Obstacle::RawDevice);
    }
    let is_local = |mount: &Mount| {
        let is_on_own_disk = above.iter().any(|outer| outer.device == mount.device);
        mount.kind == "tmpfs" || (is_on_own_disk && !is_remote(mount))
    };
    within.filter(|mount| !is_local(mount)).map(|mount| cut(uid, volume, mount, table)).collect()
}

fn is_remote(mount: &Mount) -> bool {
    mount.may_hang() || ["beegfs", "gfs2", "gpfs", "ocfs2", "virtiofs"].contains(&&*mount.kind)
}

fn cut(
    uid: &str,
    volume: &WritableVolume,
    mount: &Mount,
    table: &[Mount],
) -> Result<Cut, Obstacle> {
    let same = || table.iter().filter(|other| other.device == mount.device);
    let storage = match mount.kind.as_str() {
        "nfs" | "nfs4" => nfs(mount)?,
        // Only a subdirectory is mounted here, so the whole file system must be mounted somewhere
        // that the agent cannot see.
        "ext4" | "xfs" if !same().any(|other| other.root.as_os_str() == "/") => {
            return Err(Obstacle::Shared);
        }
        "ext4" | "xfs" if volume.backing == Backing::Attached => Storage::Block,
        // A cut cannot stop requests that are already in the device's queue. Only detaching the
        // volume makes the storage system reject them.
        "ext4" | "xfs" => return Err(Obstacle::NotAttachable),
        // FUSE is unsupported too, because aborting it would not discard its daemon's buffers.
        other => return Err(Obstacle::FileSystem(other.to_owned())),
    };
    // Paths are matched by a part and not by a prefix, because the data directory may be mounted
    // under several names.
    let own = [format!("/pods/{uid}/"), "/plugins/kubernetes.io/csi/".to_owned()];
    if !same().all(|other| own.iter().any(|part| other.path.to_string_lossy().contains(part))) {
        return Err(Obstacle::Shared);
    }
    let mount_point = mount.path.clone();
    let device = mount.device.clone();
    Ok(Cut { volume: volume.name.clone(), mount_point, device, storage })
}

fn nfs(mount: &Mount) -> Result<Storage, Obstacle> {
    let option = |key: &str| mount.options.split(',').find_map(|entry| entry.strip_prefix(key));
    if mount.kind == "nfs" && option("local_lock=") != Some("all") {
        return Err(Obstacle::LockManager);
    }
    let is_tcp = matches!(option("proto="), Some("tcp" | "tcp6"));
    let address = option("addr=").and_then(|text| text.parse::<IpAddr>().ok());
    let address = address.filter(|address| is_tcp && !address.is_loopback());
    let port = option("port=").and_then(|text| text.parse::<u16>().ok()).filter(|port| *port != 0);
    Ok(Storage::Nfs((address.ok_or(Obstacle::Transport)?, port.unwrap_or(NFS_PORT)).into()))
}

/// Checks that this machine can perform a cut, without contacting the storage.
pub(crate) fn check(cut: &Cut) -> Result<(), Obstacle> {
    static CAN_ABORT: LazyLock<bool> = LazyLock::new(sockets::can_abort);
    if cut.storage == Storage::Block {
        return cut.block_device().map(drop).ok_or(Obstacle::NoDevice);
    }
    if fs::File::options().write(true).open(cut.nfs_switch()).is_err() || !*CAN_ABORT {
        return Err(Obstacle::Kernel);
    }
    let statistics = fs::read("/proc/self/mountstats").unwrap_or_default();
    let heading = format!(" on {} with ", cut.mount_point.to_string_lossy().replace(' ', "\\040"));
    let uses_pnfs = |part: &str| part.contains(&heading) && part.contains("pnfs=LAYOUT");
    if String::from_utf8_lossy(&statistics).split("\ndevice ").any(uses_pnfs) {
        return Err(Obstacle::Transport);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Backing::*, Obstacle::*, *};

    /// Plans the cuts for a mount table. Each mount is `DEVICE ROOT PATH TYPE OPTIONS`, where `@`
    /// is the volume's path.
    fn planned(backing: Backing, mounts: &str) -> Result<Vec<Storage>, Obstacle> {
        const PATH: &str = "/k/pods/u/volumes/v";
        let mount = |line: &str| {
            let fields: Vec<&str> = line.split(' ').collect();
            Mount {
                id: 0,
                peer_group: None,
                device: fields[0].to_owned(),
                root: fields[1].into(),
                path: fields[2].replace('@', PATH).into(),
                kind: fields[3].to_owned(),
                options: fields[4].replace("TCP", "proto=tcp,addr=192.0.2.1"),
            }
        };
        let table: Vec<Mount> = mounts.split("; ").chain(["8:1 / / ext4 rw"]).map(mount).collect();
        let volume =
            WritableVolume { name: "v".to_owned(), path: PATH.into(), backing, is_device: false };
        Ok(plan("u", &volume, &table)?.iter().map(|cut| cut.storage).collect())
    }

    #[test]
    fn only_what_other_nodes_can_see_is_cut() {
        let nfs = |server: &str| Some(Storage::Nfs(server.parse().unwrap()));
        let staged = "8:2 /a @ xfs rw; 8:2 / /k/plugins/kubernetes.io/csi/d xfs rw";
        for (backing, mounts, expected) in [
            (Node, "7:0 / @ ext4 rw", None),
            (Attached, "8:1 /srv @ ext4 rw", None),
            (Unattached, "0:9 / @ tmpfs rw", None),
            (Attached, staged, Some(Storage::Block)),
            (Unattached, "0:9 / @ nfs4 TCP; 0:8 / /mnt nfs4 TCP", nfs("192.0.2.1:2049")),
            (Unattached, "0:9 / @ nfs TCP,local_lock=all,port=7", nfs("192.0.2.1:7")),
        ] {
            assert_eq!(planned(backing, mounts), Ok(Vec::from_iter(expected)), "{mounts}");
        }
    }

    #[test]
    fn a_cut_that_is_incomplete_or_harms_others_is_refused() {
        for (backing, mounts, expected) in [
            (Node, "0:9 / /k nfs4 TCP", HostMount),
            (Node, "0:9 / @/below cifs rw", HostMount),
            (Attached, "8:2 / @ ext4 rw; 8:2 / /mnt ext4 rw", Shared),
            (Attached, "8:2 /a @ ext4 rw", Shared),
            (Unattached, "0:9 / @ nfs4 TCP; 0:9 / /k/pods/u2/volumes/v nfs4 TCP", Shared),
            (Unattached, "8:2 / @ ext4 rw", NotAttachable),
            (Attached, "0:9 / @ fuse.s3fs rw", FileSystem("fuse.s3fs".to_owned())),
            (Unattached, "0:9 / @ nfs TCP,local_lock=none", LockManager),
            (Unattached, "0:9 / @ nfs4 proto=rdma,addr=192.0.2.1", Transport),
            (Unattached, "0:9 / @ nfs4 proto=tcp,addr=127.0.0.1", Transport),
        ] {
            assert_eq!(planned(backing, mounts), Err(expected), "{mounts}");
        }
    }
}
