//! Which member this is, and of which cluster: kept in the log's database, below the store and its
//! peers.

use std::{
    io,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    failpoints::{Step, pass},
    log::{LogStore, MetaKey},
    types::MemberId,
};

/// The version of the peer protocol. Members whose versions are more than one apart refuse each
/// other.
pub const PROTOCOL_VERSION: u32 = 1;

/// The newest cluster version that this release supports. Each member announces its own, and the
/// cluster version is the lowest of them. What a version allows is up to the store's users.
pub const DATA_LEVEL: u32 = 6;

/// The versions that members exchange to check their compatibility.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions {
    /// The version of the peer protocol.
    pub(crate) protocol: u32,
    /// The newest cluster version that the member supports.
    pub(crate) cluster: u32,
}

/// A cluster and its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterIdentity {
    pub(crate) id: u64,
    /// Rises with every restore and recovery, so that members from before are refused.
    pub(crate) generation: u64,
}

/// The lowest generation with a random part. The last nine digits of a restored cluster's
/// generation are random, and the leading digits count the cluster and its ancestors. Lower
/// generations are plain counters: 1, and the generations of releases up to 0.3.0.
pub const FIRST_RANDOM_GENERATION: u64 = 1_000_000_000;

impl ClusterIdentity {
    /// The identity after a restore. Two restores of one backup get different generations.
    pub(crate) fn successor(self) -> ClusterIdentity {
        let depth = match self.generation / FIRST_RANDOM_GENERATION {
            0 => self.generation,
            depth => depth,
        };
        let random = rand::random_range(0..FIRST_RANDOM_GENERATION);
        ClusterIdentity { generation: (depth + 1) * FIRST_RANDOM_GENERATION + random, ..self }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct StoredIdentity {
    member: MemberId,
    cluster: Option<ClusterIdentity>,
}

const IDENTITY: MetaKey<StoredIdentity> = MetaKey::new("own/identity");
/// How often the member has started.
const BOOT: MetaKey<u64> = MetaKey::new("own/boot");
/// Why the member was removed.
const REMOVAL: MetaKey<String> = MetaKey::new("own/expelled");

/// The identity of this member. A member that waits to be added learns its cluster from the first
/// leader that calls it.
pub(crate) struct MemberIdentity {
    pub(crate) member: MemberId,
    /// What this member understands.
    pub(crate) versions: Versions,
    cluster: OnceLock<ClusterIdentity>,
    removing: AtomicBool,
    removal: watch::Sender<Option<String>>,
    log: LogStore,
}

impl MemberIdentity {
    /// Loads the identity, or creates one in an empty log. With `bootstrap`, a member without a
    /// cluster founds one.
    pub(crate) fn load(
        log: &LogStore,
        bootstrap: bool,
        versions: Versions,
    ) -> io::Result<MemberIdentity> {
        let mut stored = log
            .read_meta(IDENTITY)?
            .unwrap_or_else(|| StoredIdentity { member: random_member(), cluster: None });
        if stored.cluster.is_none() && bootstrap {
            let id = rand::random::<u64>().max(1);
            stored.cluster = Some(ClusterIdentity { id, generation: 1 });
        }
        log.write_meta_durably(IDENTITY, &stored)?;
        let cluster = stored.cluster.map_or_else(OnceLock::new, OnceLock::from);
        Ok(MemberIdentity {
            member: stored.member,
            versions,
            cluster,
            removing: AtomicBool::new(false),
            removal: watch::Sender::default(),
            log: log.clone(),
        })
    }

    /// Records for good that this member was removed: it neither calls others nor campaigns again.
    pub(crate) fn mark_removed(&self, reason: &str) {
        // Several peers may report it at once; the first reason is kept.
        if self.removing.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::error!(member = %self.member, "this member stops: {reason}");
        if let Err(error) = self.log.write_meta_durably(REMOVAL, &reason.to_owned()) {
            tracing::error!("failed to persist the removal of this member: {error}");
        }
        self.removal.send_replace(Some(reason.to_owned()));
    }

    /// Why this member was removed, if it was.
    pub(crate) fn removal_reason(&self) -> Option<String> {
        self.removal.borrow().clone()
    }

    /// Follows [`MemberIdentity::removal_reason`].
    pub(crate) fn watch_removal(&self) -> watch::Receiver<Option<String>> {
        self.removal.subscribe()
    }

    /// The cluster that this member belongs to, once it has been added to one.
    pub(crate) fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster.get().copied()
    }

    /// Joins a cluster, durably; `false` if this member belongs to another one.
    pub(crate) fn join(&self, cluster: ClusterIdentity) -> io::Result<bool> {
        if let Some(known) = self.cluster() {
            return Ok(known == cluster);
        }
        pass(Step::ClusterAdopt)?;
        let stored = StoredIdentity { member: self.member, cluster: Some(cluster) };
        self.log.write_meta_durably(IDENTITY, &stored)?;
        Ok(*self.cluster.get_or_init(|| cluster) == cluster)
    }
}

/// Counts a start of the member, durably.
pub(crate) fn count_boot(log: &LogStore) -> io::Result<u64> {
    let boot = log.read_meta(BOOT)?.unwrap_or(0) + 1;
    log.write_meta_durably(BOOT, &boot)?;
    Ok(boot)
}

/// Writes the identity of a new member of `cluster` to an empty log, and returns its id.
pub(crate) fn new_identity(log: &LogStore, cluster: ClusterIdentity) -> io::Result<MemberId> {
    let member = random_member();
    log.write_meta_durably(IDENTITY, &StoredIdentity { member, cluster: Some(cluster) })?;
    Ok(member)
}

/// The member that a log belongs to, if it was ever part of a cluster.
pub(crate) fn stored_identity(log: &LogStore) -> io::Result<Option<(MemberId, ClusterIdentity)>> {
    let stored = log.read_meta(IDENTITY)?;
    Ok(stored.and_then(|stored| Some((stored.member, stored.cluster?))))
}

/// The member that a log belongs to and why it was removed, if it was.
pub(crate) fn stored_removal(log: &LogStore) -> io::Result<Option<(MemberId, String)>> {
    let member = log.read_meta(IDENTITY)?.map(|stored| stored.member);
    Ok(member.zip(log.read_meta(REMOVAL)?))
}

/// Never 0, which stands for no member. Random, so that no id is used twice.
fn random_member() -> MemberId {
    MemberId(rand::random::<u64>().max(1))
}
