//! Watches the Secrets with certificates, each by its name: nodes may not read others.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use k8s_openapi::api::core::v1::Secret;
use kontiki_base::{
    backoff::{Backoff, retry},
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, Informer, ListOptions, ObjectKey, Store};
use tokio::time::timeout;

/// A Secret that is refused for this long counts as one that cannot be read.
const REFUSED_AFTER: Duration = Duration::from_secs(13);

pub(crate) struct Secrets {
    client: Client,
    tasks: Tasks,
    watched: BTreeMap<ObjectKey, Watched>,
    on_change: Arc<dyn Fn() + Send + Sync>,
}

struct Watched {
    tasks: Tasks,
    store: Arc<OnceLock<Store<Secret>>>,
    /// Whether the API server has answered, even if it refused.
    answered: Arc<AtomicBool>,
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.tasks.shutdown().cancel();
    }
}

impl Secrets {
    /// Watches nothing yet. `on_change` is called after each change.
    pub(crate) fn new(
        client: Client,
        tasks: Tasks,
        on_change: impl Fn() + Send + Sync + 'static,
    ) -> Secrets {
        Secrets { client, tasks, watched: BTreeMap::new(), on_change: Arc::new(on_change) }
    }

    /// Watches these Secrets and no others.
    pub(crate) fn watch(&mut self, wanted: &BTreeSet<ObjectKey>) {
        self.watched.retain(|key, _| wanted.contains(key));
        for key in wanted {
            if !self.watched.contains_key(key) {
                self.watched.insert(key.clone(), self.start(key.clone()));
            }
        }
    }

    /// A Secret, if it exists and was read already.
    pub(crate) fn get(&self, key: &ObjectKey) -> Option<Arc<Secret>> {
        self.watched.get(key)?.store.get()?.get(key)
    }

    /// Whether each of them was read, does not exist, or cannot be read now.
    pub(crate) fn are_answered(&self) -> bool {
        self.watched.values().all(|watched| watched.answered.load(Relaxed))
    }

    fn start(&self, key: ObjectKey) -> Watched {
        let (tasks, store) = (self.tasks.child(), Arc::new(OnceLock::new()));
        let answered = Arc::new(AtomicBool::new(false));
        let watched = Watched { tasks: tasks.clone(), store: store.clone(), answered };
        let answered = watched.answered.clone();
        let (client, on_change) = (self.client.clone(), self.on_change.clone());
        tasks.clone().spawn_infallible(TaskKind::logged("ingress certificate"), async move {
            let refused = || {
                answered.store(true, Relaxed);
                on_change();
            };
            let readable = readable(&client, &key, refused);
            if tasks.shutdown().run_until_cancelled(readable).await.is_none() {
                return;
            }
            let options = ListOptions::namespace(&key.namespace)
                .fields(&format!("metadata.name={}", key.name));
            let informer = Informer::start::<Secret>(client, options, &tasks);
            let _ = store.set(informer.clone());
            let wake = on_change.clone();
            informer.on_change(move |_| wake());
            if tasks.shutdown().run_until_cancelled(informer.synced()).await.is_some() {
                answered.store(true, Relaxed);
                on_change();
            }
        });
        watched
    }
}

/// Waits until the API server lets this node read a Secret. One that has not seen the Ingress yet
/// refuses, and so do all of an older release. `refused` is called when that lasts.
async fn readable(client: &Client, key: &ObjectKey, refused: impl Fn()) {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
    let action = format!("read the certificate in Secret {key}");
    let find = || client.find::<Secret>(&key.namespace, &key.name);
    let mut reading = pin!(retry(backoff, &action, find));
    if timeout(REFUSED_AFTER, reading.as_mut()).await.is_err() {
        refused();
        reading.await;
    }
}
