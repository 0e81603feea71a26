//! The etcd API from a client's side, and the real etcd to compare with.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::{command, eventually};

/// Generated from the store's definitions.
#[expect(
    missing_docs,
    clippy::allow_attributes_without_reason,
    unused_qualifications,
    reason = "generated"
)]
pub mod proto {
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
}

/// A real etcd of one member, without TLS, on loopback. Dropping it kills the process.
pub struct RealEtcd {
    child: Child,
    directory: TempDir,
    address: String,
}

impl RealEtcd {
    /// Starts `$KONTIKI_ETCD`, or Debian's.
    pub async fn start() -> Result<RealEtcd> {
        RealEtcd::start_as(program()).await
    }

    /// Starts the same etcd with what `etcdctl` restores from a snapshot.
    pub async fn restore(snapshot: &Path) -> Result<RealEtcd> {
        let directory = new_directory()?;
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.args(["snapshot", "restore"]).arg(snapshot);
        etcdctl.arg("--data-dir").arg(directory.path().join("data"));
        command::run(etcdctl, None)?.success()?;
        RealEtcd::start_in(program(), directory).await
    }

    /// Starts a program that is etcd.
    pub async fn start_as(program: PathBuf) -> Result<RealEtcd> {
        RealEtcd::start_in(program, new_directory()?).await
    }

    async fn start_in(program: PathBuf, directory: TempDir) -> Result<RealEtcd> {
        let [client, peer] = kontiki_testkit::ports::reserve()?;
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let log = std::fs::File::create(directory.path().join("log"))?;
        let child = Command::new(&program)
            .args(["--name", "real", "--log-level", "error"])
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args(["--listen-client-urls", &url(client), "--advertise-client-urls", &url(client)])
            .args(["--listen-peer-urls", &url(peer)])
            .args(["--initial-advertise-peer-urls", &url(peer)])
            .args(["--initial-cluster", &format!("real={}", url(peer))])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| {
                format!("cannot start {}: run `cargo xtask setup`", program.display())
            })?;
        let etcd = RealEtcd { child, directory, address: url(client) };
        eventually("etcd", || async { Ok(etcd.endpoint()?.connect().await.map(drop)?) })
            .await
            .with_context(|| etcd.log())?;
        Ok(etcd)
    }

    /// Its address as a URL.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn channel(&self) -> Result<Channel> {
        Ok(self.endpoint()?.connect_lazy())
    }

    fn endpoint(&self) -> Result<Endpoint> {
        Ok(Endpoint::from_shared(self.address.clone())?)
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

fn program() -> PathBuf {
    std::env::var_os("KONTIKI_ETCD").map_or_else(|| "etcd".into(), PathBuf::from)
}

fn new_directory() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("kontiki-etcd-").tempdir()?)
}

impl Drop for RealEtcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
