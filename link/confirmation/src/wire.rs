//! The messages of the channel, and their limits.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use serde::{Deserialize, Serialize};

/// The name of the channel on tunnels.
pub const CHANNEL: &str = "confirmations";
/// The name of the channel on which a node sends [`Reporting`] messages.
pub const REPORT_CHANNEL: &str = "endpoint-reports";

/// How long a request is kept in a small cluster.
pub(crate) const LIFETIME: Duration = Duration::from_secs(2);
/// The maximum number of pending requests on a server.
pub(crate) const QUESTIONS_MAX: usize = 4_096;
/// The maximum number of requests from one node within [`LIFETIME`].
pub(crate) const PER_NODE_MAX: usize = 256;
/// The maximum number of endpoints of one pod.
pub(crate) const ENDPOINTS_MAX: usize = 128;
/// The maximum number of endpoints in a report. It keeps a report within the limit of a channel.
pub(crate) const IN_USE_MAX: usize = 1_000;
/// The maximum number of revisions in an answer. Nodes that stay behind hide others only beyond it.
pub(crate) const LOWEST_MAX: usize = 32;
/// The maximum number of ids in one message.
pub(crate) const IDS_MAX: usize = 256;
/// The maximum size of a message to a server. Messages within the limits above are smaller.
pub(crate) const TO_SERVER_BYTES_MAX: usize = 8 << 10;

/// Returns how long a request is kept and a pod usually waits. The change has to reach the pod's node,
/// and then the request has to reach all other nodes. Each step may take one batch interval.
pub(crate) fn lifetime(batch_interval: Duration) -> Duration {
    LIFETIME + 2 * batch_interval
}

/// A node's message on the channel of reports.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Reporting {
    /// It is `None` while the node uses too many endpoints to name them. The node then gets checks.
    Report(Option<Report>),
    /// The server is to answer with a list of the lowest revisions that nodes report, in order.
    AskLowest,
}

/// What a node still does with endpoints that have ended. Each report replaces the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// The node uses no endpoint that has ended up to this revision, except those in `in_use`.
    pub(crate) revision: u64,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) in_use: BTreeSet<SocketAddr>,
}

/// The endpoints that a pod leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Row", into = "Row")]
pub(crate) struct Removal {
    /// The first revision at which EndpointSlices show the removal. A node that is behind this
    /// revision may lack the endpoints only because it has not added them yet.
    pub(crate) revision: u64,
    pub(crate) endpoints: Vec<SocketAddr>,
}

/// The wire form of a [`Removal`]. It omits field names, because every node parses a removal for
/// every terminating pod.
type Row = (u64, Vec<SocketAddr>);

impl From<Row> for Removal {
    fn from((revision, endpoints): Row) -> Removal {
        Removal { revision, endpoints }
    }
}

impl From<Removal> for Row {
    fn from(removal: Removal) -> Row {
        (removal.revision, removal.endpoints)
    }
}

/// An agent's request for confirmations about one of its pods.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ask {
    pub(crate) id: u64,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) removal: Removal,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ToServer {
    Ask(Ask),
    /// This node does not use the endpoints of these checks.
    Free(Vec<u64>),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ToAgent<R = Removal> {
    /// Removals to confirm, by the server's ids.
    Check(Vec<(u64, R)>),
    /// All live nodes have confirmed the request to which the agent gave this id.
    Confirmed(u64),
}

/// A [`Removal`] as JSON: a server encodes it once for all nodes.
pub(crate) type Encoded = std::sync::Arc<serde_json::value::RawValue>;
