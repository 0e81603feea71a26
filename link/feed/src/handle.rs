//! The handle through which the components of a node share the feed.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};

use k8s_openapi::api::core::v1::{Node, Pod};
use kontiki_api::Object;
use kontiki_client::{Change, ClusterSize, ObjectKey, Store};
use kontiki_heartbeat::Lag;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::{
    objects::{Objects, SetChange},
    wire::SetId,
};

/// The timeout for the feed to catch up with a new pod. After it, the pod's start fails and is
/// retried.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

type OnSet = Box<dyn Fn(SetId, SetChange) + Send + Sync>;

/// What a node does with the records that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Applies,
    /// Ignores the records. Hollow agents share one [`Objects`], so only one agent applies them.
    Discards,
}

/// A node's position in the feed.
#[derive(Default)]
pub(crate) struct Position {
    pub(crate) revision: u64,
    pub(crate) sets: BTreeSet<SetId>,
}

/// A node's view of the cluster.
pub struct Feed {
    pub objects: Objects,
    /// A store with only this node's own Node. That Node and the node's pods come from watches,
    /// unreduced and without batching.
    pub own_node: Store<Node>,
    pub own_pods: Store<Pod>,
    pub size: ClusterSize,
    /// How long the node has been without a stream that delivers current frames.
    pub lag: Lag,
    pub(crate) name: String,
    pub role: Role,
    pub(crate) position: watch::Sender<Position>,
    pub(crate) wanted: Mutex<BTreeSet<SetId>>,
    pub(crate) needs_changed: Notify,
    pub(crate) is_watching: watch::Sender<bool>,
    on_set: OnceLock<OnSet>,
    /// The revision at which each of the node's pods was first seen.
    arrivals: Mutex<HashMap<String, u64>>,
}

impl Feed {
    /// Creates a feed that stays empty until it is [started](Feed::start).
    pub fn new(node: &str, objects: Objects, role: Role, size: ClusterSize) -> Arc<Feed> {
        let feed = Arc::new(Feed {
            objects,
            own_node: Store::new(),
            own_pods: Store::new(),
            size,
            lag: Lag::default(),
            name: node.to_owned(),
            role,
            position: watch::Sender::default(),
            wanted: Mutex::default(),
            needs_changed: Notify::new(),
            is_watching: watch::Sender::new(false),
            on_set: OnceLock::new(),
            arrivals: Mutex::default(),
        });
        let weak = Arc::downgrade(&feed);
        feed.own_node.on_change(move |_| {
            if let Some(feed) = weak.upgrade() {
                feed.copy_own_node();
            }
        });
        let weak = Arc::downgrade(&feed);
        feed.own_pods.on_change(move |change| {
            if let Some(feed) = weak.upgrade() {
                feed.observe_pod(change);
            }
        });
        feed
    }

    fn observe_pod(&self, Change { old, new, .. }: &Change<Pod>) {
        if old.as_deref().map(Object::uid) == new.as_deref().map(Object::uid) {
            return;
        }
        if let Some(old) = old {
            self.arrivals.lock().remove(old.uid());
        }
        if let Some(new) = new {
            self.arrivals.lock().insert(new.uid().to_owned(), revision_of(new));
            // A server of release 0.3.0 sends the pod's revision promptly only on a new stream.
            self.needs_changed.notify_one();
        }
    }

    /// Waits until the node has the policies and Services that were written before it got the pod.
    pub fn caught_up(&self, pod: &Pod) -> impl Future<Output = Result<(), &'static str>> + use<> {
        // The minimum is needed because restoring a backup can put the pod's revision below its
        // arrival revision.
        let needed = self.arrivals.lock().get(pod.uid()).map_or(0, |at| revision_of(pod).min(*at));
        let mut position = self.position.subscribe();
        let mut is_watching = self.is_watching();
        async move {
            tokio::select! {
                biased;
                _ = position.wait_for(|position| position.revision >= needed) => Ok(()),
                _ = is_watching.wait_for(|is_watching| *is_watching) => Ok(()),
                () = tokio::time::sleep(CATCH_UP_MAX) => Err("no server has sent the current network policies"),
            }
        }
    }

    pub(crate) fn copy_own_node(&self) {
        // `send_if_modified` serves only as a lock. The Node is read and copied under it, so that
        // one caller cannot overwrite another's newer copy.
        self.is_watching.send_if_modified(|is_watching| {
            let key = ObjectKey::new("", &self.name);
            match self.own_node.get(&key) {
                _ if *is_watching || self.role == Role::Discards => {}
                Some(node) => self.objects.nodes.apply(Node::clone(&node), 0),
                None => self.objects.nodes.remove(&key, 0),
            }
            false
        });
    }

    /// Returns whether the server is of an earlier release. In that case objects come from watches,
    /// and there are no sets.
    pub fn is_watching(&self) -> watch::Receiver<bool> {
        self.is_watching.subscribe()
    }

    /// Returns the revision of the last frame.
    pub fn revision(&self) -> u64 {
        self.position.borrow().revision
    }

    /// Registers the only callback for changes of sets. Call this before subscribing to any set.
    /// The callback must be quick.
    pub fn on_set(&self, handler: impl Fn(SetId, SetChange) + Send + Sync + 'static) {
        self.on_set.get_or_init(|| Box::new(handler));
    }

    pub(crate) fn set_changed(&self, id: SetId, change: SetChange) {
        if let Some(handler) = self.on_set.get() {
            handler(id, change);
        }
    }

    /// Subscribes to exactly these sets.
    pub fn want(&self, sets: BTreeSet<SetId>) {
        let mut wanted = self.wanted.lock();
        if *wanted != sets {
            *wanted = sets;
            self.needs_changed.notify_one();
        }
    }

    /// Waits until all wanted sets have arrived.
    pub async fn has_sets(&self) {
        let mut position = self.position.subscribe();
        let _ = position.wait_for(|position| self.wanted.lock().is_subset(&position.sets)).await;
    }
}

fn revision_of(pod: &Pod) -> u64 {
    pod.metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0)
}
