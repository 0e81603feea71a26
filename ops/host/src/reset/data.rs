//! Unmounts volumes, and deletes logs and the data directory.
//!
//! Nothing is deleted below a mount point, except Kontiki's own entries on the `DISKS`. Symbolic
//! links are not followed.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_ingress::handover;
use kontiki_kubelet::volumes::{
    filesystem::{mounts_below, unmount_and_remove_empty},
    is_plugin_root_link, plugin_folder,
};
use kontiki_netproxy::command;

use super::{
    copies, foreign,
    layout::{Layout, is_ours},
    own_names,
};
use crate::listing::names;

/// Directories on which an administrator may have mounted a disk. The disk stays mounted, and keeps
/// the files of others.
const DISKS: [&str; 12] = [
    "kubelet",
    "kubelet/containerd",
    "kubelet/containerd/root",
    "kubelet/local-volumes",
    "kubelet/pods",
    "kubelet/root-dir",
    "local-snapshots",
    kontiki_bundle::DIRECTORY,
    "store",
    "store/log",
    "store/snapshots",
    "store/state",
];
/// The directories in which the kubelet, containerd or drivers mount volumes and containers.
const MOUNTED_IN: [&str; 7] = [
    "containerd/root",
    "containerd/state",
    "local-volumes",
    "plugins",
    "pods",
    "root-dir/plugins",
    "root-dir/pods",
];
const CONTAINER_LOGS: &str = "/var/log/containers";
pub(super) const KUBELET_LINK: &str = "/var/lib/kubelet";
const LOGIND_SETTINGS: &str = "/run/systemd/logind.conf.d/zz-kontiki.conf";

/// What a reset deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Everything,
    WithoutVolumesAndLogs,
}

/// Unmounts volumes and deletes runtime state, logs and data. Returns notes about what was kept.
pub(super) async fn remove(layout: &Layout, scope: Scope) -> Result<Vec<String>> {
    let keepers = handover::directory(&layout.data_dir);
    handover::kill_keepers(&keepers);
    remove_runtime_state(&keepers)?;
    remove_runtime_state(&layout.guard_state().with_file_name("kubelet-mount"))?;
    remove_runtime_state(&layout.guard_state())?;
    remove_runtime_state(&layout.containerd_state())?;
    // The mount table lists canonical paths.
    let Ok(directory) = fs::canonicalize(&layout.data_dir) else { return Ok(Vec::new()) };
    // Afterwards no link leads to `/var/lib/kubelet`, which may be another kubelet's by now.
    plugin_folder::dissolve(&layout.kubelet(), Path::new(KUBELET_LINK))
        .with_context(|| format!("cannot unmount {KUBELET_LINK}"))?;
    let unmount_former =
        || plugin_folder::unmount_former(&layout.kubelet(), Path::new(KUBELET_LINK));
    let former = if layout.is_worker() { unmount_former()? } else { None };
    for inner in MOUNTED_IN {
        unmount(|| own_mounts(&directory, inner, mounts))?;
    }
    let images = layout.local_volumes();
    for image in &images {
        detach(image).await.with_context(|| format!("cannot detach {}", image.display()))?;
    }
    copies::remove(layout)?;
    if layout.is_worker() {
        if scope == Scope::Everything {
            remove_logs(layout)?;
        }
        restore_logind().await?;
    }
    if is_plugin_root_link(&layout.kubelet(), Path::new(KUBELET_LINK)) {
        kontiki_files::remove_if_exists(Path::new(KUBELET_LINK))?;
    }
    kontiki_upgrade::remove_kept_binaries(&layout.data_dir)?;
    let has_volumes = !images.is_empty() || !layout.copies().is_empty();
    let spared = (scope != Scope::Everything && has_volumes)
        .then(|| directory.join("kubelet/local-volumes"));
    let mounted = mounts(&directory)?;
    let mut notes =
        empty_data_directory(&directory, layout.is_worker(), &mounted, spared.as_deref())?;
    notes.extend(mounts(Path::new("/"))?.iter().filter(|mount| is_local_volume(mount)).map(
        |mount| format!("Kept the mount {}, a volume in another data folder.", mount.display()),
    ));
    notes.extend(former.map(|mount| {
        let source = mount.root.display();
        format!("Kept the mount {KUBELET_LINK} of {source}, which is in use. A reboot ends it.")
    }));
    notes.extend(kept_loop_devices(Path::new("/sys/block"), &images));
    // The directory is kept if it has other files or is a mount point. A link's target is kept too,
    // because a dangling link would look like a missing disk.
    let _ = fs::remove_dir(&layout.data_dir);
    Ok(notes)
}

