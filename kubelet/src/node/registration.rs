//! Registers the Node object, updates its status, and writes the CNI configuration from its pod
//! ranges.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Node, NodeStatus};
use kontiki_api::Object;
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_client::{Error, EventType, ObjectKey, Patch, Regarding, Store};
use kontiki_json::{Map, Value, json};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    node::{
        cgroups, cni,
        context::Context,
        status::{self, RuntimeStatus, RuntimeUnavailable},
    },
    runtime::features::Features,
};

/// How often the status is computed while the node is not ready, because there is no event when
/// containerd has loaded the CNI configuration.
const UNREADY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the fast polling lasts after the pod network was configured.
const UNREADY_POLL_DURATION: Duration = Duration::from_secs(10);
/// How often the node's status is computed while the node waits for the user's network plugin.
const PLUGIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the Node object until the task is stopped. `nodes` contains only this node.
pub async fn sync_periodically(context: Arc<Context>, nodes: Store<Node>) {
    let changed = context.node.status.clone();
    let wake = changed.clone();
    nodes.on_change(move |_| wake.request_update());
    let mut pod_mtu = context.options.pod_mtu.clone();
    let mut keeper = NodeStatusUpdater {
        context,
        nodes,
        last_written: None,
        status_lifetime: status::random_lifetime(),
        runtime_status: StatusReader::default(),
        had_runtime: false,
        has_applied_settings: false,
        // After a restart, the network may be configured already.
        network_configured_at: Some(Instant::now()),
    };
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        let mut wait = keeper.context.options.status_update_interval;
        match keeper.sync().await {
            Ok(ready) => {
                backoff.reset();
                if !ready
                    && keeper
                        .network_configured_at
                        .is_some_and(|at| at.elapsed() < UNREADY_POLL_DURATION)
                {
                    wait = wait.min(UNREADY_POLL_INTERVAL);
                } else if !ready && keeper.context.options.cni.is_external {
                    wait = wait.min(PLUGIN_POLL_INTERVAL);
                }
            }
            Err(error) => {
                backoff.failed("update node status", error_chain(&error)).await;
                continue;
            }
        }
        let _ = timeout(wait, async {
            tokio::select! { biased;
                () = changed.update_requested() => {}
                () = next(&mut pod_mtu) => {}
            }
        })
        .await;
    }
}

/// Waits until the MTU changes.
async fn next(mtu: &mut Option<watch::Receiver<Option<u32>>>) {
    let is_new = match mtu {
        Some(mtu) => mtu.changed().await.is_ok(),
        None => false,
    };
    if !is_new {
        std::future::pending().await
    }
}

struct NodeStatusUpdater {
    context: Arc<Context>,
    nodes: Store<Node>,
    /// The result of the last write, which may be newer than the copy in the store.
    last_written: Option<Node>,
    status_lifetime: SignedDuration,
    runtime_status: StatusReader,
    /// Whether containerd had started at the last update.
    had_runtime: bool,
    /// Labels are set once after each start, so that an administrator can change them.
    has_applied_settings: bool,
    /// When the pod network was configured.
    network_configured_at: Option<Instant>,
}

/// The node becomes unready after containerd did not respond for this long, as in Kubernetes.
const RUNTIME_DOWN_AFTER: Duration = Duration::from_secs(30);

/// How often images are listed. The list is long and rarely changes.
const IMAGES_INTERVAL: Duration = Duration::from_secs(60);

