//! The objects that pods on this node refer to. ConfigMaps and Secrets are read when a pod starts
//! and watched individually while it runs, so that its volumes are updated. RuntimeClasses are only
//! read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::{ConfigMap, Pod, Secret},
    node::v1::RuntimeClass,
};
use kontiki_api::{Object, PodReferences};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Change, Client, Error, NamedWatch, ObjectKey, Store};
use parking_lot::Mutex;

use crate::environment::Objects;

#[derive(Debug, thiserror::Error)]
pub enum RuntimeClassError {
    #[error("runtimeclass.node.k8s.io {class:?} not found")]
    NotFound { class: String },
    #[error("failed to lookup RuntimeClass {class}")]
    Lookup { class: String, source: Error },
}

/// Called with the uids of pods whose objects have changed.
pub type OnChange = Arc<dyn Fn(&BTreeSet<String>) + Send + Sync>;

/// Reads and watches the objects that pods refer to.
pub struct ReferencedObjects {
    config_maps: Arc<Watched<ConfigMap>>,
    secrets: Arc<Watched<Secret>>,
    client: Client,
    /// The last known handlers of RuntimeClasses, by name.
    runtime_handlers: Mutex<BTreeMap<String, String>>,
}

impl ReferencedObjects {
    /// Creates an instance that watches nothing yet. ConfigMaps need no individual watch while
    /// `versions` has their metadata.
    pub fn new(client: Client, tasks: Tasks, versions: Store<ConfigMap>) -> ReferencedObjects {
        ReferencedObjects {
            config_maps: Watched::new(client.clone(), tasks.clone(), versions),
            secrets: Watched::new(client.clone(), tasks, Store::new()),
            client,
            runtime_handlers: Mutex::default(),
        }
    }

    /// Returns the runtime handler of a RuntimeClass. On a transient API error, it falls back to
    /// the last known handler.
    pub async fn runtime_handler(&self, class: &str) -> Result<String, RuntimeClassError> {
        match self.client.find::<RuntimeClass>("", class).await {
            Ok(Some(found)) => {
                self.runtime_handlers.lock().insert(class.to_owned(), found.handler.clone());
                Ok(found.handler)
            }
            Ok(None) => {
                self.runtime_handlers.lock().remove(class);
                Err(RuntimeClassError::NotFound { class: class.to_owned() })
            }
            Err(error) => {
                let seen = self.runtime_handlers.lock().get(class).cloned();
                seen.filter(|_| error.is_transient()).ok_or_else(|| RuntimeClassError::Lookup {
                    class: class.to_owned(),
                    source: error,
                })
            }
        }
    }

    /// Reads objects from the API server, or from the watch cache while no API server is reachable.
    /// Missing objects are left out.
    pub async fn fetch(&self, pod: &Pod, references: &PodReferences) -> Result<Objects, Error> {
        let namespace = pod.namespace();
        let mut objects = Objects::default();
        for name in &references.config_maps {
            if let Some(map) = self.config_maps.read(pod.uid(), namespace, name).await? {
                objects.config_maps.insert(name.clone(), map);
            }
        }
        for name in &references.secrets {
            if let Some(secret) = self.secrets.read(pod.uid(), namespace, name).await? {
                objects.secrets.insert(name.clone(), secret);
            }
        }
        Ok(objects)
    }

    /// Watches objects for a pod until [`ReferencedObjects::release`].
    pub fn watch(&self, pod: &Pod, references: &PodReferences, on_change: &OnChange) {
        let namespace = pod.namespace();
        let uid = pod.uid();
        for name in &references.config_maps {
            self.config_maps.add(ObjectKey::new(namespace, name), uid, on_change);
        }
        for name in &references.secrets {
            self.secrets.add(ObjectKey::new(namespace, name), uid, on_change);
        }
    }

    /// Stops watching objects that only this pod refers to.
    pub fn release(&self, uid: &str) {
        self.config_maps.release(uid);
        self.secrets.release(uid);
    }
}

/// The pods that refer to one object.
struct Users {
    /// The revision of the object that each pod last read.
    read: Mutex<BTreeMap<String, u64>>,
    on_change: OnChange,
}

impl Users {
    /// Notifies the pods of a change, except pods that have already read this revision.
    fn notify<T: Object>(&self, change: &Change<T>) {
        let state = change.new.as_deref().map_or(u64::MAX, revision);
        let users = self.read.lock();
        let behind = users.iter().filter(|(_, read)| **read < state);
        let behind: BTreeSet<String> = behind.map(|(uid, _)| uid.clone()).collect();
        drop(users);
        (self.on_change)(&behind);
    }
}

struct Watched<T> {
    client: Client,
    tasks: Tasks,
    versions: Store<T>,
    entries: Mutex<BTreeMap<ObjectKey, Entry<T>>>,
}

struct Entry<T> {
    users: Arc<Users>,
    source: Source<T>,
}

/// How the changes of an object become known.
enum Source<T> {
    Watch(NamedWatch<T>),
    Versions { last_read: Option<Arc<T>> },
}

impl<T: Object> Source<T> {
    fn last_known(&self) -> Option<Arc<T>> {
        match self {
            Source::Watch(watch) => watch.get(),
            Source::Versions { last_read } => last_read.clone(),
        }
    }
}

