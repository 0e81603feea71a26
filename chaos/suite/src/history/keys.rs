//! Operations and watches on keys, in one form for the etcd API and the Kubernetes API.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::Seconds;

/// A revision of the store, which is also a resourceVersion.
pub(crate) type Revision = u64;

/// The API of an operation. Each has keys of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Api {
    Etcd,
    ConfigMaps,
    CustomResources,
}

impl Api {
    pub(crate) const ALL: [Api; 3] = [Api::Etcd, Api::ConfigMaps, Api::CustomResources];
}

/// A version of a key. No two requests write the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) value: u64,
    pub(crate) revision: Revision,
}

/// Versions by key.
pub(crate) type Items = BTreeMap<String, Item>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Get {
        key: String,
    },
    List,
    /// A list that may be of the past: serializable, or with `resourceVersion=0`.
    StaleList,
    /// Writes all keys at one revision: a transaction, or server-side apply.
    Put {
        keys: Vec<String>,
        value: u64,
    },
    /// Writes if the key is at the expected revision; 0 creates it.
    Swap {
        key: String,
        expected: Revision,
        value: u64,
    },
    /// Deletes if the key is at the expected revision.
    Delete {
        key: String,
        expected: Revision,
    },
}

impl Request {
    /// The keys that it names.
    pub(crate) fn keys(&self) -> &[String] {
        match self {
            Request::List | Request::StaleList => &[],
            Request::Put { keys, .. } => keys,
            Request::Get { key } | Request::Swap { key, .. } | Request::Delete { key, .. } => {
                std::slice::from_ref(key)
            }
        }
    }

    /// The value that it writes.
    pub(crate) fn value(&self) -> Option<u64> {
        match self {
            Request::Put { value, .. } | Request::Swap { value, .. } => Some(*value),
            _ => None,
        }
    }

    /// The revision that it requires of its key.
    pub(crate) fn expected(&self) -> Option<Revision> {
        match self {
            Request::Swap { expected, .. } | Request::Delete { expected, .. } => Some(*expected),
            _ => None,
        }
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Request::Put { .. } | Request::Swap { .. } | Request::Delete { .. })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Written(Revision),
    Found(Option<Item>),
    Listed(Revision, Items),
    /// The key was not at the expected revision.
    Conflict,
    /// An error which promises that nothing was written.
    Refused(String),
    /// Any other error, or no response: a write may take effect at any later time.
    Unknown(String),
}

/// A request with its response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Operation {
    pub(crate) api: Api,
    pub(crate) server: String,
    pub(crate) began: Seconds,
    pub(crate) ended: Seconds,
    pub(crate) request: Request,
    pub(crate) outcome: Outcome,
}

impl Operation {
    /// The revision of an acknowledged write.
    pub(crate) fn written(&self) -> Option<Revision> {
        if let Outcome::Written(revision) = self.outcome { Some(revision) } else { None }
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(_) | Outcome::Unknown(_))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { api, server, began, ended, request, outcome } = self;
        write!(f, "{began:.3}-{ended:.3} s, {api:?} on {server}: {request:?} -> {outcome:?}")
    }
}

/// A watch of all keys of an API on one server. Its watcher resumes with another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Watch {
    pub(crate) watcher: usize,
    pub(crate) api: Api,
    pub(crate) server: String,
    pub(crate) began: Seconds,
    pub(crate) ended: Option<Seconds>,
    /// It asked for the changes after this revision.
    pub(crate) after: Revision,
    pub(crate) deliveries: Vec<Delivery>,
}

impl Watch {
    /// The revision up to which it has all changes.
    pub(crate) fn position(&self) -> Revision {
        self.deliveries.last().map_or(self.after, |delivery| delivery.revision)
    }
}

/// The events of one revision in one response; without events, a bookmark.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) at: Seconds,
    pub(crate) revision: Revision,
    /// Keys with their new values; `None` for a deletion.
    pub(crate) events: Vec<(String, Option<u64>)>,
}
