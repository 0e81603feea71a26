//! Informers of custom resources.

use std::{collections::BTreeSet, sync::Arc};

use http::Request;
use kontiki_client::{Body, Client};
use kontiki_json::json;
use tokio::sync::watch;

use super::{Cluster, TIMEOUT};
use crate::{Options, Service, cluster_cache::Kind};

fn define(cluster: &Cluster, plural: &str) {
    let names = json!({"plural": plural, "kind": plural});
    let definition = json!({
        "metadata": {"name": format!("{plural}.example.com"), "uid": plural},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "versions": [{"name": "v1", "served": true, "storage": true}]},
        "status": {"acceptedNames": names,
            "conditions": [{"type": "Established", "status": "True"}]},
    });
    cluster.api.with(|objects| objects.put(Kind::CustomResourceDefinition, definition));
}

/// Each informer costs memory and a watch, and a cluster may have a thousand unused definitions.
#[tokio::test]
async fn definitions_without_objects_have_no_informer() {
    let cluster = Cluster::new();
    ["axes", "bows", "caps"].into_iter().for_each(|plural| define(&cluster, plural));
    let requested = Arc::new(watch::Sender::new(BTreeSet::new()));
    let (inner, seen) = (cluster.api.client(), requested.clone());
    let client = Client::in_process(tower::service_fn(move |request: Request<Body>| {
        let path = request.uri().path().to_owned();
        if let Some(plural) = path.strip_prefix("/apis/example.com/v1/") {
            seen.send_if_modified(|seen| seen.insert(plural.to_owned()));
        }
        let inner = inner.clone();
        async move { inner.send_request(request).await }
    }));
    let used = |plurals: &[&str]| -> BTreeSet<String> {
        plurals.iter().map(|plural| format!("{plural}.example.com")).collect()
    };
    let (_leadership, fences) = watch::channel(None);
    let (definitions, receiver) = watch::channel(used(&["bows"]));
    let service = Service::new(Options::default(), client, fences).following(receiver);
    let tasks = cluster.tasks.clone();
    cluster.tasks.spawn_infallible(super::TaskKind::logged("controllers"), service.run(tasks));
    let mut requests = requested.subscribe();
    let mut until = async |count: usize| {
        let reached = requests.wait_for(|seen| seen.len() == count);
        let seen = tokio::time::timeout(TIMEOUT, reached).await.expect("requests in time");
        seen.expect("the sender lives").iter().cloned().collect::<Vec<String>>()
    };
    assert_eq!(until(1).await, ["bows"]);
    definitions.send_replace(used(&["bows", "caps"]));
    assert_eq!(until(2).await, ["bows", "caps"]);
    cluster.end().await;
}
