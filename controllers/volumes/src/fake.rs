//! An API for tests, with the claim `data` and its local volume `v` on the node `n1`.

use std::sync::mpsc;

use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::{
    core::v1::{Node, PersistentVolume, PersistentVolumeClaim},
    storage::v1::StorageClass,
};
use kontiki_api::{
    Object,
    local_volumes::{
        DIRECTORY_ANNOTATION, NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY, READY_ANNOTATION,
    },
};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Client, Informer, ListOptions, ObjectKey, Store};
use kontiki_fake_api::{FakeApi, Kind};
use kontiki_json::{Value, json};
use kontiki_transfer::{Frame, Link, Message, Task};

use crate::{claims::Claims, context::Context, nodes::Nodes};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Plural(&'static str);

impl Kind for Plural {
    fn from_plural(plural: &str) -> Option<Plural> {
        let custom = ["volumesnapshots", "volumesnapshotcontents", "volumesnapshotclasses"]
            .into_iter()
            .find(|known| *known == plural);
        custom.or_else(|| Kind::from_plural(plural)).map(Plural)
    }

    fn plural(self) -> String {
        self.0.to_owned()
    }
}

pub(crate) struct Fake(FakeApi<Plural>);

impl Fake {
    pub(crate) fn new() -> Fake {
        let fake = Fake(FakeApi::default());
        fake.set::<Node>(
            "n1",
            &json!({"metadata": {"annotations": {DIRECTORY_ANNOTATION: "/data"}}}),
        );
        fake.set::<StorageClass>("local", &json!({ "provisioner": PROVISIONER }));
        fake.set::<PersistentVolumeClaim>("data", &json!({"spec": {"volumeName": "v"}}));
        let volume = json!({
            "metadata": {
                "labels": {NODE_LABEL: "n1"},
                "annotations": {PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: READY},
            },
            "spec": {"capacity": {"storage": "1M"}, "claimRef": {"uid": "data"}},
        });
        fake.set::<PersistentVolume>("v", &volume);
        fake
    }

    pub(crate) fn client(&self) -> Client {
        self.0.client()
    }

    /// Returns a context whose fake kubelets respond to each task with `answer`, and the log of
    /// those kubelets.
    pub(crate) async fn context(
        &self,
        answer: fn(&str, &Task) -> Message,
    ) -> (Context, mpsc::Receiver<String>) {
        let tasks = Tasks::new();
        let kubelets = Tasks::new();
        let (log, lines) = mpsc::channel::<String>();
        let nodes = Nodes::with(move |node| {
            let down = tokio::io::duplex(1024);
            let up = tokio::io::duplex(1024);
            let server = Link::new(up.0, down.0);
            let mut link = Link::new(down.1, up.1);
            let log = log.clone();
            kubelets.spawn_infallible(TaskKind::logged("kubelet"), async move {
                while let Ok(Frame::Message(Message::Start(task))) = link.receiver.receive().await {
                    log.send(format!("{node} {task:?}")).unwrap();
                    let _ = link.sender.message(&answer(&node, &task)).await;
                }
            });
            async { Ok(server) }.boxed()
        });
        let volumes =
            Informer::start::<PersistentVolume>(self.client(), ListOptions::default(), &tasks);
        volumes.synced().await;
        (
            Context {
                client: self.client(),
                nodes,
                volumes,
                tasks,
                generation: std::sync::Arc::new(|| None),
            },
            lines,
        )
    }

    pub(crate) async fn wait<T: Object>(&self, name: &str, holds: fn(&Value) -> bool) {
        self.0.wait(name, |_| holds(&self.get::<T>(name)).then_some(())).await;
    }

    /// Returns an object, or null if it does not exist.
    pub(crate) fn get<T: Object>(&self, name: &str) -> Value {
        self.0
            .with(|all| all.get(Plural(T::RESOURCE), &key::<T>(name)).cloned())
            .unwrap_or_default()
    }

    /// Patches an object, or creates it with its name as uid.
    pub(crate) fn set<T: Object>(&self, name: &str, patch: &Value) {
        let mut object = self.get::<T>(name);
        let namespace = key::<T>(name).namespace;
        if object.is_null() {
            object = json!({"metadata": {"namespace": namespace, "name": name, "uid": name}});
        }
        kontiki_api::patch::merge(&mut object, patch);
        self.0.with(|all| all.put(Plural(T::RESOURCE), object));
    }

    pub(crate) fn delete<T: Object>(&self, name: &str) {
        let kind = Plural(T::RESOURCE);
        let key = key::<T>(name);
        self.0.with(|all| all.delete(kind, &key, &Value::Null, Timestamp::UNIX_EPOCH)).unwrap();
    }

    pub(crate) fn store<T: Object>(&self) -> Store<T> {
        let store = Store::new();
        let all = self.0.list(Plural(T::RESOURCE));
        store.replace(all.iter().map(|object| T::read(object).unwrap()).collect(), 1);
        store
    }

    pub(crate) fn claims(&self) -> Claims {
        Claims { all: self.store(), volumes: self.store() }
    }
}

fn key<T: Object>(name: &str) -> ObjectKey {
    ObjectKey::new(if T::NAMESPACED { "shop" } else { "" }, name)
}
