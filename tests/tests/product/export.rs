//! `kontiki export`, read back by the real etcd.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use etcd_client::{CompactionOptions, GetOptions};
use kontiki_json::{Value, json};
use kontiki_tests::{
    command::run_kontiki,
    etcd::RealEtcd,
    eventually,
    server::{Server, mode},
};

const MAPS: &str = "/registry/configmaps/default/";

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a readable path")
}

/// Returns enough large ConfigMaps for a tree of three levels, a Secret and a definition.
fn objects() -> String {
    let map = |number: usize| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("map-{number}")},
            "data": {"text": "x".repeat(2000 + 50 * number)},
        })
    };
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "data": {"a": "aGlkZGVu"},
    });
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boats.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"kind": "Boat", "plural": "boats"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    let all = (0..110).map(map).chain([secret, definition]);
    Vec::from_iter(all.map(|object| object.to_string())).join("\n---\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_serves_the_objects_of_an_export() -> Result<()> {
    let mut server = Server::new("one")?.with(&["--api-audiences=one,two"]);
    server.start_ready().await?;
    server.kontiki_with_input(&["apply", "-f", "-"], Some(&objects()))?.success()?;
    server.kontiki(&["rotate", "encryption-key"])?.success()?;
    let roots = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
    eventually("the published CA", || server.get(roots)).await?;
    let directory = tempfile::tempdir()?;
    let folder = directory.path().join("export");
    ensure!(server.kontiki(&["export", text(&folder)?])?.failure()?.contains("--unencrypted"));
    let export = ["export", text(&folder)?, "--unencrypted"];
    let printed = server.kontiki(&export)?;
    ensure!(printed.stderr.contains("is not encrypted"), "{printed:?}");
    ensure!(printed.success()?.contains("kube-proxy"));
    ensure!(mode(&folder)? == 0o700 && mode(&folder.join("pki/ca.key"))? == 0o600);
    let configuration = fs::read_to_string(folder.join("kubeadm.yaml"))?;
    ensure!(
        configuration.contains("one,two") && configuration.contains("bindPort"),
        "{configuration}"
    );
    ensure!(server.kontiki(&export)?.failure()?.contains("exists already"));

    let etcd = RealEtcd::restore(&folder.join("snapshot.db")).await?;
    let mut client = etcd_client::Client::connect([etcd.address()], None).await?;
    let all = client.get("/", Some(GetOptions::new().with_prefix())).await?;
    let find = |key: &str| {
        let found = all.kvs().iter().find(|kv| kv.key() == key.as_bytes());
        found.with_context(|| format!("{key} is missing"))
    };
    let served = server.get("/api/v1/namespaces/default/configmaps").await?;
    for map in served["items"].as_array().context("a list")? {
        let stored = find(&format!("{MAPS}{}", map["metadata"]["name"].as_str().unwrap_or("")))?;
        let exported = Value::parse(stored.value())?;
        ensure!(exported["metadata"]["uid"] == map["metadata"]["uid"]);
        ensure!(exported["data"] == map["data"] && stored.mod_revision() > 1_000_000_000);
    }
    find("/registry/apiextensions.k8s.io/customresourcedefinitions/boats.example.com")?;
    ensure!(find("/registry/secrets/default/key")?.value().starts_with(b"k8s:enc:aesgcm:v1:"));
    for kv in all.kvs() {
        let key = kv.key_str()?;
        let own = ["/kontiki/", "/masterleases/", "bootstrap-token-", "/kube-dns", "/leases/"];
        ensure!(!own.iter().any(|part| key.contains(part)), "{key} is exported");
    }
    let revision = all.header().context("a header")?.revision();
    let earlier = GetOptions::new().with_revision(revision - 1);
    ensure!(client.get(MAPS, Some(earlier)).await.is_err(), "the history is not compacted");
    // etcd has to rebalance the whole tree for this.
    client.delete("/", Some(etcd_client::DeleteOptions::new().with_prefix())).await?;
    client.compact(revision + 1, Some(CompactionOptions::new().with_physical())).await?;

    exports_a_backup(&server, directory.path())
}

fn exports_a_backup(server: &Server, directory: &Path) -> Result<()> {
    let paths =
        ["backup", "passphrase", "sealed", "opened", "none"].map(|name| directory.join(name));
    let [backup, passphrase, sealed, opened, none] = &paths;
    fs::write(passphrase, "correct horse battery\n")?;
    let with = ["--passphrase-file", text(passphrase)?];
    server.kontiki(&[&["snapshot", "save", text(backup)?], &with[..]].concat())?.success()?;
    let export = ["export", text(sealed)?, "--backup", text(backup)?, "--data-dir", text(none)?];
    let locked = run_kontiki(&[&export[..], &["--unencrypted"]].concat())?.failure()?;
    ensure!(locked.contains("with --passphrase-file"), "{locked}");
    run_kontiki(&[&export, &with[..]].concat())?.success()?;
    ensure!(fs::read_dir(sealed)?.count() == 1 && sealed.join("export.sealed").exists());
    let open = ["export", text(opened)?, "--open", text(sealed)?];
    run_kontiki(&[&open, &with[..]].concat())?.success()?;
    let key = |folder: &Path| fs::read(folder.join("pki/ca.key"));
    ensure!(key(opened)? == key(&server.data_dir())? && mode(&opened.join("pki/etcd"))? == 0o700);
    ensure!(fs::read_dir(directory)?.count() == 5, "a staging folder is left");
    Ok(())
}