impl NodeStatusUpdater {
    /// Computes and updates the status once. Returns whether the node is ready.
    async fn sync(&mut self) -> Result<bool, Error> {
        let context = self.context.clone();
        let known = self.latest_node();
        if let Some(node) = &known
            && cni::sync(&context, node).await
        {
            self.network_configured_at = Some(Instant::now());
        }
        let has_runtime = context.state.is_runtime_ready();
        if has_runtime && !self.had_runtime {
            self.network_configured_at = Some(Instant::now());
        }
        self.had_runtime = has_runtime;
        let mut runtime = if has_runtime {
            context.pod_runtime.status(&context, &mut self.runtime_status).await
        } else {
            RuntimeStatus::default()
        };
        if context.options.containerd_endpoint.is_none()
            && !cgroups::root::missing_controllers(cgroups::ROOT.as_ref()).is_empty()
        {
            runtime.conditions = Err(RuntimeUnavailable::MissingController);
        }
        if super::folder::is_lost(&context).await {
            runtime.conditions = Err(RuntimeUnavailable::LostFolder);
        }
        if context.state.is_shutting_down() {
            runtime.conditions = Err(RuntimeUnavailable::ShuttingDown);
        }
        let pressure = context.state.pressure_conditions();
        let now = Timestamp::now();
        let old = known.as_ref().and_then(|node| node.status.clone()).unwrap_or_default();
        let in_use = context.volumes.attachable_in_use();
        let status =
            status::status(&context.options, &context.machine, &runtime, &pressure, &old, now);
        let status = status::with_volumes(status, &old, in_use);
        // On a new machine, the first update drops the devices of any earlier node with this name.
        let keeps_others = !context.state.is_new() || self.last_written.is_some();
        let amounts = context.devices.amounts();
        let status = status::with_devices(status, &old, &amounts, keeps_others);
        let ready = is_ready(&status);
        let volumes = &context.volumes;
        let mut annotations = status::annotations(&context.options, volumes.local_directory());
        annotations.extend(volumes.replication_annotations());
        let Some(node) = known else {
            self.last_written = Some(self.register(annotations, status).await?);
            return Ok(ready);
        };
        if !self.has_applied_settings {
            self.apply_settings(&node).await?;
        }
        if status::needs_annotations(&node, &annotations) {
            let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
            let written =
                context.node.client.patch::<Node>(&ObjectKey::from_object(&node), patch).await?;
            self.last_written = Some(written.object);
        }
        if status::needs_update(&old, &status, self.status_lifetime, now) {
            if is_ready(&old) != ready {
                self.record_ready_event(&node, ready);
            }
            let key = ObjectKey::from_object(&node);
            let patch = json!({ "status": changed_fields(&old, status) });
            let written =
                context.node.client.patch_status::<Node>(&key, Patch::Strategic(patch)).await;
            match written {
                Ok(written) => self.last_written = Some(written.object),
                Err(error) if error.is_not_found() => self.last_written = None,
                Err(error) => return Err(error),
            }
            self.status_lifetime = status::random_lifetime();
        }
        Ok(ready)
    }

    /// Patches an existing Node with the configured labels and provider ID.
    async fn apply_settings(&mut self, node: &Node) -> Result<(), Error> {
        let options = &self.context.options;
        let mut patch = Map::new();
        if !options.node_labels.is_empty() {
            patch.insert("metadata", json!({ "labels": options.node_labels }));
        }
        match options.cloud.missing_provider_id(node) {
            Ok(Some(id)) => {
                patch.insert("spec", json!({ "providerID": id }));
            }
            Ok(None) => {}
            Err(error) => tracing::warn!("{error}"),
        }
        if !patch.is_empty() {
            let key = ObjectKey::from_object(node);
            let patch = Patch::Merge(Value::Object(patch));
            self.last_written =
                Some(self.context.node.client.patch::<Node>(&key, patch).await?.object);
        }
        self.has_applied_settings = true;
        self.context.state.set_applied_labels();
        Ok(())
    }

    /// The newest known version of the node.
    fn latest_node(&mut self) -> Option<Node> {
        let key = ObjectKey::new("", &self.context.options.node_name);
        let stored = self.nodes.get(&key);
        let revision = |node: &Node| -> u64 {
            let version = node.metadata.resource_version.as_deref();
            version.and_then(|version| version.parse().ok()).unwrap_or(0)
        };
        match (stored, &self.last_written) {
            (Some(stored), Some(last)) if revision(last) > revision(&stored) => Some(last.clone()),
            (Some(stored), _) => Some((*stored).clone()),
            // The node was deleted, or the store is behind. A new one is registered once the store
            // has caught up.
            (None, Some(last)) if self.nodes.revision() < revision(last) => Some(last.clone()),
            (None, _) => None,
        }
    }

    async fn register(
        &self,
        annotations: BTreeMap<String, Option<String>>,
        status: NodeStatus,
    ) -> Result<Node, Error> {
        let context = &self.context;
        let name = &context.options.node_name;
        let node = status::registration(&context.options, annotations, status);
        let node = match context.node.client.create(&node).await {
            Ok(written) => {
                tracing::info!(node = name, "registered node");
                written.object
            }
            Err(error) if error.is_already_exists() => {
                // The node exists: restore the labels that the kubelet sets.
                let key = ObjectKey::new("", name);
                let labels = status::default_labels(&context.options);
                let patch = Patch::Merge(json!({ "metadata": { "labels": labels } }));
                context.node.client.patch::<Node>(&key, patch).await?.object
            }
            Err(error) => return Err(error),
        };
        let regarding = Regarding { uid: name.clone(), ..Regarding::object(&node) };
        context.node.recorder.record(regarding, EventType::Normal, "Starting", "Starting kubelet.");
        Ok(node)
    }

