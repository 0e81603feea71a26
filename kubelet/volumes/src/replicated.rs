//! Volumes with a copy on each of two nodes. `docs/dev/architecture/replication.md` has the design.
//!
//! ```text
//! record ──> keeper ──> DRBD          one keeper for each copy of this node
//!              └──> gate <── plugin   pods wait at the gate until the copy may be written
//! ```

mod chores;
mod keeper;
mod link;
mod observer;
mod plugin;
mod processes;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{
    Object,
    replicated_volumes::{KEY_ANNOTATION, NODE_NAME_MAX, ROOM_ANNOTATION, copy_key},
};
use kontiki_client::{Informer, ListOptions};
use kontiki_kubelet_core::paths::Paths;
use kontiki_kubelet_drbd::{host, module};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

use self::link::NodeKey;
pub(crate) use self::plugin::Replicated;
pub use self::processes::kill_pods;
use crate::{
    VolumeManager,
    gate::{Gate, Tenure},
    in_background,
    local::{self, image::WITHOUT_CHECKSUMS, plan, space},
};

const ROOM_INTERVAL: Duration = Duration::from_secs(10);

/// What the keepers and pods of a node share.
pub(crate) struct Copies {
    /// The node's key, or `None` if it can hold no copy.
    key: Option<NodeKey>,
    gates: Mutex<BTreeMap<String, Weak<Gate>>>,
    /// The ports of this node's copies, by volume.
    ports: Mutex<BTreeMap<String, u16>>,
    /// The bytes that new copies may take, once they have been measured.
    room: Mutex<Option<u64>>,
}

impl Copies {
    pub(crate) fn new(paths: &Paths, node: &str) -> Copies {
        let directory = paths.copies();
        let disk = directory.ancestors().find_map(|folder| rustix::fs::statfs(folder).ok());
        let is_supported = node.len() <= NODE_NAME_MAX
            && disk.is_some_and(|disk| WITHOUT_CHECKSUMS.contains(&disk.f_type))
            && module::is_available()
            && host::check(&directory, &paths.drbd_handler())
                .inspect_err(|error| {
                    tracing::info!("this node takes no replicated volume: {error}")
                })
                .is_ok();
        let file = paths.replication_key();
        let key = is_supported.then(|| NodeKey::load(&file)).and_then(|loaded| {
            let warn = |error: &_| tracing::warn!("cannot use {}: {error}", file.display());
            loaded.inspect_err(warn).ok()
        });
        Copies { key, gates: Mutex::default(), ports: Mutex::default(), room: Mutex::default() }
    }

    /// Returns `None` unless this node is the writer of a replicated volume of this name.
    pub(crate) fn tenure(&self, volume: &str) -> Option<Tenure> {
        self.gate(volume).tenure()
    }

    fn gate(&self, volume: &str) -> Arc<Gate> {
        let mut gates = self.gates.lock();
        gates.retain(|_, gate| gate.strong_count() > 0);
        let gate = gates.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        gates.insert(volume.to_owned(), Arc::downgrade(&gate));
        gate
    }
}

impl VolumeManager {
    /// Returns the annotations by which the Node offers to hold copies. `None` removes one.
    pub fn replication_annotations(&self) -> [(String, Option<String>); 2] {
        let key = self.copies.key.as_ref().map(NodeKey::public);
        let room = self.copies.room.lock().map(|bytes| bytes.to_string());
        [(KEY_ANNOTATION.to_owned(), key), (ROOM_ANNOTATION.to_owned(), room)]
    }

    /// Measures the room for new copies. The Node's status must not wait for a disk that hangs.
    pub async fn measure_room_for_copies(self: Arc<Self>) {
        while self.copies.key.is_some() {
            let directory = self.options.paths.copies();
            let measure = move || Ok(directory.ancestors().find_map(|one| space::usable(one).ok()));
            let bytes = in_background(measure).await.ok().flatten().unwrap_or_default();
            *self.copies.room.lock() = Some(rounded_down(bytes));
            sleep(ROOM_INTERVAL).await;
        }
    }

    /// Runs a keeper for each of the node's copies. Returns at once if it can have none.
    pub async fn sync_replicated_volumes(self: Arc<Self>) {
        let directory = self.options.paths.copies();
        let listed = in_background(move || Ok(Vec::from_iter(fs::read_dir(directory)?.flatten())));
        let names = listed.await.unwrap_or_default().into_iter().map(|entry| entry.file_name());
        // The kernel may still have the device of a volume that was deleted meanwhile.
        let mut wanted: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
        wanted.retain(|name| is_volume_name(name));
        if self.copies.key.is_none() && wanted.is_empty() {
            return;
        }
        let own = copy_key(&self.node.name);
        let options = ListOptions::default().labels(&own);
        local::sync::wait_until_listed(&self, &options).await;
        let tasks = self.node.tasks.child();
        let _informer = tasks.shutdown().drop_guard();
        let store = Informer::start::<PersistentVolume>(self.node.client.clone(), options, &tasks);
        let changed = Arc::new(Notify::new());
        let trigger = changed.clone();
        store.on_change(move |_| trigger.notify_one());
        store.synced().await;

        let mut kept = BTreeSet::new();
        let mut keepers = FuturesUnordered::new();
        loop {
            for volume in store.list() {
                let has_ended = plan::is_released(&volume) && !plan::has_finalizer(&volume, &own);
                if is_volume_name(volume.name()) && !has_ended {
                    wanted.push(volume.name().to_owned());
                }
            }
            for name in wanted.drain(..).filter(|name| kept.insert(name.clone())) {
                keepers.push(Box::pin(keeper::run(&self, &store, name)));
            }
            tokio::select! { biased;
                Some(name) = keepers.next() => drop(kept.remove(&name)),
                () = changed.notified() => {}
            }
        }
    }
}

/// Keeps the five highest bits, so that the Node does not change with each write to the disk.
fn rounded_down(bytes: u64) -> u64 {
    let dropped = bytes.checked_ilog2().unwrap_or_default().saturating_sub(4);
    bytes >> dropped << dropped
}

/// Returns whether the controller can have made a volume of this name, which goes into the names of
/// files and devices.
fn is_volume_name(name: &str) -> bool {
    let uid = name.strip_prefix("pvc-").unwrap_or_default();
    (1..=36).contains(&uid.len())
        && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}
