//! The volumes with storage of all pods of this node, and which pods share one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::Object;
use kontiki_base::CancellationToken;
use kontiki_client::Store;
use kontiki_kubelet_core::paths::Paths;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{StorageVolume, records::Record};
use crate::Error;

/// How long after reading a volume a pod may come to set it up. An old resource version that comes
/// later is from a restored store.
const STALE_READ_MAX: Duration = Duration::from_secs(120);

/// Held by the call of a plugin that is running.
pub(crate) type CallLock = Arc<tokio::sync::Mutex<()>>;

#[derive(Default)]
pub(crate) struct VolumesInUse {
    state: Mutex<State>,
    /// Notified when the Node's status has changed, which tells what is attached.
    pub(super) node_changed: Arc<Notify>,
    pub(crate) unstage_failed: Notify,
}

#[derive(Default)]
struct State {
    /// By unique name.
    shared: BTreeMap<String, Shared>,
    /// By pod uid and the volume's name in the pod.
    uses: BTreeMap<(String, String), Use>,
    /// The last resource version at which a volume was a folder, and when that was retired, by the
    /// name of an adopted volume.
    retired: BTreeMap<String, (u64, Instant)>,
}

/// What the pods share that use the same volume.
#[derive(Default)]
struct Shared {
    /// Whether the volume is staged. The lock is held while `stage` or `unstage` runs.
    stage: Arc<tokio::sync::Mutex<bool>>,
}

#[derive(Clone)]
pub(crate) struct Use {
    /// Its unique name; empty if it has no plugin.
    pub unique_name: String,
    /// The volume, and how far its set-up has come.
    pub record: Record,
    /// Held by the running `set_up` or `tear_down`.
    pub call: CallLock,
    /// Cancelled when the pod does not need the volume any more.
    pub unneeded: CancellationToken,
    /// Whether `tear_down` has succeeded, so that only `unstage` may be left.
    pub is_torn_down: bool,
}

impl VolumesInUse {
    /// The volumes that earlier kubelets have set up on this node.
    pub(crate) fn restore(paths: &Paths) -> VolumesInUse {
        let in_use = VolumesInUse::default();
        for record in super::records::read_all(paths) {
            in_use.state.lock().insert(record);
        }
        in_use
    }

    /// Adds a volume before it is set up, and replaces what was known of it. Refuses a volume that
    /// only one pod may use if another pod does.
    pub(crate) fn add(&self, record: Record) -> Result<Use, Error> {
        let mut state = self.state.lock();
        let unique_name = unique_name(&record.volume);
        let is_other = |one: &&Use| {
            one.unique_name == unique_name
                && one.record.volume.pod_uid != record.volume.pod_uid
                && !one.is_torn_down
        };
        if is_for_one_pod(&record.volume) && state.uses.values().any(|one| is_other(&one)) {
            return Err(Error::UsedByAnotherPod);
        }
        if let Some(found) = record.volume.persistent_volume()
            && let Some((last, since)) = state.retired.get(found.name())
            && since.elapsed() < STALE_READ_MAX
            && is_up_to(found, *last)
        {
            return Err(Error::NotReady { name: found.name().to_owned() });
        }
        Ok(state.insert(record))
    }

    /// Returns whether no pod has the folder that a volume was up to the resource version `last`.
    /// From then on none gets it, not even a pod that has read the PersistentVolume before.
    pub(crate) fn retire_folder(&self, name: &str, last: u64) -> bool {
        let mut state = self.state.lock();
        let is_used = state.uses.values().any(|one| {
            let found = one.record.volume.persistent_volume().filter(|found| found.name() == name);
            found.is_some_and(|found| one.record.ready.is_some() || is_up_to(found, last))
        });
        if !is_used {
            state.retired.insert(name.to_owned(), (last, Instant::now()));
        }
        !is_used
    }

    /// A volume of a pod by its name in the pod.
    pub(crate) fn get(&self, pod_uid: &str, name: &str) -> Option<Use> {
        self.state.lock().uses.get(&(pod_uid.to_owned(), name.to_owned())).cloned()
    }

