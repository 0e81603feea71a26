//! emptyDir volumes: an empty directory on the disk, in memory or in huge pages.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod, Volume};
use kontiki_kubelet_core::{
    resources::{huge_pages, limits, memory, quantity},
    spec::{PodExt, is_sidecar},
};

use crate::{
    Error, Plugin, SetUpContext,
    filesystem::{Access, create_directory, mount_hugetlbfs, mount_tmpfs},
};

pub(crate) struct EmptyDir;

impl Plugin for EmptyDir {
    fn name(&self) -> &'static str {
        "empty-dir"
    }

    fn supports(&self, volume: &Volume) -> bool {
        volume.empty_dir.is_some()
    }

    fn set_up(&self, volume: &Volume, context: &SetUpContext<'_>) -> Result<PathBuf, Error> {
        let source = volume.empty_dir.clone().unwrap_or_default();
        let (path, group) = (&context.path, context.group());
        // Any user may write. With a group, the setgid bit gives new files to it.
        let mode = if group.is_some() { 0o2777 } else { 0o777 };
        let access = Access { mode, group };
        match source.medium.as_deref().unwrap_or_default() {
            "" => create_directory(path, access),
            "Memory" => {
                let environment = context.environment;
                let size = memory_size(&source, environment.pod, environment.allocatable.memory);
                // Kubernetes keeps the sticky bit that a tmpfs has by default.
                mount_tmpfs(path, Access { mode: mode | 0o1000, group }, Some(size))
            }
            medium if medium.split('-').next() == Some("HugePages") => mount_hugetlbfs(
                path,
                access,
                huge_pages::page_size(context.environment.pod, medium).map_err(Error::Invalid)?,
            ),
            other => return Err(Error::UnknownMedium { medium: other.to_owned() }),
        }?;
        Ok(path.clone())
    }
}

/// The size of a volume in memory: its limit, and no more than the memory limit of its pod or the
/// node's allocatable memory.
fn memory_size(source: &EmptyDirVolumeSource, pod: &Pod, allocatable: i64) -> i64 {
    let own = source.size_limit.as_ref().and_then(|limit| quantity::value(&limit.0));
    let smaller = [own, pod_memory_limit(pod)].into_iter().flatten().filter(|limit| *limit > 0);
    smaller.fold(allocatable, i64::min)
}

/// The memory limit of a pod: its own, or the sum over its containers if each has one.
fn pod_memory_limit(pod: &Pod) -> Option<i64> {
    let spec = pod.pod_spec();
    let of_pod = spec.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    if let Some(limit) = of_pod.and_then(memory) {
        return Some(limit);
    }
    let limit = |container| memory(&limits(container)).filter(|limit| *limit > 0);
    let (mut sidecars, mut init_peak) = (0i64, 0i64);
    for init in pod.init_containers() {
        let own = limit(init)?;
        if is_sidecar(init) {
            sidecars = sidecars.saturating_add(own);
            init_peak = init_peak.max(sidecars);
        } else {
            init_peak = init_peak.max(sidecars.saturating_add(own));
        }
    }
    let mains = spec.containers.iter().map(limit);
    let mains = mains.sum::<Option<i64>>()?;
    Some(init_peak.max(sidecars.saturating_add(mains)))
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;

    use super::*;

    #[test]
    fn memory_volume_size_is_capped_by_pod_limit() {
        let limited =
            |limit: &str| format!(r#"{{"resources":{{"limits":{{"memory":"{limit}"}}}}}}"#);
        let (ten, five, none) = (limited("10"), limited("5"), "{}".to_owned());
        let sidecar = ten.replacen('{', r#"{"restartPolicy":"Always","#, 1);
        for (containers, init, of_pod, size_limit, expected) in [
            (vec![&ten, &five], vec![], "", "", 15),
            (vec![&ten, &none], vec![], "", "", 100),
            (vec![&ten, &five], vec![&none], "", "", 100),
            (vec![&ten, &five], vec![&sidecar], "", "", 25),
            (vec![&five], vec![&sidecar, &ten], "", "", 20),
            (vec![&ten, &none], vec![], "30", "", 30),
            (vec![&ten, &none], vec![], "", "40", 40),
            (vec![&ten], vec![], "", "40", 10),
            (vec![&none], vec![], "", "400", 100),
            (vec![&none], vec![], "", "0", 100),
        ] {
            let list =
                |all: &[&String]| all.iter().map(|c| c.as_str()).collect::<Vec<_>>().join(",");
            let resources = if of_pod.is_empty() {
                "null".to_owned()
            } else {
                format!(r#"{{"limits":{{"memory":"{of_pod}"}}}}"#)
            };
            let pod = format!(
                r#"{{"spec":{{"containers":[{}],"initContainers":[{}],"resources":{resources}}}}}"#,
                list(&containers),
                list(&init)
            );
            let pod_read = Pod::decode(pod.as_bytes()).unwrap();
            let size_limit = Some(size_limit).filter(|limit| !limit.is_empty());
            let source = EmptyDirVolumeSource {
                size_limit: size_limit.map(|limit| {
                    k8s_openapi::apimachinery::pkg::api::resource::Quantity(limit.to_owned())
                }),
                ..EmptyDirVolumeSource::default()
            };
            assert_eq!(memory_size(&source, &pod_read, 100), expected, "{pod} {size_limit:?}");
        }
    }
}
