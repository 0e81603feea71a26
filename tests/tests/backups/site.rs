//! A cluster of one server and one stand-in node, with backups of volumes to a folder.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_json::{Value, json};
use kontiki_tests::{
    command::{Finished, run_kontiki},
    eventually,
    server::Server,
};
use tempfile::TempDir;

use super::{NO_TIERS, node::Node, text};

/// A folder for backups, and the file with their passphrase.
pub(super) struct Folder(TempDir);

impl Folder {
    pub(super) fn new() -> Result<Folder> {
        let folder = Folder(tempfile::tempdir()?);
        fs::write(folder.passphrase(), "some long words for backups\n")?;
        Ok(folder)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn backups(&self) -> PathBuf {
        self.path("backups")
    }

    pub(super) fn passphrase(&self) -> PathBuf {
        self.path("passphrase")
    }

    pub(super) fn server(&self, name: &str, flags: &[&str]) -> Result<Server> {
        Ok(Server::new(name)?
            .with(&["--backup-dir", &text(&self.backups())])
            .with(&["--backup-passphrase-file", &text(&self.passphrase())])
            // The stand-in node renews no Lease, but has to stay ready.
            .with(&["--node-monitor-grace-period=1h"])
            .with(&NO_TIERS)
            .with(flags))
    }

    pub(super) fn restore_into(&self, server: &Server, backup: &str) -> Result<Finished> {
        let flags = [
            ("--backup-dir", text(&self.backups())),
            ("--passphrase-file", text(&self.passphrase())),
            ("--data-dir", text(&server.data_dir())),
            ("--node-name", server.name().to_owned()),
        ];
        let flags = flags.iter().flat_map(|(flag, value)| [*flag, value]);
        run_kontiki(&Vec::from_iter(["snapshot", "restore", backup].into_iter().chain(flags)))
    }
}

pub(super) struct Site {
    pub(super) server: Server,
    pub(super) node: Node,
}

impl Site {
    /// Starts the server and a stand-in node of the same name.
    pub(super) async fn start(mut server: Server) -> Result<Site> {
        server.start_ready().await?;
        let node = Node::start(server.name(), &server).await?;
        let site = Site { server, node };
        site.create("/api/v1/nodes", &site.node.object()).await?;
        Ok(site)
    }

    /// Starts a cluster from a backup, and recovers the volumes of the `former` node on the new
    /// node.
    pub(super) async fn restore(
        folder: &Folder,
        server: Server,
        backup: &str,
        former: &str,
    ) -> Result<Site> {
        folder.restore_into(&server, backup)?.success()?;
        let site = Site::start(server).await?;
        site.run(&format!("delete node {former}"))?.success()?;
        site.run(&format!("volume recover {former}"))?.success()?;
        Ok(site)
    }

    /// Runs `kontiki` with the words of a line.
    pub(super) fn run(&self, line: &str) -> Result<Finished> {
        self.server.kontiki(&Vec::from_iter(line.split(' ')))
    }

    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<()> {
        let body = Some(("application/json", object.to_string().into_bytes()));
        self.server.client()?.call(Method::POST, path, body).await?;
        Ok(())
    }

    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        let body = Some(("application/merge-patch+json", patch.to_string().into_bytes()));
        self.server.client()?.call(Method::PATCH, path, body).await?;
        Ok(())
    }

    pub(super) async fn annotate_volume(&self, volume: &str, key: &str) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {key: "true"}}});
        self.patch(&format!("/api/v1/persistentvolumes/{volume}"), &patch).await
    }

    /// Makes a claim in the namespace `default`, and returns the name of its volume.
    pub(super) async fn claim(&self, name: &str, contents: &[u8]) -> Result<String> {
        let claim = json!({
            "metadata": {
                "name": name, "annotations": {"volume.kubernetes.io/selected-node": self.node.name},
            },
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Mi"}}},
        });
        self.create("/api/v1/namespaces/default/persistentvolumeclaims", &claim).await?;
        let volume = self.volume("default", name).await?;
        fs::write(self.node.image(&volume), contents)?;
        self.annotate_volume(&volume, "kontiki.dev/local-volume-ready").await?;
        Ok(volume)
    }

    /// Deletes a claim, and then its volume as the kubelet would.
    pub(super) async fn delete_claim(&self, name: &str) -> Result<()> {
        let volume = self.volume("default", name).await?;
        self.run(&format!("delete pvc {name}"))?.success()?;
        self.remove_volume(&volume).await
    }

    pub(super) async fn remove_volume(&self, volume: &str) -> Result<()> {
        let path = format!("/api/v1/persistentvolumes/{volume}");
        eventually("the volume is deleted", || async {
            let found = self.server.client()?.call(Method::GET, &path, None).await;
            if found.as_ref().is_err_and(|error| error.is_not_found()) {
                return Ok(());
            }
            let is_deleting =
                !Value::parse(&found?.body)?["metadata"]["deletionTimestamp"].is_null();
            ensure!(is_deleting, "it is still there");
            self.patch(&path, &json!({"metadata": {"finalizers": null}})).await
        })
        .await
    }

    /// Waits until a claim is bound, and returns the name of its volume.
    pub(super) async fn volume(&self, namespace: &str, claim: &str) -> Result<String> {
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}");
        eventually("the claim is bound", || async {
            let claim = self.server.get(&path).await?;
            ensure!(claim["status"]["phase"] == "Bound", "{claim}");
            Ok(claim["spec"]["volumeName"].as_str().context("no volume")?.to_owned())
        })
        .await
    }

    pub(super) async fn data(&self, namespace: &str, claim: &str) -> Result<Vec<u8>> {
        Ok(fs::read(self.node.image(&self.volume(namespace, claim).await?))?)
    }

    /// Takes a backup, and returns its name.
    pub(super) async fn back_up(&self) -> Result<String> {
        self.run("backup now")?.success()?;
        self.last_backup().await
    }

    pub(super) async fn last_backup(&self) -> Result<String> {
        let list = self.server.get("/kontiki/v1/backups").await?;
        Ok(list["last"]["backup"]["name"].as_str().context("no backup yet")?.to_owned())
    }
}

/// Returns the paths of all files below a folder.
pub(super) fn tree(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { found.extend(tree(&path)?) } else { found.push(path) }
    }
    found.sort();
    Ok(found)
}