fn is_local_volume(mount: &Path) -> bool {
    mount.with_file_name("").ends_with("kubelet/local-volumes")
        && own_names::is_image(&mount.file_name().unwrap_or_default().to_string_lossy())
}

/// Restores logind's own limit for shutdown delays.
async fn restore_logind() -> Result<()> {
    let settings = Path::new(LOGIND_SETTINGS);
    let Some(directory) = settings.parent().filter(|_| settings.exists()) else { return Ok(()) };
    kontiki_files::remove_if_exists(settings)?;
    // Errors are ignored: other programs may have files in the directory, and logind may not be
    // running.
    let _ = fs::remove_dir(directory);
    let reload = ["kill", "--signal=HUP", "systemd-logind.service"];
    let _ = command::run("systemctl", &reload, "").await;
    Ok(())
}

/// Mount points below a directory, outer ones first.
fn mounts(directory: &Path) -> Result<Vec<PathBuf>> {
    let mounts = mounts_below(directory).context("cannot read the table of mounts")?;
    Ok(mounts.into_iter().map(|mount| mount.path).filter(|path| path != directory).collect())
}

/// Returns the mounts of volumes and containers in one of the directories in `MOUNTED_IN`.
fn own_mounts(
    data_dir: &Path,
    inner: &str,
    mounts: impl Fn(&Path) -> Result<Vec<PathBuf>>,
) -> Result<Vec<PathBuf>> {
    let entry = format!("kubelet/{inner}");
    let path = data_dir.join(&entry);
    let Ok(real) = fs::canonicalize(&path) else { return Ok(Vec::new()) };
    let all = mounts(data_dir)?;
    let is_shared = real != path || all.iter().any(|mount| path.starts_with(mount));
    let is_own: fn(&str) -> bool = match inner {
        "local-volumes" => own_names::is_image,
        _ => own_names::rule(&entry, is_shared).unwrap_or(|_| true),
    };
    let depth = real.iter().count();
    let mut own = mounts(&real)?;
    own.retain(|mount| mount.iter().nth(depth).is_some_and(|name| is_own(&name.to_string_lossy())));
    Ok(own)
}

fn unmount(list: impl Fn() -> Result<Vec<PathBuf>>) -> Result<()> {
    let mut problem = None;
    for mount in list()?.iter().rev() {
        // This call also fails if the unmounted directory is not empty, so its error is reported
        // only if a mount remains.
        problem = unmount_and_remove_empty(mount).err().or(problem);
    }
    let left = list()?;
    let problem = problem.map(|error| format!(": {error}")).unwrap_or_default();
    ensure!(left.is_empty(), "cannot unmount {}{problem}", left[0].display());
    Ok(())
}

fn remove_runtime_state(directory: &Path) -> Result<()> {
    let Ok(real) = fs::canonicalize(directory) else { return Ok(()) };
    unmount(|| mounts(&real))?;
    delete(&real, &[])?;
    for parent in directory.ancestors().skip(1).take_while(|parent| *parent != Path::new("/run")) {
        let _ = fs::remove_dir(parent);
    }
    Ok(())
}