    pub(crate) fn for_pod(&self, pod_uid: &str) -> Vec<Use> {
        let state = self.state.lock();
        state.uses.values().filter(|one| one.record.volume.pod_uid == pod_uid).cloned().collect()
    }

    pub(crate) fn list(&self) -> Vec<Use> {
        self.state.lock().uses.values().cloned().collect()
    }

    pub(crate) fn uses_persistent_volume(&self, name: &str) -> bool {
        let state = self.state.lock();
        let mut volumes = state.uses.values().map(|one| &one.record.volume);
        volumes.any(|volume| volume.persistent_volume().is_some_and(|found| found.name() == name))
    }

    /// Whether a volume is set up for another pod.
    pub(crate) fn is_used_by_others(&self, volume: &StorageVolume) -> bool {
        let (state, unique_name) = (self.state.lock(), unique_name(volume));
        state.uses.values().any(|one| {
            one.unique_name == unique_name
                && one.record.volume.pod_uid != volume.pod_uid
                && one.record.ready.is_some()
                && !one.is_torn_down
        })
    }

    /// `volumesInUse` of the Node's status: what must not be detached.
    pub(crate) fn attachable(&self) -> Vec<String> {
        let state = self.state.lock();
        let attachable = state.uses.values().filter(|one| one.record.is_attachable);
        let names: BTreeSet<&String> = attachable.map(|one| &one.unique_name).collect();
        names.into_iter().cloned().collect()
    }

    /// The lock for `stage` and `unstage` of a volume.
    pub(super) fn stage(&self, unique_name: &str) -> Arc<tokio::sync::Mutex<bool>> {
        self.state.lock().shared.entry(unique_name.to_owned()).or_default().stage.clone()
    }

    /// Records that a volume was set up.
    pub(super) fn set_ready(&self, record: Record) {
        self.state.lock().insert(record);
    }

    /// Records that `tear_down` has succeeded. Returns whether no other pod uses the volume.
    pub(super) fn set_torn_down(&self, volume: &StorageVolume) -> bool {
        let mut state = self.state.lock();
        let Some(found) = state.uses.get_mut(&key(volume)) else { return false };
        found.is_torn_down = true;
        let unique_name = found.unique_name.clone();
        !state.uses.values().any(|one| one.unique_name == unique_name && !one.is_torn_down)
    }

    pub(super) fn remove(&self, volume: &StorageVolume) {
        let mut state = self.state.lock();
        let Some(removed) = state.uses.remove(&key(volume)) else { return };
        if !state.uses.values().any(|one| one.unique_name == removed.unique_name) {
            // No set-up can be waiting for this lock, because a set-up registers its use first.
            state.shared.remove(&removed.unique_name);
        }
    }

    /// Wakes set-ups that wait for an attachment whenever the Node changes.
    pub(crate) fn watch_node(&self, nodes: &Store<Node>) {
        let changed = self.node_changed.clone();
        nodes.on_change(move |_| changed.notify_waiters());
    }
}

impl State {
    fn insert(&mut self, record: Record) -> Use {
        let key = key(&record.volume);
        let unique_name = unique_name(&record.volume);
        // A pod may name the same claim twice.
        let mut of_pod = self.uses.values().filter(|one| one.record.volume.pod_uid == key.0);
        let same = of_pod.find(|one| one.unique_name == unique_name);
        let known = same.map(|known| (known.call.clone(), known.unneeded.clone()));
        let (call, unneeded) = known.unwrap_or_default();
        let added = Use { unique_name, record, call, unneeded, is_torn_down: false };
        self.uses.insert(key, added.clone());
        added
    }
}

fn is_up_to(volume: &PersistentVolume, last: u64) -> bool {
    let version = volume.metadata.resource_version.as_ref();
    version.and_then(|text| text.parse::<u64>().ok()).is_none_or(|version| version <= last)
}

