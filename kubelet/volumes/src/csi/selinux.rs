//! The SELinux context with which a volume is mounted, so that its files need not be relabelled one
//! by one. As in Kubernetes, only volumes for one pod are mounted like this.

use std::{fs, path::Path};

use k8s_openapi::api::core::v1::{Pod, SELinuxOptions};
use kontiki_kubelet_core::spec::PodExt;

use super::{policy::Policy, volume::CsiVolume};

/// The label of containers' files where the distribution does not say another.
const DEFAULT_LABEL: &str = "system_u:object_r:container_file_t:s0";

/// The context to mount a volume with; `None` if the container runtime relabels its files.
pub(super) fn mount_context(
    pod: &Pod,
    name: &str,
    volume: &CsiVolume,
    policy: &Policy,
) -> Option<String> {
    let is_possible = policy.selinux_mount
        && !volume.is_block
        && volume.access_modes == ["ReadWriteOncePod"]
        && Path::new("/sys/fs/selinux/enforce").exists();
    is_possible.then(|| label(pod, name, &file_label()))?
}

/// The label that all containers with this volume can use. Without a level the runtime chooses one,
/// which is not known here.
fn label(pod: &Pod, volume: &str, default: &str) -> Option<String> {
    let spec = pod.pod_spec();
    let of_pod = spec.security_context.as_ref();
    let policy = of_pod.and_then(|security| security.se_linux_change_policy.as_deref());
    if policy == Some("Recursive") {
        return None;
    }
    let containers = pod.init_containers().iter().chain(&spec.containers);
    let mut users = containers.filter(|container| {
        container.volume_mounts.iter().flatten().any(|mount| mount.name == volume)
    });
    let mut options = users.by_ref().map(|container| {
        let own = container.security_context.as_ref();
        let own = own.and_then(|security| security.se_linux_options.as_ref());
        own.or_else(|| of_pod?.se_linux_options.as_ref())
    });
    let first = options.next()??;
    if options.any(|other| other != Some(first)) {
        return None;
    }
    let SELinuxOptions { level, user, .. } = first;
    let level = level.as_deref().filter(|level| !level.is_empty())?;
    let mut parts = default.splitn(4, ':');
    let (default_user, role, kind) = (parts.next()?, parts.next()?, parts.next()?);
    let user = user.as_deref().filter(|user| !user.is_empty()).unwrap_or(default_user);
    Some(format!("{user}:{role}:{kind}:{level}"))
}

/// The label of containers' files on this machine.
fn file_label() -> String {
    let config = fs::read_to_string("/etc/selinux/config").unwrap_or_default();
    let policy = config.lines().find_map(|line| line.trim().strip_prefix("SELINUXTYPE="));
    let policy = policy.map_or("targeted", str::trim);
    let contexts = fs::read_to_string(format!("/etc/selinux/{policy}/contexts/lxc_contexts"));
    let contexts = contexts.unwrap_or_default();
    let mut entries = contexts.lines().filter_map(|line| line.split_once('='));
    let label = entries.find(|(key, _)| key.trim() == "file");
    label.map_or(DEFAULT_LABEL, |(_, label)| label.trim().trim_matches('"')).to_owned()
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::{Value, json};

    use super::*;

    #[test]
    fn volume_is_mounted_with_the_level_of_all_its_containers() {
        let options = |level: &str| json!({"seLinuxOptions": {"level": level}});
        let container = |context: Value, volume: &str| {
            let mounts = json!([{"name": volume, "mountPath": "/data"}]);
            json!({"name": "c", "securityContext": context, "volumeMounts": mounts})
        };
        let of = |pod: Value, containers: &[Value]| {
            let spec = json!({"securityContext": pod, "containers": containers});
            let pod = Pod::from_value(json!({ "spec": spec })).unwrap();
            label(&pod, "v", DEFAULT_LABEL).unwrap_or_default()
        };
        let plain = container(json!(null), "v");
        let file = |level: &str| format!("system_u:object_r:container_file_t:{level}");
        assert_eq!(of(options("s0:c1,c2"), std::slice::from_ref(&plain)), file("s0:c1,c2"));
        assert_eq!(of(options("s0:c1,c2"), &[container(options("s0:c3"), "v")]), file("s0:c3"));
        let other = container(options("s0:c3"), "other");
        assert_eq!(of(options("s0:c1"), &[plain.clone(), other]), file("s0:c1"));
        let different = container(options("s0:c3"), "v");
        assert_eq!(of(options("s0:c1"), &[plain.clone(), different]), "");
        assert_eq!(of(json!(null), std::slice::from_ref(&plain)), "");
        assert_eq!(of(json!({"seLinuxOptions": {"type": "t"}}), std::slice::from_ref(&plain)), "");
        let mut recursive = options("s0:c1");
        recursive["seLinuxChangePolicy"] = json!("Recursive");
        assert_eq!(of(recursive, &[plain]), "");
    }
}
