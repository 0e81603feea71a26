//! Lists, for fencing, the volumes through which a pod can change data that outlives the pod.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::PodExt;

use crate::{Error, VolumeManager, in_background, storage::tear_down, sub_path};

#[derive(Clone, Debug)]
pub struct WritableVolume {
    /// The volume's name in the pod.
    pub name: String,
    pub path: PathBuf,
    pub backing: Backing,
    pub is_device: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backing {
    /// A path or a disk of the host.
    Node,
    /// Storage that a controller attaches to nodes, and detaches from them.
    Attached,
    /// Storage that any node can mount.
    Unattached,
}

impl VolumeManager {
    /// Returns the writable volumes of a pod whose volumes are set up.
    pub fn writable(&self, pod: &Pod) -> Vec<WritableVolume> {
        let volumes = pod.pod_spec().volumes.iter().flatten();
        let writable = volumes.filter_map(|volume| {
            let name = volume.name.clone();
            if let Some(host) = &volume.host_path {
                let path = PathBuf::from(&host.path);
                return Some(WritableVolume {
                    name,
                    path,
                    backing: Backing::Node,
                    is_device: false,
                });
            }
            let record = self.storage.get(pod.uid(), &name)?.record;
            let backing = match record.volume.plugin()?.name() {
                "host-path" | "local-volume" | "replicated" => Backing::Node,
                _ if record.is_attachable => Backing::Attached,
                _ => Backing::Unattached,
            };
            let path = record.ready?.path;
            let is_device = record.volume.is_block();
            (!record.volume.read_only).then_some(WritableVolume { name, path, backing, is_device })
        });
        writable.collect()
    }

    /// Tears down the named volumes of a pod that has no processes, so that the next set-up mounts
    /// them again.
    pub async fn unmount(&self, uid: &str, names: &[String]) -> Result<(), Error> {
        let sub_paths = self.options.paths.sub_paths(uid);
        in_background(move || sub_path::remove_all(&sub_paths)).await?;
        let mut volumes = self.storage.for_pod(uid);
        // A pod may name the same claim twice, so its other volumes on the same storage are torn
        // down too.
        let named =
            volumes.iter().filter(|volume_use| names.contains(&volume_use.record.volume.name));
        let shared: Vec<String> = named.map(|volume_use| volume_use.unique_name.clone()).collect();
        volumes.retain(|volume_use| shared.contains(&volume_use.unique_name));
        tear_down::tear_down_all(self, volumes).await
    }
}