fn key(volume: &StorageVolume) -> (String, String) {
    (volume.pod_uid.clone(), volume.name.clone())
}

fn unique_name(volume: &StorageVolume) -> String {
    volume.plugin().map(|plugin| volume.unique_name(plugin)).unwrap_or_default()
}

/// Whether only one pod may use a volume. With several access modes it is not known which one a pod
/// wants.
fn is_for_one_pod(volume: &StorageVolume) -> bool {
    let spec = volume.persistent_volume().and_then(|found| found.spec.as_ref());
    let modes = spec.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    modes == ["ReadWriteOncePod"]
}

/// Whether a volume is attached to the node and the controller will not detach it.
pub(crate) fn is_attached(node: &Node, unique_name: &str) -> bool {
    let status = node.status.as_ref();
    let mut in_use = status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    let mut attached = status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    in_use.any(|name| name == unique_name) && attached.any(|one| one.name == unique_name)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;
    use crate::storage::Source;

    fn record(pod: &str, modes: &[&str]) -> Record {
        let pod = Pod::from_value(json!({"metadata": {"name": pod, "uid": pod}})).unwrap();
        let spec = json!({"accessModes": modes, "hostPath": {"path": "/data"}});
        let found = json!({"metadata": {"name": "pv1"}, "spec": spec});
        let source = Source::Persistent(Box::new(PersistentVolume::from_value(found).unwrap()));
        Record {
            volume: StorageVolume::new(&pod, "data", source, false),
            is_attachable: true,
            ready: None,
            is_mounted: false,
            boot_id: String::new(),
        }
    }

    #[test]
    fn second_pod_cannot_use_a_volume_for_one_pod() {
        for (modes, expected) in [
            (&["ReadWriteOnce"][..], true),
            (&["ReadWriteOncePod"], false),
            (&["ReadWriteOnce", "ReadWriteOncePod"], true),
        ] {
            let in_use = VolumesInUse::default();
            in_use.add(record("a", modes)).unwrap();
            in_use.add(record("a", modes)).unwrap();
            assert_eq!(in_use.add(record("b", modes)).is_ok(), expected, "{modes:?}");
            in_use.set_torn_down(&record("a", modes).volume);
            assert!(in_use.add(record("b", modes)).is_ok(), "{modes:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_folder_is_retired_after_its_last_pod_and_then_refused() {
        let read_at = |pod: &str, version: &str| {
            let mut record = record(pod, &[]);
            if let Source::Persistent(found) = &mut record.volume.source {
                found.metadata.resource_version = Some(version.to_owned());
            }
            record
        };
        let in_use = VolumesInUse::default();
        in_use.add(read_at("old", "7")).unwrap();
        in_use.add(read_at("waiting", "8")).unwrap();
        assert!(!in_use.retire_folder("pv1", 7));
        in_use.remove(&read_at("old", "7").volume);
        assert!(in_use.retire_folder("pv1", 7));
        assert!(in_use.add(read_at("late", "7")).is_err());
        assert!(in_use.add(read_at("returned", "9")).is_ok());
        tokio::time::sleep(STALE_READ_MAX).await;
        assert!(in_use.add(read_at("restored", "7")).is_ok());
    }

    #[test]
    fn volume_is_unstaged_after_its_last_pod_and_in_use_until_then() {
        let in_use = VolumesInUse::default();
        let (a, b) = (record("a", &[]), record("b", &[]));
        in_use.add(a.clone()).unwrap();
        in_use.add(b.clone()).unwrap();
        assert_eq!(in_use.attachable(), ["kubernetes.io/host-path/pv1"]);
        assert!(!in_use.set_torn_down(&a.volume), "another pod uses it");
        in_use.remove(&a.volume);
        assert!(in_use.set_torn_down(&b.volume), "no other pod uses it");
        assert_eq!(in_use.attachable(), ["kubernetes.io/host-path/pv1"]);
        in_use.remove(&b.volume);
        assert!(in_use.attachable().is_empty());
    }
}