impl<T: Object> Watched<T> {
    fn new(client: Client, tasks: Tasks, versions: Store<T>) -> Arc<Watched<T>> {
        let watched = Arc::new(Watched { client, tasks, versions, entries: Mutex::default() });
        let weak = Arc::downgrade(&watched);
        watched.versions.on_change(move |change| {
            if let Some(watched) = weak.upgrade() {
                watched.version_changed(change);
            }
        });
        watched
    }

    fn version_changed(&self, change: &Change<T>) {
        let mut entries = self.entries.lock();
        // `versions` becomes empty when the server runs an earlier release, so each object needs
        // its own watch again.
        if change.new.is_none() && self.versions.is_empty() {
            for (key, Entry { users, source }) in entries.iter_mut() {
                if matches!(source, Source::Versions { .. }) {
                    *source = self.watch(key, users.clone());
                }
            }
        }
        let Some(Entry { users, source }) = entries.get_mut(&change.key) else { return };
        if change.new.is_some() {
            *source = Source::Versions { last_read: source.last_known() };
        }
        let users = users.clone();
        drop(entries);
        users.notify(change);
    }

    fn add(&self, key: ObjectKey, uid: &str, on_change: &OnChange) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&key) {
            entry.users.read.lock().entry(uid.to_owned()).or_insert(0);
            return;
        }
        let read = Mutex::new(BTreeMap::from([(uid.to_owned(), 0)]));
        let users = Arc::new(Users { read, on_change: on_change.clone() });
        let source = match self.versions.get(&key) {
            Some(_) => Source::Versions { last_read: None },
            None => self.watch(&key, users.clone()),
        };
        entries.insert(key, Entry { users, source });
    }

    fn watch(&self, key: &ObjectKey, users: Arc<Users>) -> Source<T> {
        let watch = NamedWatch::start(self.client.clone(), key.clone(), &self.tasks);
        watch.store().on_change(move |change| users.notify(change));
        Source::Watch(watch)
    }

    async fn read(&self, uid: &str, namespace: &str, name: &str) -> Result<Option<Arc<T>>, Error> {
        let key = ObjectKey::new(namespace, name);
        let last_known = || self.entries.lock().get(&key)?.source.last_known();
        // Nearly every pod reads its namespace's CA, whose version the node is told anyway.
        if let Some(version) = self.versions.get(&key)
            && let Some(object) =
                last_known().filter(|known| revision(&**known) == revision(&*version))
        {
            self.saw(uid, &object);
            return Ok(Some(object));
        }
        match self.client.find::<T>(namespace, name).await {
            Ok(found) => Ok(found.map(Arc::new).inspect(|object| self.saw(uid, object))),
            Err(error) if error.is_transient() => last_known().map(Some).ok_or(error),
            Err(error) => Err(error),
        }
    }

    /// Records the revision that a pod has read.
    fn saw(&self, uid: &str, object: &Arc<T>) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&ObjectKey::from_object(&**object)) else { return };
        if let Some(read) = entry.users.read.lock().get_mut(uid) {
            *read = revision(&**object).max(*read);
        }
        if let Source::Versions { last_read } = &mut entry.source {
            *last_read = Some(object.clone());
        }
    }

    fn release(&self, uid: &str) {
        self.entries.lock().retain(|_, entry| {
            let mut users = entry.users.read.lock();
            users.remove(uid);
            !users.is_empty()
        });
    }
}

fn revision<T: Object>(object: &T) -> u64 {
    let version = object.metadata().resource_version.as_deref();
    version.and_then(|version| version.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, io};

    use kontiki_json::json;

    use super::*;

    #[tokio::test]
    async fn an_object_with_a_known_version_is_read_once() {
        let client = Client::new(tower::service_fn(|_| {
            pending::<io::Result<http::Response<kontiki_client::Body>>>()
        }));
        let at = |version: &str| {
            let metadata = json!({"namespace": "a", "name": "ca", "resourceVersion": version});
            ConfigMap::read(&json!({"metadata": metadata})).unwrap()
        };
        let versions = Store::new();
        versions.replace(vec![at("7")], 0);
        let watched = Watched::new(client, Tasks::new(), versions.clone());
        let on_change: OnChange = Arc::new(|_| ());
        watched.add(ObjectKey::new("a", "ca"), "uid", &on_change);
        let asks = || futures::FutureExt::now_or_never(watched.read("uid", "a", "ca")).is_none();
        assert!(asks());
        watched.saw("uid", &Arc::new(at("7")));
        assert!(!asks());
        versions.replace(vec![at("8")], 0);
        assert!(asks());
    }

    #[tokio::test]
    async fn an_object_is_watched_only_while_no_versions_come() {
        let client = Client::new(tower::service_fn(|_| {
            pending::<io::Result<http::Response<kontiki_client::Body>>>()
        }));
        let version = |namespace: &str| {
            ConfigMap::read(&json!({"metadata": {"namespace": namespace, "name": "ca", "resourceVersion": "7"}})).unwrap()
        };
        let versions = Store::new();
        let key = ObjectKey::new("a", "ca");
        let watched = Watched::new(client, Tasks::new(), versions.clone());
        let is_watched = || matches!(watched.entries.lock()[&key].source, Source::Watch(..));
        watched.add(key.clone(), "uid", &(Arc::new(|_: &BTreeSet<String>| ()) as OnChange));
        assert!(is_watched());
        versions.replace(vec![version("a"), version("b")], 0);
        assert!(!is_watched());
        versions.remove(&key, 0);
        assert!(!is_watched(), "the node may no longer read in a deleted namespace");
        versions.replace(Vec::new(), 0);
        assert!(is_watched());
    }
}
