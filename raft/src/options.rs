//! The options of a member.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use kontiki_base::tls::{Credentials, Roots};

/// The options of a member.
#[derive(Clone, Debug)]
pub struct Options {
    /// The data directory: log, state and identity.
    pub data_dir: PathBuf,
    /// The host's name, for people.
    pub name: String,
    /// The address on which it listens for peers.
    pub listen: SocketAddr,
    /// `host:port` where peers reach it.
    pub peer_address: String,
    /// `host:port` of its API server, for clients and joining servers.
    pub api_address: String,
    /// The `host:port` at which the member serves etcd's API, or empty if it does not. For a
    /// witness, the result of
    /// [`Member::client_address_of_witness`](crate::Member::client_address_of_witness).
    pub client_address: String,
    /// Its certificate, and the authorities of its peers.
    pub tls: PeerTls,
    /// Heartbeats and elections.
    pub timing: Timing,
    /// What to do with an empty directory.
    pub start: Start,
    /// Options that rarely need a change.
    pub tuning: Tuning,
}

/// Options that rarely need a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// `host:port` of peers to call when no member is found at its last known address.
    pub peers: Vec<String>,
    /// Bytes per second for sending snapshots.
    pub snapshot_rate: u64,
    /// The cluster version is not raised beyond this, so that members can be downgraded to it.
    pub cluster_version_max: Option<u32>,
    /// The version of the peer protocol that this member speaks.
    pub version: u32,
    /// The newest cluster version that this member supports.
    pub level: u32,
    /// Bytes that are kept free on the disk of the data directory by refusing puts; `None` is a
    /// twentieth of the disk, at most one GiB.
    pub disk_reserve: Option<u64>,
    /// A file on the store's disk that its owner removes when space is short. Its size counts as
    /// free space, and the store removes it if the owner does not.
    pub spare_file: Option<PathBuf>,
    /// Whether a leader that refuses puts compacts all history, whatever the retention.
    pub drops_history_when_full: bool,
    /// The interval of checks that all members hold the same state.
    pub compare_every: Duration,
    /// Approximate size limit of the log: half of it may have to be replayed by a restart, the
    /// other half serves members that were away.
    pub log_bytes: u64,
    /// Automatic compaction.
    pub retention: Retention,
    /// Members that this server was before it joined again. A store of theirs counts as damaged.
    pub replaced: Vec<crate::MemberId>,
}

/// How much history is kept at least. Without either bound, all is kept until [`Store::compact`].
/// With both, it is kept as long as either requires.
///
/// [`Store::compact`]: crate::Store::compact
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The number of latest revisions to keep.
    pub revisions: Option<u64>,
    /// Keeps all revisions that were current within this time.
    pub period: Option<Duration>,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            peers: Vec::new(),
            snapshot_rate: 100 << 20,
            cluster_version_max: None,
            version: crate::identity::PROTOCOL_VERSION,
            level: crate::identity::DATA_LEVEL,
            disk_reserve: None,
            spare_file: None,
            drops_history_when_full: true,
            compare_every: Duration::from_secs(300),
            log_bytes: 512 << 20,
            retention: Retention::default(),
            replaced: Vec::new(),
        }
    }
}

/// The member's certificate, and the authorities that its peers' certificates must be signed by.
#[derive(Clone, Debug)]
pub struct PeerTls {
    /// Certificate for both directions.
    pub identity: Credentials,
    /// Authorities of peers.
    pub roots: Roots,
}

/// What to do with an empty directory. A directory that holds a member restarts that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Found a new cluster with this member.
    Bootstrap,
    /// Wait until a leader adds this member.
    Join,
    /// Fail, because the directory held a member before and so has lost its data.
    Resume,
}

/// Heartbeats and elections. A leader counts as lost when its lease expires, after `election_max`.
///
/// openraft waits for the response to a heartbeat for one interval: an interval far below the lease
/// makes a leader on a busy machine believe that it has lost its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval of heartbeats.
    pub heartbeat: Duration,
    /// Shortest wait after the lease before a member campaigns.
    pub election_min: Duration,
    /// The longest wait before a member campaigns. It is also the duration of the leader lease.
    pub election_max: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(300),
        }
    }
}

impl Timing {
    /// openraft's configuration with this timing.
    pub(crate) fn raft_config(&self) -> Result<openraft::Config, openraft::ConfigError> {
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "kontiki".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            enable_pre_vote: Some(true),
            // `QuorumLoss` does this, and leaves out the leader's pauses.
            quorum_loss_probe_interval: None,
            // `committed` is not synced on its own, so a restarted leader must be elected.
            enable_leader_restore: Some(false),
            // Entries that a member has lost stop counting for a quorum. `peer::acknowledged`
            // decides whether that member may catch up.
            allow_log_reversion: Some(true),
            install_snapshot_timeout: 60_000,
            max_payload_entries: 1_024,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
            max_in_snapshot_log_to_keep: LOG_ENTRIES_KEPT,
            purge_batch_size: 1_024,
            replication_lag_threshold: LOG_ENTRIES_KEPT + SNAPSHOT_ENTRIES,
            // Followers may write entries before they are durable on the leader.
            broadcast_submitted_on_append: Some(true),
            backoff: Some("50ms 100ms ..500ms".to_owned()),
            ..openraft::Config::default()
        }
        .validate()
    }
}

/// Entries between flushes of the state: what a restart replays at most.
const SNAPSHOT_ENTRIES: u64 = 50_000;
/// Flushed entries that are kept in the log, so that a member that was away needs no snapshot.
const LOG_ENTRIES_KEPT: u64 = 20_000;
