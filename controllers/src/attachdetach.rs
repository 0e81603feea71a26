//! Attaches volumes of CSI drivers to the nodes of their pods, and detaches them.
//!
//! For each volume and node there is a VolumeAttachment, which the driver's external attacher
//! carries out. The status of the Node lists what its kubelet may mount. A volume leaves that list
//! before its VolumeAttachment is deleted, in a write that applies only if the kubelet has not
//! mounted it in the meantime.

mod attachment;
mod events;
mod users;

use kontiki_api::{Object, import::awaits_takeover};
use kontiki_json::Value;

use crate::{
    action::{Context, Plan},
    cluster_cache::{CachedPod, Change, ClusterCache, Delta, Key, PersistentVolume},
    controller::{Controller, Keys},
    nodes, pods,
};

/// The attach/detach controller. Its keys are volumes, so a volume is never planned for two nodes
/// concurrently.
#[derive(Default)]
pub(crate) struct AttachDetach {
    /// The value of `--disable-force-detach-on-timeout`.
    pub(crate) never_times_out: bool,
}

impl Controller for AttachDetach {
    fn name(&self) -> &'static str {
        "persistentvolume-attach-detach-controller"
    }

    fn queue_name(&self) -> &'static str {
        "attachdetach"
    }

    fn event_source(&self) -> &'static str {
        "attachdetach-controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let mut volume = |name: &str| {
            let key = Key::new("", name);
            let volume = cache.persistent_volumes.get(&key);
            keys.extend(volume.filter(|volume| volume.csi().is_some()).map(|_| key));
        };
        match change {
            Change::PersistentVolume(delta) => {
                delta.new.into_iter().for_each(|one| volume(one.name()));
            }
            Change::PersistentVolumeClaim(delta) => {
                delta.new.into_iter().for_each(|claim| volume(claim.volume_name()));
            }
            Change::Pod(delta) if moved(delta) => {
                for claim in delta.latest().into_iter().flat_map(|pod| &pod.claims) {
                    let namespace = delta.latest().map(Object::namespace).unwrap_or_default();
                    let claim = Key::new(namespace, claim.name.as_str());
                    cache.volume_index.volumes_of_claim(&claim).for_each(|name| volume(name));
                }
            }
            Change::VolumeAttachment(delta) => {
                let named = delta.latest().map(|one| &one.spec()["source"]["persistentVolumeName"]);
                volume(named.and_then(Value::as_str).unwrap_or_default());
            }
            Change::Node(delta) if matters(delta) => {
                let name = delta.latest().map(Object::name).unwrap_or_default();
                for key in cache.volume_index.attachments_on_node(name) {
                    let attachment = cache.volume_attachments.get(key);
                    let named = attachment.map(|one| &one.spec()["source"]["persistentVolumeName"]);
                    volume(named.and_then(Value::as_str).unwrap_or_default());
                }
            }
            Change::CSIDriver(delta) => {
                let driver = delta.latest().map(Object::name);
                let volumes = cache.persistent_volumes.iter();
                let volumes = volumes.filter(|one| one.csi().map(|(driver, _)| driver) == driver);
                volumes.for_each(|one| volume(one.name()));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let volumes = cache.persistent_volumes.iter().filter(|volume| volume.csi().is_some());
        keys.extend(volumes.map(|volume| Key::from_object(&**volume)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let volume = cache.persistent_volumes.get(key);
        match volume.and_then(|volume| volume.csi().map(|csi| (volume, csi))) {
            Some((volume, (driver, handle))) => {
                let volume =
                    CsiVolume { volume, driver, handle, never_times_out: self.never_times_out };
                attachment::plan(cache, &volume, context)
            }
            None => Plan::nothing("it is not a volume of a CSI driver"),
        }
    }
}

/// A volume of a CSI driver.
struct CsiVolume<'a> {
    volume: &'a PersistentVolume,
    driver: &'a str,
    handle: &'a str,
    never_times_out: bool,
}

impl CsiVolume<'_> {
    /// Its name in the status of Nodes.
    fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }
}

/// Whether a pod began or ceased to need its volumes on a node.
fn moved(delta: &Delta<'_, CachedPod>) -> bool {
    let place = |pod: Option<&CachedPod>| {
        let pod = pod.filter(|pod| !pods::is_terminal(pod))?;
        Some((pod.uid().to_owned(), pod.bound_node()?.to_owned()))
    };
    place(delta.old) != place(delta.new)
}

/// Whether a change to a node may allow a volume to be attached or detached.
fn matters(delta: &Delta<'_, k8s_openapi::api::core::v1::Node>) -> bool {
    let (Some(old), Some(new)) = (delta.old, delta.new) else { return true };
    let volumes = |node: &k8s_openapi::api::core::v1::Node| {
        let status = node.status.as_ref();
        status.map(|status| (status.volumes_attached.clone(), status.volumes_in_use.clone()))
    };
    nodes::is_ready(old) != nodes::is_ready(new)
        || nodes::is_out_of_service(old) != nodes::is_out_of_service(new)
        || awaits_takeover(old) != awaits_takeover(new)
        || volumes(old) != volumes(new)
}

#[cfg(test)]
mod tests;
