//! Labels the server's own Node as a part of the control plane. Its agent has no right to do so.

use std::{sync::Arc, time::Duration};

use kontiki_api::{cluster_version::Feature, k8s_openapi::api::core::v1::Node};
use kontiki_base::{
    backoff::{Backoff, retry},
    tasks::Tasks,
};
use kontiki_client::{Client, Error, Informer, ListOptions, ObjectKey, Patch};
use kontiki_json::json;
use kontiki_raft::Store;
use tokio::sync::Notify;

const LABEL: &str = "node-role.kubernetes.io/control-plane";

/// Adds the label now, and whenever the Node is registered again. A label that is removed stays
/// away until then, so that there is no fight with another controller.
pub(super) fn start(client: Client, store: Store, node_name: &str, tasks: &Tasks) {
    let options = ListOptions::default().fields(&format!("metadata.name={node_name}"));
    let nodes = Informer::start::<Node>(client.clone(), options, tasks);
    let unlabelled = Arc::new(Notify::new());
    let wake = unlabelled.clone();
    nodes.on_change(move |change| {
        let Some(node) = &change.new else { return };
        let is_new = change.old.as_ref().is_none_or(|old| old.metadata.uid != node.metadata.uid);
        let labels = node.metadata.labels.as_ref();
        if is_new && !labels.is_some_and(|labels| labels.contains_key(LABEL)) {
            wake.notify_one();
        }
    });
    let input = (client, store, ObjectKey::new("", node_name), unlabelled);
    tasks.spawn_permanent("role label", input, |(client, store, key, unlabelled), _| async move {
        // The label would outlast a return to release 0.3.0, whose leaders give such nodes no
        // topology hints.
        store.wait_cluster_version(Feature::RoleLabel.since()).await;
        loop {
            unlabelled.notified().await;
            let backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));
            retry(backoff, "label the server's node", || add_label(&client, &key)).await;
        }
    });
}

async fn add_label(client: &Client, key: &ObjectKey) -> Result<(), Error> {
    // The value is that of k3s.
    let patch = Patch::Merge(json!({"metadata": {"labels": {LABEL: "true"}}}));
    match client.patch::<Node>(key, patch).await {
        Ok(_) | Err(Error::Api { code: 404, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
