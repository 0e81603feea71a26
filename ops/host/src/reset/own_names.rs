//! The names that any release gives to the entries below `kubelet`, `local-snapshots` and `store`.

use std::path::Path;

use kontiki_raft::{DAMAGE_MARK, is_replacement_entry, is_store_file};

const KUBELET: &[&str] = &[
    "cni",
    "containerd",
    "device-plugins",
    "drbd-handler",
    "graceful_node_shutdown_state",
    "image-archives.json",
    "image-pulls.json",
    "local-volumes",
    "pinning.json",
    "plugins",
    "plugins_registry",
    "pod-logs",
    "pod-resources",
    "pods",
    "replication.key",
    "reserved-space",
    "resource-claims.json",
    "root-dir",
];
const ROOT_DIR: &[&str] =
    &["device-plugins", "plugins", "plugins_registry", "pod-resources", "pods"];
const CONTAINERD: &[&str] = &[
    "certs.d",
    "config.toml",
    "containerd.log",
    "containerd.log.1",
    "containerd.pid",
    "containerd.program",
    "containerd.sock",
    "containerd.sock.ttrpc",
    "drop-ins.json",
    "nri.sock",
    "opt",
    "root",
    "runsc.toml",
    "state",
];
const STORE: &[&str] = &[DAMAGE_MARK, "log", "snapshots", "state"];
/// The length of a static pod's uid. Other uids are longer.
const UID_LENGTH_MIN: usize = 32;

/// Returns the test for Kontiki's entries in `directory`, which is relative to the data directory.
/// Returns `None` if all its entries are Kontiki's. `is_shared` means that a mount or a link below
/// the data directory leads there.
pub(super) fn rule(directory: &str, is_shared: bool) -> Option<fn(&str) -> bool> {
    let mut parts = Vec::from_iter(directory.split('/'));
    // A store that was replaced has taken the files of others with it.
    if is_former_store(parts[0]) {
        parts[0] = "store";
    }
    if parts[0] == "store" {
        parts.retain(|part| !is_replacement_entry(part));
    }
    // A node that mounts `/var/lib/kubelet` has these directories one level deeper.
    if matches!(parts[..], ["kubelet", "root-dir", _, ..]) {
        parts.remove(1);
    }
    Some(match parts[..] {
        ["kubelet"] => |name| KUBELET.contains(&finished(name)) || is_numbered(name, "format-"),
        ["kubelet", "cni"] if is_shared => |name| matches!(name, "bin" | "data" | "net.d"),
        ["kubelet", "containerd"] => |name| CONTAINERD.contains(&finished(name)),
        ["kubelet", "containerd", "opt"] if is_shared => |name| matches!(name, "bin" | "lib"),
        // containerd creates these two directories and leaves them empty.
        ["kubelet", "containerd", "opt", _] => |_| false,
        ["kubelet", "containerd", "root" | "state"] => {
            |name| name.starts_with("io.containerd.") || name == "tmpmounts"
        }
        ["kubelet", "local-volumes"] => |name| {
            matches!(name, "adopted" | "copies" | "snapshots" | "tmp") || is_of_volume(name, "pvc-")
        },
        ["kubelet", "local-volumes", "adopted"] => is_uid,
        ["kubelet", "local-volumes", "copies"] => {
            |name| is_of_volume(finished(name).trim_end_matches(".pair"), "pvc-")
        }
        ["kubelet", "local-volumes", "snapshots"] => |name| is_of_volume(name, "snapcontent-"),
        ["kubelet", "local-volumes", "tmp"] => |name| is_numbered(name, "copy-"),
        // The mount point of a volume is empty.
        ["kubelet", "local-volumes", name] if !name.contains('.') => |_| false,
        ["kubelet", "plugins"] if is_shared => |name| name == "kubernetes.io",
        ["kubelet", "pod-logs"] if is_shared => {
            |name| name.rsplit_once('_').is_some_and(|(_, uid)| is_pod_uid(uid))
        }
        ["kubelet", "pods"] if is_shared => is_pod_uid,
        ["kubelet", "root-dir"] => |name| ROOT_DIR.contains(&name),
        ["local-snapshots"] => |name| {
            let name = finished(name);
            matches!(name, "keyring" | "release.json")
                || name.starts_with("kontiki-") && name.ends_with(".backup")
        },
        ["store"] => |name| STORE.contains(&finished(name)) || is_replacement_entry(name),
        ["store", "snapshots" | "state"] => is_among_databases,
        ["store", "log"] => is_of_database,
        ["store", "snapshots" | "state", name] if is_numbered(name, "") => is_of_database,
        _ => return None,
    })
}

/// Returns whether a name is that of a store that a rejoin or `kontiki recover` has set aside.
pub(super) fn is_former_store(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("store.generation-") else { return name == "store.damaged" };
    // A larger count is rather the date of an administrator's copy.
    let (generation, count) = rest.split_once('-').unwrap_or((rest, "1"));
    generation.parse::<u64>().is_ok() && count.parse::<u8>().is_ok()
}

/// Returns whether a name is that of a volume's or snapshot's image, or of its mount point.
pub(super) fn is_image(name: &str) -> bool {
    is_of_volume(name, "pvc-") || is_of_volume(name, "snapcontent-")
}

/// Returns the name that a file gets once it is completely written.
fn finished(name: &str) -> &str {
    let endings = [".dbtmp", ".next", ".partial", ".tmp", ".trash"];
    endings.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

fn is_numbered(name: &str, prefix: &str) -> bool {
    let number = finished(name).strip_prefix(prefix).unwrap_or_default();
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_uid(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

fn is_pod_uid(text: &str) -> bool {
    text.len() >= UID_LENGTH_MIN && is_uid(text)
}

fn is_of_volume(name: &str, prefix: &str) -> bool {
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    stem.strip_prefix(prefix).is_some_and(is_uid)
        && matches!(extension, "" | "img" | "incoming" | "moved" | "next" | "replaced")
}

fn is_of_database(name: &str) -> bool {
    is_store_file(Path::new(name)) || is_store_file(Path::new(finished(name)))
}

/// Returns whether a name is that of a database, or of a file beside the databases. Numbered files
/// exist only inside a database.
fn is_among_databases(name: &str) -> bool {
    let has_number = name.bytes().any(|byte| byte.is_ascii_digit());
    if has_number { is_numbered(name, "") } else { is_of_database(name) }
}
