//! How many volumes the pods of this node need, and how many of them are set up.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use parking_lot::Mutex;

use super::{PLUGINS, Plugin, find_plugin};
use crate::{
    node::context::Context,
    pod::spec::{PodExt, is_terminal},
};

/// The uids of pods whose volumes are set up.
static PREPARED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The volumes of one plugin.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Those that pods need.
    pub desired: u32,
    /// Those that are set up.
    pub actual: u32,
}

pub(super) fn set_prepared(uid: &str) {
    PREPARED.lock().insert(uid.to_owned());
}

pub(super) fn set_released(uid: &str) {
    PREPARED.lock().remove(uid);
}

/// The name of a plugin in metrics.
pub(super) fn label(plugin: &dyn Plugin) -> String {
    format!("kubernetes.io/{}", plugin.name())
}

/// The volumes by plugin. A claim counts once its volume, and so its plugin, is known.
pub fn by_plugin(context: &Context, pods: &[Arc<Pod>]) -> BTreeMap<String, Count> {
    let mut counts: BTreeMap<_, _> =
        PLUGINS.iter().map(|plugin| (label(*plugin), Count::default())).collect();
    for pod in pods {
        let is_prepared = PREPARED.lock().contains(pod.uid());
        let plain = pod.pod_spec().volumes.iter().flatten().filter_map(find_plugin);
        let plain = plain.map(|plugin| (label(plugin), is_prepared));
        let storage = context.storage.of_pod(pod.uid()).into_iter().filter_map(|one| {
            let volume = &one.record.volume;
            let is_set_up = one.record.ready.is_some() && !one.is_torn_down;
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
