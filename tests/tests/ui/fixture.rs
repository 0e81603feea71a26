//! A server with a small cluster in it, and a browser.

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_client::Client;
use kontiki_json::{Value, json};
use kontiki_tests::{eventually, server::Server};

use super::{
    browser::{Browser, Imported},
    kubelet::Kubelet,
};

pub(crate) const SHOP: &str = "/api/v1/namespaces/shop";
pub(crate) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/shop/deployments";
/// Text that a careless page would take for markup.
pub(crate) const MARKUP: &str = "<img src=x onerror=alert(1)><b>bold</b>";

pub(crate) struct Fixture {
    pub(crate) browser: Browser,
    pub(crate) server: Server,
    pub(crate) kubelet: Kubelet,
    client: Client,
}

impl Fixture {
    /// The nodes `w1` (ready) and `w2` (lost), and in the namespace `shop` the Deployments `api`
    /// (healthy) and `web` (its pod crashes).
    pub(crate) async fn start(imported: Imported, flags: &[&str]) -> Result<Fixture> {
        let mut server = Server::new("one")?.with(&["--disable=scheduler,controllers"]).with(flags);
        server.start_ready().await?;
        let (kubelet, client) = (Kubelet::start(&server).await?, server.client()?);
        let fixture =
            Fixture { browser: Browser::start(&server, imported)?, server, kubelet, client };
        fixture.create("/api/v1/namespaces", &json!({"metadata": {"name": "shop"}})).await?;
        let account = json!({"metadata": {"name": "default"}});
        fixture.create(&format!("{SHOP}/serviceaccounts"), &account).await?;
        fixture.add_node("w1", "True").await?;
        fixture.add_node("w2", "Unknown").await?;
        fixture.add_deployment("api", true).await?;
        fixture.add_deployment("web", false).await?;
        Ok(fixture)
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        kind: &str,
        body: String,
    ) -> Result<Value> {
        let reply = self.client.call(method, path, Some((kind, body.into_bytes()))).await;
        Ok(serde_json::from_slice(&reply.with_context(|| path.to_owned())?.body)?)
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<Value> {
        self.send(Method::POST, path, "application/json", object.to_string()).await
    }

    /// Creates one of many objects. On a busy machine their connection may time out.
    pub(crate) async fn create_with_retries(&self, path: &str, object: &Value) -> Result<()> {
        eventually(path, || async {
            match self.create(path, object).await {
                Err(error) if !format!("{error:#}").contains("already exists") => Err(error),
                _ => Ok(()),
            }
        })
        .await
    }

    pub(crate) async fn merge(&self, path: &str, patch: &Value) -> Result<Value> {
        self.send(Method::PATCH, path, "application/merge-patch+json", patch.to_string()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        self.client.call(Method::DELETE, path, None).await?;
        Ok(())
    }

    /// Waits until a field of an object is as wanted.
    pub(crate) async fn stores(
        &self,
        path: &str,
        field: &str,
        is: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        eventually(field, || async {
            let object = self.server.get(path).await?;
            let found = object.pointer(field).unwrap_or(&Value::Null);
            ensure!(is(found), "{path} has {found}");
            Ok(())
        })
        .await
    }

    /// Starts the server again, and connects to it.
    pub(crate) async fn start_server(&mut self) -> Result<()> {
        self.server.start_ready().await?;
        self.client = self.server.client()?;
        Ok(())
    }

    async fn add_node(&self, name: &str, ready: &str) -> Result<()> {
        let resources = json!({"cpu": "4", "memory": "8Gi", "pods": "100"});
        let status = json!({
            "capacity": resources,
            "allocatable": resources,
            "conditions": [{"type": "Ready", "status": ready}],
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.kubelet.port}},
        });
        let node = json!({"metadata": {"name": name}, "status": status});
        self.create("/api/v1/nodes", &node).await.map(drop)
    }

    async fn add_deployment(&self, name: &str, ready: bool) -> Result<()> {
        let containers = json!([{"name": "main", "image": "shop:1"}]);
        let template =
            json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}});
        let selector = json!({"matchLabels": {"app": name}});
        let spec = json!({"replicas": 1, "selector": selector, "template": template});
        let metadata = json!({"name": name, "annotations": {"note": MARKUP}});
        let path = format!("{DEPLOYMENTS}?fieldManager=installer");
        self.create(&path, &json!({"metadata": metadata, "spec": spec})).await?;
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{name}-abc"),
            "uid": "1", "controller": true,
        });
        let metadata = json!({
            "name": format!("{name}-abc-1"),
            "labels": {"app": name, "pod-template-hash": "abc"},
            "ownerReferences": [owner],
        });
        let pod =
            json!({"metadata": metadata, "spec": {"nodeName": "w1", "containers": containers}});
        self.create(&format!("{SHOP}/pods"), &pod).await?;
        self.set_ready(name, ready).await
    }

    /// Writes the status of a Deployment and of its pod.
    pub(crate) async fn set_ready(&self, name: &str, ready: bool) -> Result<()> {
        let status = json!({"replicas": 1, "updatedReplicas": 1, "readyReplicas": u8::from(ready)});
        self.merge(&format!("{DEPLOYMENTS}/{name}/status"), &json!({"status": status})).await?;
        self.set_pod_ready(&format!("{name}-abc-1"), ready).await
    }

    pub(crate) async fn set_pod_ready(&self, name: &str, ready: bool) -> Result<()> {
        let crashing = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let container = json!({
            "name": "main", "image": "shop:1", "imageID": "", "ready": ready, "restartCount": 3,
            "state": if ready { json!({"running": {}}) } else { crashing },
            "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
        });
        let conditions = json!([{"type": "Ready", "status": if ready { "True" } else { "False" }}]);
        let status =
            json!({"phase": "Running", "conditions": conditions, "containerStatuses": [container]});
        self.merge(&format!("{SHOP}/pods/{name}/status"), &json!({"status": status}))
            .await
            .map(drop)
    }

    /// Creates a warning about the pod of `web`, so many seconds after a fixed time.
    pub(crate) async fn warn(&self, second: usize, message: &str) -> Result<()> {
        let event = json!({
            "metadata": {"name": format!("event-{second}")},
            "involvedObject": {
                "apiVersion": "v1", "kind": "Pod", "namespace": "shop", "name": "web-abc-1",
            },
            "type": "Warning", "reason": "BackOff", "message": message,
            "lastTimestamp": format!("2026-01-01T00:{:02}:{:02}Z", second / 60, second % 60),
        });
        self.create_with_retries(&format!("{SHOP}/events"), &event).await
    }
}
