//! Creates members with data directories and certificates of one authority.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tasks::Tasks,
    telemetry::LogFormat,
    tls::Roots,
};
use kontiki_raft::{
    Compare, Delete, KeyRange, LeaseId, Op, Options, PeerTls, Put, RangeRequest, Revision, Start,
    Store, Timing, Txn, TxnReply,
};

/// A temporary data directory.
pub(crate) struct Directory {
    path: PathBuf,
    /// Also removes what a recovery leaves next to the directory.
    _around: tempfile::TempDir,
}

impl Directory {
    pub(crate) fn new() -> Directory {
        let around = tempfile::tempdir().unwrap();
        let path = around.path().join("store");
        std::fs::create_dir(&path).unwrap();
        Directory { path, _around: around }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// One authority for all members of a test.
pub(crate) struct Lab {
    authority: Authority,
}

impl Lab {
    pub(crate) fn new() -> Lab {
        let filter = std::env::var("KONTIKI_TEST_LOG").unwrap_or_else(|_| "off".to_owned());
        let _ = kontiki_base::telemetry::init(&filter, LogFormat::Text);
        Lab { authority: Authority::generate("kontiki-store").unwrap() }
    }

    pub(crate) fn options(&self, name: &str, directory: PathBuf, start: Start) -> Options {
        let listen = free_address();
        let request = CertificateRequest::serving(name, vec![], vec![listen.ip()], Usage::Peer);
        Options {
            data_dir: directory,
            name: name.to_owned(),
            listen,
            peer_address: listen.to_string(),
            api_address: format!("{name}:6443"),
            client_address: format!("{name}:2379"),
            tls: PeerTls {
                identity: self.authority.issue(&request).unwrap().into(),
                roots: Roots { pem: self.authority.certificate_pem.clone() },
            },
            timing: Timing::default(),
            tuning: kontiki_raft::Tuning::default(),
            start,
        }
    }

    pub(crate) async fn open(&self, name: &str, directory: &Path, start: Start) -> Store {
        Store::open(self.options(name, directory.to_owned(), start), &Tasks::new()).await.unwrap()
    }
}

/// A free loopback address. Every test process has its own address, so that no other process can
/// take the port.
pub(crate) fn free_address() -> SocketAddr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, 64 | (high & 63), middle, low);
    TcpListener::bind((address, 0)).unwrap().local_addr().unwrap()
}

pub(crate) fn put(key: &str, value: &str) -> Txn {
    put_with(key, value, LeaseId(0))
}

pub(crate) fn put_with(key: &str, value: &str, lease: LeaseId) -> Txn {
    let put = Put { lease: Some(lease), ..Put::new(key.to_owned(), value.to_owned()) };
    Txn::from_ops([Op::Put(put)])
}

pub(crate) fn delete(key: &str) -> Txn {
    Txn::from_ops([Op::Delete(Delete::new(KeyRange::key(key.to_owned())))])
}

pub(crate) fn put_if(key: &str, value: &str, at: Revision) -> Txn {
    Txn { compares: vec![Compare::mod_revision(key.to_owned(), at)], ..put(key, value) }
}

/// `key=value@mod` of a range, space separated.
pub(crate) async fn dump(store: &Store, request: RangeRequest) -> String {
    let reply = store.range(request).await.unwrap();
    let kvs: Vec<String> = reply
        .kvs
        .iter()
        .map(|kv| {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            format!("{}={}@{}", text(&kv.key), text(&kv.value), kv.mod_revision)
        })
        .collect();
    kvs.join(" ")
}

pub(crate) fn all() -> RangeRequest {
    RangeRequest::new(KeyRange::prefix(""))
}

pub(crate) fn all_at(revision: u64) -> RangeRequest {
    let mut request = all();
    request.query.revision = Some(Revision(revision));
    request
}

pub(crate) fn revision(reply: &TxnReply) -> u64 {
    reply.revision.0
}

/// Waits for a condition that has no event: the state of another process, or files that a stopping
/// store releases.
pub(crate) async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    kontiki_testkit::eventually(what, std::time::Duration::from_secs(30), holds).await.unwrap();
}
