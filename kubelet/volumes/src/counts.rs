//! How many volumes the pods of this node need, and how many of them are set up.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::{PodExt, is_terminal};
use parking_lot::Mutex;

use crate::{PLUGINS, Plugin, VolumeManager, find_plugin, storage::claims::used_volumes};

/// The uids of pods whose volumes are set up.
#[derive(Default)]
pub(crate) struct PreparedPods(Mutex<BTreeSet<String>>);

impl PreparedPods {
    pub(crate) fn insert(&self, uid: &str) {
        self.0.lock().insert(uid.to_owned());
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.0.lock().remove(uid);
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// The number of volumes that pods need.
    pub desired: u32,
    /// The number of volumes that are set up.
    pub actual: u32,
}

/// Returns the name of a plugin in metrics.
pub(crate) fn label(plugin: &dyn Plugin) -> String {
    format!("kubernetes.io/{}", plugin.name())
}

impl VolumeManager {
    /// Counts the volumes by plugin. A claim is counted once its volume, and therefore its plugin,
    /// is known.
    pub fn counts_by_plugin(&self, pods: &[Arc<Pod>]) -> BTreeMap<String, Count> {
        let mut counts: BTreeMap<_, _> =
            PLUGINS.iter().map(|plugin| (label(*plugin), Count::default())).collect();
        for pod in pods {
            let is_prepared = self.prepared.0.lock().contains(pod.uid());
            let plain = used_volumes(pod).filter_map(find_plugin);
            let plain = plain.map(|plugin| (label(plugin), is_prepared));
            let storage = self.storage.for_pod(pod.uid()).into_iter().filter_map(|volume_use| {
                let volume = &volume_use.record.volume;
                let is_set_up = volume_use.record.ready.is_some() && !volume_use.is_torn_down;
                Some((volume.plugin_in_metrics(volume.plugin()?), is_set_up))
            });
            for (plugin, is_set_up) in plain.chain(storage) {
                let count = counts.entry(plugin).or_default();
                count.desired += u32::from(!is_terminal(pod.phase()));
                count.actual += u32::from(is_set_up);
            }
        }
        counts
    }
}
