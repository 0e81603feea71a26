//! Writes of whole objects, as `kubectl replace` and Terraform send them, keep Kontiki's marks.

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_json::{Value, json};
use kontiki_tests::server::Server;

const JSON: &str = "application/json";

/// Returns the collections, each with a spec and the metadata that Kontiki gives such an object.
fn kinds() -> Vec<(&'static str, Value, Value)> {
    let selector = json!({"matchLabels": {"app": "web"}});
    let pod = json!({"containers": [{"name": "web", "image": "web"}]});
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod});
    let modes = json!(["ReadWriteOnce"]);
    let size = json!({"storage": "1Gi"});
    vec![
        (
            "/api/v1/namespaces/default/services",
            json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}}),
            json!({"annotations": {"kontiki.dev/load-balancer": "pool"}}),
        ),
        (
            "/api/v1/persistentvolumes",
            json!({"spec": {"accessModes": modes, "capacity": size, "hostPath": {"path": "/a"}}}),
            json!({
                "annotations": {
                    "kontiki.dev/local-volume-ready": "true",
                    "kontiki.dev/replicate": "true",
                    "pv.kubernetes.io/provisioned-by": "kontiki.dev/local",
                },
                "labels": {"kontiki.dev/node": "a"},
                "finalizers": ["kontiki.dev/local-volume"],
            }),
        ),
        (
            "/api/v1/nodes",
            json!({}),
            json!({
                "annotations": {"kontiki.dev/dropped-routes": "b", "kontiki.dev/name-holder": "h"},
                "labels": {"kubernetes.io/hostname": "a"},
            }),
        ),
        (
            "/api/v1/namespaces/default/secrets",
            json!({}),
            json!({
                "annotations": {"kontiki.dev/acme-sha256": "00"},
                "labels": {"kontiki.dev/acme": "true"},
            }),
        ),
        (
            "/apis/apps/v1/namespaces/default/deployments",
            json!({"spec": {"selector": selector, "template": template}}),
            json!({"annotations": {"kontiki.dev/rolled-out": "web-1"}}),
        ),
    ]
}

async fn send(server: &Server, method: Method, uri: &str, body: (&str, &Value)) -> Result<Value> {
    let body = Some((body.0, body.1.to_string().into_bytes()));
    Ok(serde_json::from_slice(&server.client()?.call(method, uri, body).await?.body)?)
}

fn check(object: &Value, marks: &Value) -> Result<()> {
    for field in ["annotations", "labels"] {
        ensure!(object["metadata"][field] == marks[field], "{object}");
    }
    let finalizers = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    let mut wanted = marks["finalizers"].as_array().into_iter().flatten();
    ensure!(wanted.all(|finalizer| finalizers.contains(finalizer)), "{object}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_outlast_writes_that_omit_them() -> Result<()> {
    let mut server = Server::new("one")?.with(&["--disable=controllers,scheduler"]);
    server.start_ready().await?;
    for (collection, mut object, marks) in kinds() {
        let uri = format!("{collection}/a");
        object["metadata"] = marks.clone();
        object["metadata"]["name"] = "a".into();
        send(&server, Method::POST, collection, (JSON, &object)).await.context(collection)?;

        object["metadata"] = json!({"name": "a"});
        check(&send(&server, Method::PUT, &uri, (JSON, &object)).await?, &marks)?;
        let patch = json!([{"op": "replace", "path": "/metadata/annotations", "value": {}}]);
        let patch = ("application/json-patch+json", &patch);
        check(&send(&server, Method::PATCH, &uri, patch).await?, &marks)?;
    }

    let patch = json!({"metadata": {"annotations": {"kontiki.dev/dropped-routes": null}}});
    let patch = ("application/merge-patch+json", &patch);
    let node = send(&server, Method::PATCH, "/api/v1/nodes/a", patch).await?;
    ensure!(node["metadata"]["annotations"] == json!({"kontiki.dev/name-holder": "h"}), "{node}");
    Ok(())
}
