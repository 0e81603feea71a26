//! The messages of the feed. They must stay compatible across releases: a change that older nodes
//! cannot ignore needs a new [`PATH`].
//!
//! A node posts a [`Subscription`]. The response is a series of frames, each a [`Header`] and its
//! [`Record`]s, all as lines of JSON. Positions are revisions of the store, so they hold on every server.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use kontiki_base::digest::sha256;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::slice::{Edit, EndpointSlice};

pub const PATH: &str = kontiki_api::FEED_PATH;
/// The longest time until a node is told the current revision, so that its position stays within
/// the log of any other server.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Subscription {
    /// The revision of the last frame that the node has applied; 0 if there was none.
    pub since: u64,
    /// The sets that the node has as of that revision.
    pub known: BTreeSet<SetId>,
    /// Further sets that the node needs.
    pub missing: BTreeSet<SetId>,
    /// Whether a server that is behind is to refuse at once, so that the node tries another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_current: bool,
    /// Asks to add `missing` to the open stream with this id. The response is then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extends: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// With this frame the node has everything up to this revision.
    pub revision: u64,
    /// The total size of the frame's records in bytes.
    pub bytes: usize,
    /// Whether the records are the full state rather than changes.
    #[serde(rename = "snapshot", skip_serializing_if = "std::ops::Not::not")]
    pub is_full_state: bool,
    /// Known sets whose changes are not available. They are sent whole, now or later.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<SetId>,
    /// The sets that this frame contains in full.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub complete: Vec<SetId>,
    /// Whether the server lacks changes that the cluster made several seconds ago.
    #[serde(rename = "behind", skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    /// The seconds without a frame after which this stream counts as broken from now on. Servers of
    /// release 0.3.0 do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_max: Option<u16>,
    /// The id of the stream, in its first frame. A stream with an id can be extended, and sends a
    /// frame at once when its node gets a pod. Streams of release 0.3.0 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    Namespace,
    NetworkPolicy,
    Node,
    Service,
    EndpointSlice,
    /// The ConfigMap `kube-root-ca.crt` of a namespace.
    RootCa,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Record {
    /// An object in the form of the API, with only the fields that nodes use.
    Put(Kind, Box<RawValue>),
    /// The deletion of an object, by namespace and name.
    Delete(Kind, String, String),
    Slice(Box<EndpointSlice>),
    Edit(Edit),
    /// All elements of a set.
    Set(SetId, Vec<Element>),
    /// Replaces all elements of a set that have the given address.
    Peer(SetId, IpAddr, Vec<Element>),
}

impl Record {
    pub fn put(kind: Kind, object: &kontiki_json::Value) -> Record {
        Record::Put(kind, serde_json::value::to_raw_value(object).expect("it is JSON"))
    }
}

/// The address of a pod. In a set of ports it is paired with a port, such as `("tcp http", 8080)`.
pub type Element = (IpAddr, Option<Box<(String, u16)>>);

/// The maximum number of sets that one node may subscribe to.
pub const SETS_MAX: usize = 16_384;

/// Identifies the pods that a NetworkPolicy rule allows. Equal rules share an id, and no user can
/// craft a different rule with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SetId(u128);

impl SetId {
    pub fn new(description: &str) -> SetId {
        SetId(u128::from_be_bytes(*sha256(description).first_chunk().expect("32 bytes")))
    }
}

/// Encodes a message as a line of JSON.
pub fn line(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("messages are JSON");
    line.push(b'\n');
    line
}

/// The reason why a node cannot continue a stream. The node then starts over without a position.
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    #[error("invalid message: {0}")]
    Json(#[from] serde_json::Error),
    #[error("a frame has more than {0} bytes")]
    TooLarge(usize),
    #[error("a change is for another version of EndpointSlice {0}")]
    Gap(kontiki_client::ObjectKey),
}
