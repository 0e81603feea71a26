//! The interface through which the volume, device and image managers use the rest of the kubelet.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, EventRecorder, EventType, Regarding};
use tokio::sync::Notify;

use crate::spec::PodExt;

/// The pods that have a worker on this node, by uid. Other parts read, wake and evict them, but
/// cannot change them.
pub trait PodWorkers: Send + Sync {
    /// Returns all pods, including static pods, with their allocated resources.
    fn pods(&self) -> Vec<Arc<Pod>>;

    /// Returns the latest version of the pod from its source.
    fn latest(&self, uid: &str) -> Option<Arc<Pod>>;

    /// Returns whether the pod is gone, has ended or is being deleted.
    fn is_ending(&self, uid: &str) -> bool;

    /// Ends a pod at once, for good. Returns `false` if the pod has no worker.
    fn evict(&self, uid: &str, message: &str) -> bool;

    fn wake(&self, uid: &str);

    fn wake_all(&self);
}

/// Requests an update of the Node's status ahead of the periodic update. Requests made during an
/// update are coalesced.
#[derive(Clone, Default)]
pub struct StatusTrigger(Arc<Notify>);

impl StatusTrigger {
    pub fn request_update(&self) {
        self.0.notify_one();
    }

    pub async fn update_requested(&self) {
        self.0.notified().await;
    }
}

/// The handle that connects a part of the kubelet to the API and to the other parts.
#[derive(Clone)]
pub struct NodeHandle {
    pub name: String,
    pub client: Client,
    pub recorder: EventRecorder,
    pub tasks: Tasks,
    pub workers: Arc<dyn PodWorkers>,
    pub status: StatusTrigger,
}

impl NodeHandle {
    /// Records a Normal event about a pod or one of its containers.
    pub fn event(&self, pod: &Pod, container: Option<&str>, reason: &str, message: &str) {
        self.recorder.record(regarding(pod, container), EventType::Normal, reason, message);
    }

    /// Records a Warning event about a pod or one of its containers.
    pub fn warning(&self, pod: &Pod, container: Option<&str>, reason: &str, message: &str) {
        self.recorder.record(regarding(pod, container), EventType::Warning, reason, message);
    }

    /// Records a Warning event about the node.
    pub fn node_warning(&self, reason: &str, message: &str) {
        let name = &self.name;
        let mut node = Node::default();
        node.metadata.name = Some(name.clone());
        // The kubelet's events about nodes carry the node's name as uid.
        node.metadata.uid = Some(name.clone());
        self.recorder.record(Regarding::object(&node), EventType::Warning, reason, message);
    }
}

fn regarding(pod: &Pod, container: Option<&str>) -> Regarding {
    let Some(name) = container else { return Regarding::object(pod) };
    let list = if pod.init_containers().iter().any(|init| init.name == name) {
        "initContainers"
    } else if pod.ephemeral_containers().iter().any(|ephemeral| ephemeral.name == name) {
        "ephemeralContainers"
    } else {
        "containers"
    };
    Regarding::field(pod, &format!("spec.{list}{{{name}}}"))
}
