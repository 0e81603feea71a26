//! The programs of `kontiki envtest`, started as envtest starts them.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result};
use http::Method;
use kontiki_client::{Client, Error};
use kontiki_json::{Value, json};
use kontiki_testkit::eventually;
use kontiki_tests::{command::run_kontiki, envtest::ControlPlane};
use tempfile::TempDir;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn with_etcd(flags: &[&str]) -> Result<(TempDir, ControlPlane)> {
    let assets = tempfile::tempdir()?;
    let path = assets.path().to_string_lossy();
    let printed = run_kontiki(&[&["envtest", &path], flags].concat())?.success()?;
    let mut plane = ControlPlane::new(printed.trim().as_ref())?;
    plane.start_etcd().await?;
    Ok((assets, plane))
}

async fn get(client: &Client, path: &str) -> Result<Value> {
    Ok(Value::parse(&client.call(Method::GET, path, None).await?.body)?)
}

async fn create(client: &Client, path: &str, object: Value) -> Result<Value> {
    let body = Some(("application/json", object.to_vec()));
    Ok(Value::parse(&client.call(Method::POST, path, body).await?.body)?)
}

async fn is_refused(client: &Client, path: &str, with: u16) -> bool {
    matches!(client.call(Method::GET, path, None).await, Err(Error::Api { code, .. }) if code == with)
}

#[tokio::test(flavor = "multi_thread")]
async fn api_is_bare_and_keeps_its_objects_over_a_restart() -> Result<()> {
    let (_assets, mut plane) = with_etcd(&[]).await?;
    let admin = plane.start_api("").await?;
    let made = create(&admin, MAPS, json!({"metadata": {"name": "kept"}})).await?;
    assert!(is_refused(&plane.client(None)?, MAPS, 403).await);
    assert!(is_refused(&plane.client(Some("developers"))?, MAPS, 403).await);
    let mut api = plane.processes.pop().context("no API server")?;
    let id = api.id().context("it has ended")?.to_string();
    assert!(fs::read_to_string(format!("/proc/{id}/status"))?.contains("Seccomp:\t2"));
    assert!(Command::new("kill").arg(id).status()?.success());
    assert!(api.wait().await?.success());
    let log = plane.log("kube-apiserver")?;
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");

    let admin = plane.start_api("-v=2 --enable-admission-plugins=NodeRestriction").await?;
    assert_eq!(get(&admin, &format!("{MAPS}/kept")).await?, made);
    for path in [
        "/api/v1/serviceaccounts",
        "/apis/storage.k8s.io/v1/storageclasses",
        "/apis/networking.k8s.io/v1/ingressclasses",
    ] {
        assert_eq!(get(&admin, path).await?["items"], json!([]), "{path}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dependents_and_namespaces_are_deleted_if_asked() -> Result<()> {
    let (_assets, mut plane) = with_etcd(&["--garbage-collection"]).await?;
    let admin = plane.start_api("").await?;
    let owner = create(&admin, "/api/v1/namespaces", json!({"metadata": {"name": "a"}})).await?;
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": spec});
    create(&admin, "/api/v1/namespaces/a/persistentvolumeclaims", claim).await?;
    let uid = &owner["metadata"]["uid"];
    let owners = json!([{"apiVersion": "v1", "kind": "Namespace", "name": "a", "uid": uid}]);
    create(&admin, MAPS, json!({"metadata": {"name": "owned", "ownerReferences": owners}})).await?;
    admin.call(Method::DELETE, "/api/v1/namespaces/a", None).await?;
    for path in ["/api/v1/namespaces/a", &format!("{MAPS}/owned")] {
        eventually(path, Duration::from_mins(1), async || is_refused(&admin, path, 404).await)
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_kontiki_lacks_is_refused_unless_it_is_to_be_ignored() -> Result<()> {
    let (_assets, mut plane) = with_etcd(&["--ignore=resource.k8s.io/v1beta2,It's"]).await?;
    for (flag, named) in [
        ("--feature-gates=GenericWorkload=true", "GenericWorkload"),
        ("--runtime-config=resource.k8s.io/v1beta1=true", "resource.k8s.io/v1beta1"),
        ("--allow-privileged=false", "--allow-privileged"),
        ("--tracing-config-file=a", "--tracing-config-file"),
        ("--etcd-servers=unix:///etcd", "--etcd-servers unix:///etcd"),
    ] {
        let error = plane.start_api(flag).await.err().context(flag)?.to_string();
        assert!(error.contains(named), "{error}");
    }
    let flags = "--runtime-config=resource.k8s.io/v1beta2=true \
                 --feature-gates=DynamicResourceAllocation=true,It's=true";
    plane.start_api(flags).await.map(drop)
}

#[test]
fn real_programs_are_not_replaced() -> Result<()> {
    let assets = tempfile::tempdir()?;
    let fill = || run_kontiki(&["envtest", &assets.path().to_string_lossy()]);
    assert_eq!(fill()?.success()?, fill()?.success()?);
    fs::write(assets.path().join("etcd"), "real")?;
    assert!(fill()?.failure()?.contains("etcd is another program"));
    assert_eq!(fs::read_to_string(assets.path().join("etcd"))?, "real");
    Ok(())
}
