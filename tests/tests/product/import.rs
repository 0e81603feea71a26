//! What servers do during an import. The commands on the old hosts need Kubernetes' own programs,
//! and are tested by `cargo xtask upstream moving`.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use anyhow::{Result, ensure};
use http::Method;
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::Roots,
};
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_json::{Value, json};
use kontiki_mock_webhook::Mock;
use kontiki_tests::{eventually, server::Server};

const TAKEOVER: &str = "/kontiki/v1/takeover";
const NODE: &str = "/api/v1/nodes/w1";
const VOLUME: &str = "/api/v1/persistentvolumes/data";

fn authority(server: &Server) -> Result<Authority> {
    let read = |name: &str| fs::read_to_string(server.data_dir().join("pki").join(name));
    Ok(Authority { certificate_pem: read("ca.crt")?, key_pem: read("ca.key")? })
}

fn apply(server: &Server, objects: &[Value]) -> Result<()> {
    let text = Vec::from_iter(objects.iter().map(Value::to_string)).join("\n---\n");
    server.kontiki_with_input(&["apply", "-f", "-"], Some(&text))?.success().map(drop)
}

fn record(old_api_servers: &[&str]) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "kontiki-import", "namespace": "kube-system"},
        "data": {"record.json": json!({"oldApiServers": old_api_servers}).to_string()},
    })
}

/// A waiting node with its old kube-proxy, and a volume whose reclaim policy is held back.
fn imported_objects() -> [Value; 4] {
    let taint = json!({"key": "kontiki.dev/awaiting-takeover", "effect": "NoSchedule"});
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "w1"}, "spec": {"taints": [taint]},
    });
    let proxy = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "proxy", "labels": {"kontiki.dev/import-leftover": "true"}},
        "spec": {"nodeName": "w1", "containers": [{"name": "proxy", "image": "proxy"}]},
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "data", "annotations": {"kontiki.dev/imported-reclaim-policy": "Delete"}},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "hostPath": {"path": "/data"}, "persistentVolumeReclaimPolicy": "Retain",
        },
    });
    [record(&[]), node, proxy, volume]
}

#[tokio::test(flavor = "multi_thread")]
async fn old_kubelet_is_refused_until_its_node_is_taken_over() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    eventually("the account", || server.get("/api/v1/namespaces/default/serviceaccounts/default"))
        .await?;
    apply(&server, &imported_objects())?;
    let authority = authority(&server)?;
    let request = CertificateRequest::client("system:node:w1", Some("system:nodes"));
    let kubelet = Client::remote(ConnectOptions {
        servers: ServerList::new(vec![server.address()]),
        identity: Some(authority.issue(&request)?),
        roots: Roots { pem: authority.certificate_pem },
    })?;
    let expect_refusal = |is_expected: bool| {
        let kubelet = &kubelet;
        eventually("the answer to the kubelet", move || async move {
            let outcome = kubelet.call(Method::GET, NODE, None).await.map(drop);
            let is_refused = outcome.as_ref().is_err_and(kontiki_client::Error::is_forbidden);
            ensure!(if is_expected { is_refused } else { outcome.is_ok() }, "{outcome:?}");
            Ok(())
        })
    };
    let finish = || server.kontiki(&["import", "finish", "--yes"]);

    expect_refusal(true).await?;
    ensure!(finish()?.failure()?.contains("not taken over: w1"));
    kubelet.call(Method::POST, TAKEOVER, None).await?;
    expect_refusal(false).await?;
    ensure!(server.get("/api/v1/pods").await?["items"] == json!([]));
    kubelet.call(Method::DELETE, TAKEOVER, None).await?;
    expect_refusal(true).await?;

    ensure!(server.kontiki(&["import", "status"])?.success()?.contains("import node`: w1"));
    kubelet.call(Method::POST, TAKEOVER, None).await?;
    ensure!(finish()?.failure()?.contains("not taken over: w1"), "the node has no agent yet");
    let report = json!({"status": {"nodeInfo": {"kubeletVersion": kontiki_api::GIT_VERSION}}});
    let report = Some(("application/merge-patch+json", report.to_vec()));
    server.client()?.call(Method::PATCH, &format!("{NODE}/status"), report).await?;
    finish()?.success()?;
    ensure!(server.get(VOLUME).await?["spec"]["persistentVolumeReclaimPolicy"] == "Delete");
    let late = kubelet.call(Method::DELETE, TAKEOVER, None).await.map(drop);
    ensure!(late.as_ref().is_err_and(kontiki_client::Error::is_expired), "{late:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_wait_while_an_old_api_server_answers() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let authority = authority(&server)?;
    let names = vec!["kubernetes.default.svc".to_owned()];
    let identity =
        authority.issue(&CertificateRequest::serving("old", names, vec![], Usage::Server))?;
    let status = Arc::new(AtomicU16::new(200));
    let answered = status.clone();
    let answer = move |_| std::future::ready((answered.load(Ordering::Relaxed), json!({})));
    let old = Mock::start_as(&identity, authority, answer).await;
    apply(&server, &[record(&[old.url.trim_start_matches("https://")])])?;
    server.kill()?;
    server.start_ready().await?;

    apply(
        &server,
        &[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}})],
    )?;
    let account = "/api/v1/namespaces/new/serviceaccounts/default";
    // The second of these probes begins a whole interval after the namespace was created.
    old.calls();
    for _ in 0..2 {
        let is_probed = || async {
            ensure!(!old.calls().is_empty());
            Ok(())
        };
        eventually("a probe", is_probed).await?;
    }
    ensure!(server.get(account).await.is_err(), "a controller has acted");
    ensure!(server.log().contains("run `kontiki import pause` there"));
    status.store(503, Ordering::Relaxed);
    eventually("the account", || server.get(account)).await.map(drop)
}