/// Frees the loop devices of an image. Loop devices of file systems are freed by unmounting.
async fn detach(image: &Path) -> Result<()> {
    let image = image.to_string_lossy();
    let words = ["--noheadings", "--output", "NAME", "--associated", &image];
    for device in command::run("losetup", &words, "").await?.split_whitespace() {
        if let Err(error) = command::run("losetup", &["--detach", device], "").await
            && !command::run("losetup", &words, "").await?.trim().is_empty()
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Names the loop devices that hold another file of one of these volumes, such as the original of a
/// replaced image. They stay, because an administrator may have attached them.
fn kept_loop_devices(block_devices: &Path, images: &[PathBuf]) -> Vec<String> {
    let volumes = || images.iter().filter_map(|image| image.file_stem()?.to_str());
    let note = |device: String| {
        let file =
            fs::read_to_string(block_devices.join(&device).join("loop/backing_file")).ok()?;
        let file = file.trim_end();
        volumes().any(|volume| file.contains(volume)).then(|| {
            format!("Kept /dev/{device}, which holds {file}. `losetup --detach` frees it.")
        })
    };
    names(block_devices).into_iter().filter_map(note).collect()
}

/// Removes only this node's logs, since another kubelet may use the same directories.
fn remove_logs(layout: &Layout) -> Result<()> {
    let logs = &layout.node.pod_logs_dir;
    let is_of_pod =
        |name: &str| name.rsplit_once('_').is_some_and(|(_, uid)| layout.pods.contains(uid));
    for link in names(Path::new(CONTAINER_LOGS)) {
        let link = Path::new(CONTAINER_LOGS).join(link);
        let target = fs::read_link(&link).unwrap_or_default();
        let pod = target.strip_prefix(logs).ok().and_then(|rest| rest.iter().next()?.to_str());
        if pod.is_some_and(is_of_pod) {
            kontiki_files::remove_if_exists(&link)?;
        }
    }
    let Ok(logs) = fs::canonicalize(logs) else { return Ok(()) };
    let mounts = mounts(&logs)?;
    let of_pods = names(&logs).into_iter().filter(|name| is_of_pod(name));
    of_pods.map(|name| logs.join(name)).try_for_each(|directory| delete(&directory, &mounts))
}

/// Deletes Kontiki's entries from the data directory. Returns notes about what was kept.
fn empty_data_directory(
    directory: &Path,
    is_worker: bool,
    mounts: &[PathBuf],
    spared: Option<&Path>,
) -> Result<Vec<String>> {
    let is_disk = |mount: &&PathBuf| DISKS.iter().any(|disk| directory.join(disk) == **mount);
    let (disks, other_mounts): (Vec<&PathBuf>, Vec<&PathBuf>) = mounts.iter().partition(is_disk);
    let mut search = foreign::Search {
        data_dir: directory,
        disks: &disks,
        unread: &other_mounts,
        foreign: foreign::entries(directory, is_worker, &other_mounts),
        links: Vec::new(),
    };
    let (mut ours, others): (Vec<String>, Vec<String>) =
        names(directory).into_iter().partition(|name| is_ours(name));
    for name in &ours {
        search.visit(name);
    }
    let foreign::Search { mut foreign, links, .. } = search;
    foreign.extend(spared.map(Path::to_owned));
    let kept = [mounts, &foreign].concat();
    let mut notes = Vec::new();
    for link in links {
        let target = fs::read_link(&link).unwrap_or_default();
        notes.push(format!("Kept {}, to which {} was a link.", target.display(), link.display()));
    }
    // These two files are deleted last, because a second run recognizes the directory by them.
    ours.sort_by_key(|name| (name == "lock", name == "cluster.json"));
    if kept.iter().any(|path| ours.iter().any(|name| path.starts_with(directory.join(name)))) {
        ours.retain(|name| name != "lock");
    }
    for path in ours.iter().map(|name| directory.join(name)) {
        let is_emptied = |disk: &Path| disk.starts_with(&path) && Some(disk) != spared;
        for disk in disks.iter().filter(|disk| is_emptied(disk)) {
            let entries = names(disk).into_iter().filter(|name| name != "lost+found");
            entries.map(|name| disk.join(name)).try_for_each(|entry| delete(&entry, &kept))?;
        }
        delete(&path, &kept)?;
    }
    notes.extend(other_mounts.iter().map(|mount| format!("Kept the mount {}.", mount.display())));
    let others = others.iter().map(|name| directory.join(name)).chain(foreign);
    let others = others.filter(|path| !path.ends_with("lost+found"));
    let databases = ["store/log", "store/state"].map(|database| directory.join(database));
    notes.extend(others.map(|path| {
        // A new store takes some unknown entries for the remains of a damaged one.
        let is_in_the_way = databases.iter().any(|database| path.starts_with(database));
        let advice = if is_in_the_way { " Move it away before a server starts here." } else { "" };
        format!("Kept {}.{advice}", path.display())
    }));
    Ok(notes)
}

/// Deletes a file or a tree, except for the `kept` paths and the directories that lead to them.
fn delete(path: &Path, kept: &[PathBuf]) -> Result<()> {
    if kept.iter().any(|inner| inner == path) {
        return Ok(());
    }
    if kept.iter().any(|inner| inner.starts_with(path)) {
        return names(path).iter().try_for_each(|name| delete(&path.join(name), kept));
    }
    let deleted = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    };
    match deleted {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            Err(error).with_context(|| {
                format!("cannot delete {}; reboot, and run this again", path.display())
            })
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot delete {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spared_volumes_stay_also_on_a_disk_of_their_own() {
        for is_disk in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let volumes = root.path().join("kubelet/local-volumes");
            fs::create_dir_all(&volumes).unwrap();
            let image = volumes.join("pvc-11111111-2222-3333-4444-555555555555.img");
            let state = root.path().join("cluster.json");
            for file in [&image, &state] {
                fs::write(file, "").unwrap();
            }
            let mounts = Vec::from_iter(is_disk.then(|| volumes.clone()));
            empty_data_directory(root.path(), true, &mounts, Some(&volumes)).unwrap();
            assert!(image.exists() && !state.exists(), "on a disk: {is_disk}");
        }
    }

    #[test]
    fn foreign_mounts_links_and_files_are_kept_and_disks_emptied() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let files = [
            ("data/lock", true),
            ("data/cluster.json", false),
            ("data/pki/ca.key", false),
            ("data/store/log/000001.sst", false),
            ("data/store/lost+found/1", true),
            ("data/kubelet/pods/1/etc-hosts", false),
            ("data/kubelet/seccomp/profile.json", true),
            ("data/backup.tar", true),
            ("elsewhere/pod.yaml", true),
        ];
        for (file, _) in files {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), "").unwrap();
        }
        std::os::unix::fs::symlink("../elsewhere", data.join("manifests")).unwrap();
        let mounts = ["kubelet/seccomp", "store"].map(|mount| data.join(mount));
        let notes = empty_data_directory(&data, true, &mounts, None).unwrap();
        assert_eq!(files.map(|(file, _)| (file, root.path().join(file).exists())), files);
        assert_eq!(names(&data), ["backup.tar", "kubelet", "lock", "store"]);
        assert_eq!(notes.len(), 3, "{notes:?}");
    }

    #[test]
    fn shared_disks_keep_the_files_of_others_at_any_depth() {
        let own = [
            "kubelet/cni/net.d/10.conflist",
            "kubelet/containerd/config.toml.next",
            "kubelet/containerd/root/io.containerd.metadata.v1.bolt/meta.db",
            "kubelet/format-2",
            "kubelet/local-volumes/pvc-1.img",
            "kubelet/local-volumes/snapshots/snapcontent-1.img",
            "kubelet/local-volumes/tmp/copy-0",
            "kubelet/plugins/kubernetes.io/csi/data",
            "kubelet/pod-logs/default_web_0123456789abcdef0123456789abcdef/0.log",
            "kubelet/pods/0123456789abcdef0123456789abcdef/etc-hosts",
            "local-snapshots/keyring",
            "local-snapshots/kontiki-00000000000000ab-1-20260101T000000Z-7.backup",
            "local-snapshots/kontiki-00000000000000ab-1-20260101T120000Z-9.backup.partial",
            "local-snapshots/release.json",
            "store/log/LOG.old.1767225600000000",
            "store/snapshots/000002.tmp/000012.sst",
            "store/state/000001/OPTIONS-000007",
            "store/state/CURRENT",
            "store/store.previous/log/CURRENT",
            "store.damaged/DAMAGE",
            "store.generation-1-2/log/CURRENT",
        ];
        let foreign = [
            "kubelet/backups/monday",
            "kubelet/cni/notes",
            "kubelet/containerd/opt/bin/editor",
            "kubelet/containerd/opt/shop/data",
            "kubelet/containerd/root/notes",
            "kubelet/local-volumes/pvc-2.img.bak",
            "kubelet/local-volumes/pvc-3/table",
            "kubelet/local-volumes/saved/pvc-1.img",
            "kubelet/local-volumes/snapshots/vm.img",
            "kubelet/plugins/shop.jar",
            "kubelet/pod-logs/saved_2026",
            "kubelet/pods/2026/a.mp3",
            "local-snapshots/notes",
            "store/log/20260101.log",
            "store/log/pg_wal/1",
            "store/snapshots/202601/1.jpg",
            "store/store.previous/log/notes",
            "store/store.previous-20260101/log/CURRENT",
            "store.damaged/log/notes",
            "store.generation-1/notes",
            "store.generation-1.keep/log/CURRENT",
            "store.generation-1-20260101/log/CURRENT",
        ];
        for disks in [&DISKS[..], &["kubelet"]] {
            let root = tempfile::tempdir().unwrap();
            let path = |file: &&str| root.path().join(file);
            for file in own.iter().chain(&foreign).map(path) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "").unwrap();
            }
            let mounts = Vec::from_iter(disks.iter().map(path));
            let notes = empty_data_directory(root.path(), true, &mounts, None).unwrap();
            let left = own.into_iter().chain(foreign).filter(|file| path(file).exists());
            assert_eq!(Vec::from_iter(left), foreign);
            assert_eq!(notes.len(), foreign.len(), "{notes:?}");
            assert_eq!(notes.concat().matches("Move it away").count(), 2, "{notes:?}");
        }
    }

    #[test]
    fn the_loop_device_of_a_replaced_image_is_named() {
        let root = tempfile::tempdir().unwrap();
        for (device, file) in [("loop0", "/vm.img\n"), ("loop1", "/old/pvc-1.img (deleted)\n")] {
            let directory = root.path().join(device).join("loop");
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("backing_file"), file).unwrap();
        }
        assert_eq!(
            kept_loop_devices(root.path(), &["/data/pvc-1.img".into()]),
            ["Kept /dev/loop1, which holds /old/pvc-1.img (deleted). `losetup --detach` frees it."]
        );
    }

    #[test]
    fn only_volumes_are_unmounted_behind_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let data = root.join("data");
        fs::create_dir_all(data.join("kubelet")).unwrap();
        fs::create_dir(root.join("disk")).unwrap();
        std::os::unix::fs::symlink("../../disk", data.join("kubelet/local-volumes")).unwrap();
        let table = ["disk/pvc-1", "disk/nas", "disk/tmp"].map(|mount| root.join(mount));
        let below = |path: &Path| {
            Ok(table.iter().filter(|mount| mount.starts_with(path)).cloned().collect())
        };
        assert_eq!(own_mounts(&data, "local-volumes", below).unwrap(), table[..1]);
        let notes = empty_data_directory(&data, true, &[], None).unwrap();
        assert!(notes[0].starts_with("Kept ../../disk, to which"), "{notes:?}");
    }

    #[test]
    fn files_of_others_in_directories_with_our_names_are_kept_and_named() {
        const POD: &str =
            "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a}]}}";
        let root = tempfile::tempdir().unwrap();
        let own = [
            ("images/.uploads/part", ""),
            ("images/app.tar", ""),
            ("kubelet/image-archives.json", r#"{"app.tar": {}}"#),
            ("manifests/pod.yaml", POD),
            ("pki/admin.key.old", ""),
            ("programs/0123456789abcdef/bin/runc", ""),
            ("store/log/000001.log", ""),
        ];
        let foreign = [
            ("images/photos.tar", ""),
            ("images/vm.qcow2", ""),
            ("manifests/shop.yaml", "{apiVersion: apps/v1, kind: Deployment}"),
            ("pki/admin.ovpn", ""),
            ("pki/store.example.com.key", ""),
            ("pki/vpn.key", ""),
            ("programs/editor", ""),
            ("store/index.html", ""),
        ];
        for (file, text) in own.iter().chain(&foreign) {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), text).unwrap();
        }
        let notes = empty_data_directory(root.path(), true, &[], None).unwrap();
        assert!(own.iter().all(|(file, _)| !root.path().join(file).exists()));
        assert!(foreign.iter().all(|(file, _)| root.path().join(file).exists()));
        let named = foreign.map(|(file, _)| format!("Kept {}.", root.path().join(file).display()));
        assert_eq!(notes, named);

        // A server without a worker runs no static pods.
        fs::write(root.path().join("manifests/pod.yaml"), POD).unwrap();
        empty_data_directory(root.path(), false, &[], None).unwrap();
        assert!(root.path().join("manifests/pod.yaml").exists());
    }
}
