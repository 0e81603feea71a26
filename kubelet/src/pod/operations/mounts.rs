//! Prepares a container's mounts for the runtime.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Container;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::PodExt;

use super::{OperationContext, error::Error};
use crate::{
    pod::create::{self, PlannedMount},
    volumes::{
        file_access,
        sub_path::{Volume, kind_of},
    },
};

/// How long a volume may take to respond when a part of it is mounted.
pub(super) const VOLUME_LIMIT: Duration = Duration::from_secs(30);

/// Mounts the subPaths of volumes for the runtime, and creates mount points in read-only volumes
/// for other volumes that are mounted inside them.
pub(super) async fn set_up(
    pod_context: &OperationContext,
    container: &Container,
    planned: Vec<PlannedMount>,
) -> Result<Vec<cri::Mount>, Error> {
    let OperationContext { context, pod, mounted, .. } = pod_context;
    for used in container.volume_mounts.iter().flatten() {
        if context.volumes.is_unmounted(pod.uid(), &used.name).await {
            return Err(Error::Unmounted(used.name.clone()));
        }
    }
    let below = context.options.paths().sub_paths(pod.uid());
    let mut mounts = Vec::new();
    for PlannedMount { mut mount, sub_path: part } in planned {
        if let Some(part) = part {
            let (name, index) = (part.volume.clone(), part.index.to_string());
            let target = below.join(&part.volume).join(&container.name).join(index);
            let volume = std::mem::replace(&mut mount.host_path, target.display().to_string());
            let root = PathBuf::from(&volume);
            let shared = mount.propagation() == cri::MountPropagation::PropagationBidirectional;
            let work = move || {
                // Create a missing hostPath, as runtimes do for a whole volume.
                std::fs::create_dir_all(&volume)?;
                Volume::open(Path::new(&volume))?.mount(&part.path, &target, shared)
            };
            file_access::run(&root, VOLUME_LIMIT, work).await.map_err(|error| {
                tracing::warn!(
                    pod = pod.log_name(),
                    volume = name,
                    "cannot mount a subPath: {error}"
                );
                // The pod's status must not reveal what exists outside of the volume.
                Error::SubPath { volume: name.to_owned(), container: container.name.to_owned() }
            })?;
        }
        mounts.push(mount);
    }
    let shown = mounted.volumes.values().filter(|volume| volume.is_kubelet_written);
    let shown: Vec<_> = shown.map(|volume| volume.path.clone()).collect();
    for (root, place, what) in create::mount_points(&mounts, &shown) {
        let (root, place, mounted) = (root.to_owned(), place.to_owned(), what.to_owned());
        let work = move || Volume::open(&root)?.make_mount_point(&place, kind_of(&mounted)?);
        file_access::run(what, VOLUME_LIMIT, work).await.map_err(Error::NestedMountPoint)?;
    }
    Ok(mounts)
}
