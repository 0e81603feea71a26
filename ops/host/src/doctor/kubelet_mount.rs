//! Checks that drivers and running pods find the kubelet's folder at `/var/lib/kubelet`.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use kontiki_kubelet::{
    node::folder::is_replaced,
    volumes::filesystem::{Mount, mounts_below},
};

use super::{installation::Installation, report::Finding};

/// The directories in which drivers and plugins have their sockets and mounts.
const SHARED: [&str; 5] =
    ["device-plugins", "plugins", "plugins_registry", "pod-resources", "pods"];
/// Each driver has a directory in these. Volumes are mounted deeper.
const OF_DRIVERS: [&str; 3] = ["plugins", "plugins/kubernetes.io", "plugins/kubernetes.io/csi"];

pub(super) fn check(host: &Installation) -> Option<Finding> {
    let process = host.process.as_ref().filter(|_| host.is_worker)?;
    let kubelet = host.data_dir.join("kubelet");
    let well_known = Path::new("/var/lib/kubelet");
    // An older node has a link in place of the mount.
    if !kubelet.join("root-dir/pods").exists() {
        return None;
    }
    // The kubelet knows its mount by numbers that differ in each mount namespace.
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let has_same_mounts = namespace("self") == namespace(&process.id.to_string());
    other_folder(&kubelet, well_known)
        .or_else(|| has_same_mounts.then(|| remount(&kubelet, well_known))?)
        .or_else(|| cover(&kubelet, well_known))
}

fn other_folder(kubelet: &Path, well_known: &Path) -> Option<Finding> {
    let folder = kubelet.join("root-dir");
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    let is_visible = |name: &str| identity(&folder.join(name)) == identity(&well_known.join(name));
    let path = well_known.display();
    (!is_visible("") && !is_visible("pods")).then(|| {
        Finding::warning(
            format!("{path} is not a mount of {}, so CSI drivers do not work", folder.display()),
            format!("reboot, and keep other mounts from {path}"),
        )
    })
}

fn remount(kubelet: &Path, well_known: &Path) -> Option<Finding> {
    let path = well_known.display();
    let message = format!("{path} was mounted again under running pods, so no container starts");
    is_replaced(Path::new("/run/kontiki"), kubelet, well_known)
        .then(|| Finding::error(message, "reboot"))
}

fn cover(kubelet: &Path, well_known: &Path) -> Option<Finding> {
    let root = fs::canonicalize(well_known).ok()?;
    let mounts = mounts_below(&root).ok()?;
    let folder = mounts.iter().find(|mount| mount.path == root)?;
    let path = mounts.iter().find(|mount| is_cover(folder, mount))?.path.display();
    Some(Finding::warning(
        format!(
            "something is mounted at {path}, where it hides the files of earlier drivers and pods"
        ),
        format!("reboot without that mount; a disk for pods belongs at {}", kubelet.display()),
    ))
}

fn is_cover(folder: &Mount, mount: &Mount) -> bool {
    let Ok(relative) = mount.path.strip_prefix(&folder.path) else { return false };
    let is_shared = SHARED.iter().any(|name| relative == Path::new(name))
        || OF_DRIVERS.iter().any(|name| relative.parent() == Some(Path::new(name)));
    // The nested mounts of a driver's pod come back to the host as mounts of a directory on itself.
    is_shared && (mount.device != folder.device || mount.root != folder.root.join(relative))
}

#[cfg(test)]
mod tests {
    use super::{super::report::lines, *};

    #[test]
    fn other_folder_at_the_kubelets_path_is_named() {
        let kubelet = tempfile::tempdir().unwrap();
        let folder = kubelet.path().join("root-dir");
        fs::create_dir_all(folder.join("pods")).unwrap();
        assert!(other_folder(kubelet.path(), &folder).is_none());
        let found = lines(other_folder(kubelet.path(), kubelet.path()).as_slice());
        assert!(found.contains("CSI drivers do not work"), "{found}");
    }

    #[test]
    fn volumes_settings_and_mounts_of_a_directory_on_itself_are_no_covers() {
        let mount = |relative: &str, device: &str, root: &str| Mount {
            path: Path::new("/var/lib/kubelet").join(relative),
            kind: "ext4".to_owned(),
            device: device.to_owned(),
            root: root.into(),
            options: String::new(),
            id: 0,
            peer_group: None,
        };
        let folder = mount("", "8:1", "/root-dir");
        for (path, device, root, expected) in [
            ("plugins_registry", "0:9", "/", true),
            ("plugins_registry", "8:1", "/other", true),
            ("plugins_registry", "8:1", "/root-dir/plugins_registry", false),
            ("plugins/csi-hostpath", "0:9", "/", true),
            ("plugins/kubernetes.io/csi/driver", "0:9", "/", true),
            ("seccomp", "0:9", "/", false),
            ("pods/uid/volumes/kubernetes.io~projected/token", "0:9", "/", false),
            ("plugins/kubernetes.io/csi/driver/digest/globalmount", "0:9", "/", false),
        ] {
            assert_eq!(is_cover(&folder, &mount(path, device, root)), expected, "{path} {root}");
        }
    }
}
