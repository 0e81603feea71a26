//! Allocates user ids for pods with `hostUsers: false`: root in such a pod is an unprivileged user
//! of the node.
//!
//! The range of a pod is recorded in its directory, in the format of Kubernetes. The directory is
//! removed last, so a range is reused only when no process has its ids any more, and allocations
//! survive a restart.

mod subordinate;

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use k8s_cri::v1 as cri;
use kontiki_base::fs::write_atomic;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::subordinate::Subordinate;

/// How many ids a pod gets, and the first allocated id, as in Kubernetes.
const IDS_PER_POD: u32 = 65_536;
/// The next range would contain 4294967295, which means "no id" and which the kernel refuses.
const LAST_FIRST_ID: u32 = (u32::MAX / IDS_PER_POD - 1) * IDS_PER_POD;
const FILE: &str = "userns";

/// Pods that start at the same time must not get the same range.
static ALLOCATION_LOCK: Mutex<()> = Mutex::new(());

/// Why a pod gets no range.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A record is invalid, so that the used ids are unknown.
    #[error(
        "invalid user namespace mappings file {}: remove the pod it belongs to",
        path.display()
    )]
    Invalid { path: PathBuf },
    /// All ranges are in use.
    #[error("could not find an empty slot to allocate a user namespace")]
    Exhausted,
    /// Reading or writing records failed.
    #[error("cannot record user namespaces in {}", path.display())]
    Io {
        /// The directory or file.
        path: PathBuf,
        source: io::Error,
    },
}

#[derive(Serialize, Deserialize, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct Record {
    uid_mappings: Vec<Mapping>,
    gid_mappings: Vec<Mapping>,
}

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct Mapping {
    host_id: u32,
    container_id: u32,
    length: u32,
}

impl Record {
    fn starting_at(first: u32) -> Record {
        let mapping = Mapping { host_id: first, container_id: 0, length: IDS_PER_POD };
        Record { uid_mappings: vec![mapping.clone()], gid_mappings: vec![mapping] }
    }

    /// The first id of the range; `None` if the record is invalid.
    fn first(&self) -> Option<u32> {
        let first = self.uid_mappings.first()?.host_id;
        let aligned = first >= IDS_PER_POD && first.is_multiple_of(IDS_PER_POD);
        (aligned && *self == Record::starting_at(first)).then_some(first)
    }
}

/// The first id of a pod's range on the node. A pod without a range gets the lowest unused one.
pub fn range_of(pods: &Path, uid: &str, host: &Subordinate) -> Result<u32, Error> {
    let _lock = ALLOCATION_LOCK.lock();
    let own = pods.join(uid);
    if let Some(first) = read(&own.join(FILE))? {
        return Ok(first);
    }
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| Error::Io { path, source }
    };
    let mut used = BTreeSet::new();
    for entry in fs::read_dir(pods).map_err(failed(pods))? {
        let directory = entry.map_err(failed(pods))?.path();
        used.extend(read(&directory.join(FILE))?);
    }
    let first = lowest_unused(&used, host).ok_or(Error::Exhausted)?;
    write(&own, &Record::starting_at(first)).map_err(failed(&own))?;
    Ok(first)
}

fn lowest_unused(taken: &BTreeSet<u32>, host: &Subordinate) -> Option<u32> {
    (IDS_PER_POD..=LAST_FIRST_ID)
        .step_by(IDS_PER_POD as usize)
        .find(|id| !taken.contains(id) && host.allows(*id, IDS_PER_POD))
}

fn read(path: &Path) -> Result<Option<u32>, Error> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            return Ok(None);
        }
        Err(source) => return Err(Error::Io { path: path.to_owned(), source }),
    };
    let record: Option<Record> = serde_json::from_slice(&bytes).ok();
    let first = record.and_then(|record| record.first());
    first.map(Some).ok_or_else(|| Error::Invalid { path: path.to_owned() })
}

/// Writes a record durably: it must be on the disk before a process runs with its ids.
fn write(directory: &Path, record: &Record) -> io::Result<()> {
    write_atomic(&directory.join(FILE), serde_json::to_vec(record)?, 0o644)
}

/// The user namespace for the runtime: the pod's range, or the node's users.
pub fn namespace(first: Option<u32>) -> cri::UserNamespace {
    let Some(host_id) = first else {
        return cri::UserNamespace {
            mode: cri::NamespaceMode::Node.into(),
            ..cri::UserNamespace::default()
        };
    };
    let mapping = cri::IdMapping { host_id, container_id: 0, length: IDS_PER_POD };
    cri::UserNamespace {
        mode: cri::NamespaceMode::Pod.into(),
        uids: vec![mapping],
        gids: vec![mapping],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_unique_and_survive_restart() {
        let pods = tempfile::tempdir().unwrap();
        for uid in ["a", "b", "c", "plain"] {
            fs::create_dir(pods.path().join(uid)).unwrap();
        }
        let range = |uid: &str| range_of(pods.path(), uid, &Subordinate::default()).unwrap();
        assert_eq!((range("a"), range("b"), range("a")), (65_536, 131_072, 65_536));
        // A range is unused once its pod's directory is removed.
        fs::remove_dir_all(pods.path().join("a")).unwrap();
        assert_eq!((range("c"), range("b")), (65_536, 131_072));
    }

    #[test]
    fn concurrent_pods_get_different_ranges() {
        let pods = tempfile::tempdir().unwrap();
        let uids: Vec<String> = (0..16).map(|number| format!("pod-{number}")).collect();
        for uid in &uids {
            fs::create_dir(pods.path().join(uid)).unwrap();
        }
        let ranges: BTreeSet<u32> = std::thread::scope(|scope| {
            let pods = pods.path();
            let start = |uid: &String| {
                let uid = uid.clone();
                scope.spawn(move || range_of(pods, &uid, &Subordinate::default()).unwrap())
            };
            let started: Vec<_> = uids.iter().map(start).collect();
            started.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(ranges.len(), uids.len());
    }

    #[test]
    fn invalid_records_are_refused() {
        let pods = tempfile::tempdir().unwrap();
        for uid in ["a", "b"] {
            fs::create_dir(pods.path().join(uid)).unwrap();
        }
        for record in [
            r#"{"uidMappings":[{"hostId":0,"containerId":0,"length":65536}],"gidMappings":[{"hostId":0,"containerId":0,"length":65536}]}"#,
            r#"{"uidMappings":[],"gidMappings":[]}"#,
            r#"{"uidMappings":[{"hostId":65536,"containerId":0,"length":65536}],"gidMappings":[{"hostId":0,"containerId":0,"length":65536}]}"#,
            "",
        ] {
            fs::write(pods.path().join("a").join(FILE), record).unwrap();
            for uid in ["a", "b"] {
                let outcome = range_of(pods.path(), uid, &Subordinate::default());
                assert!(matches!(outcome, Err(Error::Invalid { .. })), "{uid}: {record}");
            }
        }
    }

    #[test]
    fn last_range_is_never_allocated() {
        let mut taken: BTreeSet<u32> = (1..65_534).map(|number| number * IDS_PER_POD).collect();
        let last = lowest_unused(&taken, &Subordinate::default()).unwrap();
        assert!(last.checked_add(IDS_PER_POD).is_some(), "{last}");
        taken.insert(last);
        assert_eq!(lowest_unused(&taken, &Subordinate::default()), None);
    }
}
