//! Informers of all cached kinds: they update the cache and queue the keys that a change concerns.

use std::{collections::BTreeMap, sync::Arc};

use kontiki_api::Object;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, ClusterSize, Informer, ListOptions, Store, store::Progress};
use parking_lot::RwLock;

use super::{
    custom_informers::{ChangedDefinitions, UsedDefinitions, follow_definitions},
    metrics,
    worker::ControllerLoop,
};
use crate::{
    cluster_cache::{
        Cached, Change, ClusterCache, Delta, Kind, KindVisitor, Moment, Observed,
        PartialObjectMetadata, changes,
    },
    controller::{Keys, Urgency},
};

/// The informers' stores by kind.
pub(crate) type Stores = BTreeMap<Kind, Box<dyn Progress>>;

/// The informers, and what they update.
pub(crate) struct Informers {
    pub(crate) cache: Arc<RwLock<ClusterCache>>,
    pub(crate) loops: Arc<Vec<Arc<ControllerLoop>>>,
    pub(crate) client: Client,
    pub(crate) tasks: Tasks,
    pub(crate) stores: Stores,
    /// CustomResourceDefinitions that have changed.
    pub(crate) definitions: Arc<ChangedDefinitions>,
}

impl Informers {
    /// Starts an informer for every cached kind, and keeps one for every custom resource that is
    /// used.
    pub(crate) fn start(&mut self, used: UsedDefinitions) {
        for kind in Kind::ALL {
            kind.visit(self);
        }
        follow_definitions(self.child(self.tasks.clone()), used);
    }

    /// Returns an empty set of informers that runs under `tasks` and feeds the same cache and
    /// queues.
    pub(super) fn child(&self, tasks: Tasks) -> Informers {
        Informers {
            cache: self.cache.clone(),
            loops: self.loops.clone(),
            client: self.client.clone(),
            tasks,
            stores: Stores::new(),
            definitions: self.definitions.clone(),
        }
    }

    fn register<T: Object>(&mut self, kind: Kind, store: &Store<T>) {
        let progress = store.clone();
        self.cache.write().set_revision_seen(kind, Box::new(move || progress.revision()));
        self.stores.insert(kind, Box::new(store.clone()));
        let (cache, loops) = (self.cache.clone(), self.loops.clone());
        store.on_skipped(move |key, object| {
            let mut cache = cache.write();
            let (old, new) = match object {
                Some(object) => {
                    (None, Some(cache.upsert_unreadable(kind, key, object.json.clone())))
                }
                None => (cache.remove_unreadable(kind, key, Moment::now()), None),
            };
            let delta = Delta { old: old.as_ref(), new: new.as_ref() };
            wake(&loops, &cache, &Change::Metadata(kind, delta));
        });
    }
}

impl KindVisitor for Informers {
    fn object<T: Cached>(&mut self) {
        let store: Store<Observed<T>> =
            Informer::start(self.client.clone(), ListOptions::default(), &self.tasks);
        self.register(T::CACHED_KIND, &store);
        let (cache, loops) = (self.cache.clone(), self.loops.clone());
        let definitions = self.definitions.clone();
        store.on_change(move |change| {
            let mut cache = cache.write();
            cache.observe(&change.key, change.new.as_deref(), Moment::now());
            for change in changes(change.old.as_deref(), change.new.as_deref()) {
                wake(&loops, &cache, &change);
            }
            drop(cache);
            if T::CACHED_KIND == Kind::CustomResourceDefinition {
                definitions.add(&change.key.name);
            }
        });
    }

    fn metadata(&mut self, kind: Kind) {
        let path = kind.resource().path("", "", None);
        let store: Store<PartialObjectMetadata> =
            Informer::follow(self.client.clone(), path, ListOptions::default(), &self.tasks);
        self.register(kind, &store);
        let (cache, loops) = (self.cache.clone(), self.loops.clone());
        store.on_change(move |change| {
            let mut cache = cache.write();
            match &change.new {
                Some(object) => cache.upsert_metadata(kind, &change.key, &object.0),
                None => drop(cache.graph.remove(kind, &change.key)),
            }
            let delta = Delta {
                old: change.old.as_deref().map(Object::metadata),
                new: change.new.as_deref().map(Object::metadata),
            };
            wake(&loops, &cache, &Change::Metadata(kind, delta));
        });
    }
}

/// Queues the keys that a change concerns, for every controller.
pub(super) fn wake(loops: &[Arc<ControllerLoop>], cache: &ClusterCache, change: &Change<'_>) {
    if metrics::is_leading() {
        metrics::observe_change(change);
    }
    // A follower queues nothing, because each term begins by queueing all keys.
    if cache.leading_since.is_none() {
        return;
    }
    for controller_loop in loops {
        let ControllerLoop { controller, queue, .. } = &**controller_loop;
        let mut keys = Keys::new();
        controller.wake(cache, change, &mut keys);
        for key in keys {
            let urgency = controller.urgency(cache, change, &key);
            let is_batched = urgency != Urgency::Urgent || matches!(change, Change::Pod(_));
            let nodes = if is_batched { cache.nodes.len() } else { 0 };
            let period = controller.batch_period(ClusterSize::batch_interval_for(nodes));
            queue.add_change(key, urgency, period);
        }
    }
}