    fn record_ready_event(&self, node: &Node, ready: bool) {
        let name = node.name();
        let state = if ready { "NodeReady" } else { "NodeNotReady" };
        let regarding = Regarding { uid: name.to_owned(), ..Regarding::object(node) };
        let message = format!("Node {name} status is now: {state}");
        self.context.node.recorder.record(regarding, EventType::Normal, state, &message);
    }
}

/// Reads containerd's status, and caches it to bridge a short restart of containerd.
#[derive(Default)]
pub(crate) struct StatusReader {
    images_listed_at: Option<Instant>,
    runtime_status: Option<RuntimeStatus>,
    last_response_at: Option<Instant>,
}

impl StatusReader {
    pub(crate) async fn fetch(&mut self, context: &Context) -> RuntimeStatus {
        let runtime = &context.runtime;
        let reply = runtime.status(cri::StatusRequest::default()).await;
        let mut old = self.runtime_status.take().unwrap_or_default();
        let has_responded = reply.is_ok();
        // A short restart of containerd does not affect containers.
        let is_tolerated =
            self.last_response_at.is_some_and(|at| at.elapsed() < RUNTIME_DOWN_AFTER);
        let conditions = match reply {
            Ok(mut reply) => {
                let conditions = reply.status.take().unwrap_or_default().conditions;
                old.features = Features::from_status(reply);
                self.last_response_at = Some(Instant::now());
                Ok(conditions)
            }
            Err(_) if is_tolerated => old.conditions.clone(),
            Err(error) => {
                tracing::debug!("the container runtime does not respond: {}", error_chain(&error));
                Err(if self.last_response_at.is_some() {
                    RuntimeUnavailable::Down
                } else {
                    RuntimeUnavailable::NeverResponded
                })
            }
        };
        let mut status = RuntimeStatus { conditions, ..old };
        // containerd may have been replaced by another version.
        if has_responded && let Ok(version) = runtime.version(cri::VersionRequest::default()).await
        {
            let plain = version.runtime_version.trim_start_matches('v');
            status.version = format!("{}://{plain}", version.runtime_name);
        }
        if has_responded
            && self.images_listed_at.is_none_or(|at| at.elapsed() >= IMAGES_INTERVAL)
            && let Ok(reply) = runtime.list_images(cri::ListImagesRequest::default()).await
        {
            status.images = reply.images;
            self.images_listed_at = Some(Instant::now());
        }
        self.runtime_status = Some(status.clone());
        status
    }
}

fn is_ready(status: &NodeStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// The changed fields of a status. Conditions are always included, because of their heartbeat.
fn changed_fields(old: &NodeStatus, new: NodeStatus) -> Value {
    let value = |status: NodeStatus| {
        Node { status: Some(status), ..Node::default() }.to_value()["status"].take()
    };
    let (old, new) = (value(old.clone()), value(new));
    let empty = Map::new();
    let changed = new.as_object().unwrap_or(&empty).iter().filter(|(field, value)| {
        field.as_str() == "conditions" || old.get(field.as_str()) != Some(value)
    });
    let mut changed: Map = changed.map(|(field, value)| (field.clone(), value.clone())).collect();
    // The API merges the list by type, and would keep one of two internal addresses.
    if let Some(Value::Array(addresses)) = changed.get_mut("addresses") {
        addresses.push(json!({ "$patch": "replace" }));
    }
    Value::Object(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_internal_address_replaces_the_list() {
        let status = |addresses: &[&str]| {
            let internal = |address: &&str| json!({"type": "InternalIP", "address": address});
            let addresses: Vec<Value> = addresses.iter().map(internal).collect();
            let node = json!({"status": {"addresses": addresses}});
            Node::from_value(node).unwrap().status.unwrap()
        };
        let old = status(&["10.99.0.11"]);
        let changed = changed_fields(&old, status(&["10.99.0.11", "fd99::11"]));
        assert_eq!(changed["addresses"][1]["address"], "fd99::11");
        assert_eq!(changed["addresses"][2], json!({"$patch": "replace"}));
        assert!(changed_fields(&old, old.clone()).get("addresses").is_none());
    }
}
