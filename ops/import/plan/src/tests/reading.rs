//! Reading a cluster through its API.

use std::convert::Infallible;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::Full;
use kontiki_client::{Body, Client};
use kontiki_json::{Value, json};

use super::obstacles;
use crate::{Choices, plan, read, read::read_what_is_possible};

/// The answer of a cluster with two pages of pods, a broken aggregated API, two versions of
/// autoscalers, and a custom resource whose storage version is not the preferred one.
fn answer(uri: &str) -> Option<Value> {
    let stored = |name: &str| json!({"name": name, "kind": "Kind", "verbs": ["list", "watch"]});
    let group = |versions: &[&str]| {
        let versions = versions.iter().map(|version| json!({"groupVersion": *version}));
        json!({"versions": Value::from_iter(versions)})
    };
    let list = |item: Value| json!({"metadata": {"resourceVersion": "7"}, "items": [item]});
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    Some(match path {
        "/version" => json!({"gitVersion": "v1.34.1"}),
        "/apis" => json!({"groups": [
            group(&["autoscaling/v1", "autoscaling/v2"]), group(&["events.k8s.io/v1"]),
            group(&["metrics.k8s.io/v1beta1"]), group(&["example.org/v2", "example.org/v1"]),
        ]}),
        "/api/v1" => json!({"resources": [
            stored("pods"), stored("pods/status"), {"name": "componentstatuses", "verbs": ["list"]},
        ]}),
        "/apis/autoscaling/v1" | "/apis/autoscaling/v2" => {
            json!({"resources": [stored("horizontalpodautoscalers")]})
        }
        "/apis/events.k8s.io/v1" => json!({"resources": [stored("events")]}),
        "/apis/apiregistration.k8s.io/v1/apiservices" => {
            list(json!({"spec": {"group": "metrics.k8s.io", "version": "v1beta1", "service": {}}}))
        }
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions" => list(json!({
            "spec": {"group": "example.org", "names": {"plural": "things"}, "versions": [
                {"name": "v2", "served": true}, {"name": "v1", "served": true, "storage": true},
            ]},
            "status": {"conditions": [{"type": "Established", "status": "True"}]},
        })),
        "/api/v1/pods" if !query.contains("continue=a%2Bb") => {
            json!({"metadata": {"resourceVersion": "9", "continue": "a+b"}, "items": [{}]})
        }
        "/api/v1/pods" | "/apis/autoscaling/v2/horizontalpodautoscalers" => list(json!({})),
        "/apis/example.org/v1/things" => list(json!({})),
        _ => return None,
    })
}

/// A client of that cluster, which forbids the requests that contain `forbidden`.
fn client(forbidden: &'static str) -> Client {
    Client::new(tower::service_fn(move |request: Request<Body>| async move {
        assert_eq!(request.method(), Method::GET);
        let uri = request.uri().to_string();
        let (status, body) = match answer(&uri) {
            _ if uri.contains(forbidden) => (403, json!({"reason": "Forbidden", "code": 403})),
            Some(body) => (200, body),
            None => (500, Value::Null),
        };
        let body = Full::new(Bytes::from(body.to_vec()));
        Ok::<_, Infallible>(Response::builder().status(status).body(body).unwrap())
    }))
}

#[tokio::test]
async fn each_stored_resource_is_read_once_in_its_stored_version() {
    let mut last_total = 0;
    let snapshot = read(&client("nothing"), &mut |_, total| last_total = total).await.unwrap();
    assert_eq!((snapshot.revision, last_total), (9, 6));
    let objects = snapshot.into_objects();
    let versions = objects[2..].iter().map(|found| found.object["apiVersion"].as_str().unwrap());
    assert_eq!(Vec::from_iter(versions), ["autoscaling/v2", "v1", "v1", "example.org/v1"]);
    assert_eq!(objects.iter().filter(|found| found.is_custom).count(), 1);
}

#[tokio::test]
async fn a_list_that_fails_ends_an_import_and_blocks_a_check() {
    for forbidden in ["continue", "things", "apiservices", "autoscaling/v1"] {
        let client = client(forbidden);
        let error = read(&client, &mut |_, _| {}).await.unwrap_err();
        assert!(error.to_string().starts_with("may not list"), "{forbidden}: {error}");
        let snapshot = read_what_is_possible(&client, &mut |_, _| {}).await.unwrap();
        let plan = plan(snapshot, &super::kubeadm(""), &Choices::default());
        assert_eq!(obstacles(&plan.findings).first(), Some(&"blocked"), "{forbidden}");
    }
}
