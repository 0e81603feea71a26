//! Restarts a server whose store is damaged, so that it joins again ([`Rejoin`]).
//!
//! The damaged files are moved aside at the next start, because RocksDB may still have them open in
//! this process.

use std::{fmt, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use kontiki_backup::server::local;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_membership::server::rejoin::Rejoin;
use kontiki_raft::{Error, MemberId, Store};
use kontiki_upgrade::{Process, signals::Signals};
use tokio::time::timeout;

/// How long a damaged member waits for the other members to have a quorum, if its store can still
/// be opened. The wait is limited because they may need its vote, which it can give again after a
/// restart.
const QUORUM_MAX: Duration = Duration::from_secs(10);

/// What is wrong with the store of a member whose successor is lost.
const SET_BACK: &str = "the disk was set back to a member that this server has already replaced";

/// Damage that a running store has found.
#[derive(Debug)]
struct DamageFound(String);

impl fmt::Display for DamageFound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the store is damaged")
    }
}

/// The removal of a running store's member.
#[derive(Debug)]
struct MemberRemoved(MemberId);

impl fmt::Display for MemberRemoved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} has stopped", self.0)
    }
}

/// If the store is damaged or its member removed, adds that fact to the error of a running server.
pub(super) fn explain(outcome: Result<()>, store: &Store) -> Result<()> {
    match store.damage() {
        Some(damage) => outcome.context(DamageFound(damage)),
        None if store.removal_reason().is_some() => outcome.context(MemberRemoved(store.id())),
        None => outcome,
    }
}

/// Prepares the restart if `error` reports a damaged store. Returns `error` if it has another
/// cause, or if this server cannot rejoin.
pub(super) async fn rejoin_after(
    error: anyhow::Error,
    rejoin: &Rejoin,
    signals: &mut Signals,
) -> Result<()> {
    let (damage, limit) = match (error.downcast_ref::<Error>(), error.downcast_ref::<DamageFound>())
    {
        (Some(Error::Damaged { reason, .. }), _) => (reason.clone(), Duration::MAX),
        (_, Some(DamageFound(damage))) => (damage.clone(), QUORUM_MAX),
        _ if is_set_back(&error, rejoin, signals).await => (SET_BACK.to_owned(), QUORUM_MAX),
        _ => return Err(error),
    };
    let advice = local::advice(&rejoin.directory);
    let advice = advice.map(|advice| format!(". {advice}")).unwrap_or_default();
    tracing::error!("{error:#}{advice}");
    let attempt = async {
        timeout(limit, restart(rejoin, &damage)).await.context("the others have no quorum")?
    };
    // The server's tasks have already stopped, so a new task group is passed.
    match signals.unless_stopped(&Tasks::new(), attempt).await {
        Ok(_) => Ok(()),
        Err(refusal) => bail!("{error:#}. It does not join again: {refusal:#}{advice}"),
    }
}

/// Whether `error` reports a removed member that this server has replaced itself.
async fn is_set_back(error: &anyhow::Error, rejoin: &Rejoin, signals: &mut Signals) -> bool {
    let member = match (error.downcast_ref::<Error>(), error.downcast_ref::<MemberRemoved>()) {
        (Some(Error::RemovedEarlier { member, .. }), _) | (_, Some(MemberRemoved(member))) => {
            *member
        }
        _ => return false,
    };
    let question = async { Ok(timeout(QUORUM_MAX, rejoin.has_lost_successor(member)).await?) };
    matches!(signals.unless_stopped(&Tasks::new(), question).await, Ok(Some(true)))
}

/// Rejoins if this member's state differs from the majority's, or if the machine was set back with
/// its memory. A member that differs keeps voting until the other members no longer need it.
pub(super) fn rejoin_if_corrupt(store: &Store, rejoin: &Arc<Rejoin>, tasks: &Tasks) {
    let store = store.clone();
    let rejoin = rejoin.clone();
    let shutdown = tasks.shutdown();
    let watch = Box::pin(async move {
        let reason = match store.wait_not_serving().await {
            Error::CorruptMember { reason } => reason,
            // A store that is not ready yet ends the server, which leads to `rejoin_after`.
            Error::Removed { .. }
                if store.is_ready() && rejoin.has_lost_successor(store.id()).await =>
            {
                SET_BACK.to_owned()
            }
            _ => return,
        };
        if let Err(refusal) = restart(&rejoin, &reason).await {
            tracing::error!("this server does not join again: {refusal:#}");
        }
    });
    tasks.spawn_infallible(TaskKind::vital("rejoin"), async move {
        shutdown.run_until_cancelled(watch).await;
    });
}

/// Restarts the server if a disk is mounted over its open store.
pub(super) fn restart_if_mounted_over(rejoin: &Arc<Rejoin>, tasks: &Tasks) {
    rejoin.record_open_store();
    let rejoin = rejoin.clone();
    let shutdown = tasks.shutdown();
    tasks.spawn(TaskKind::vital("store's folders"), async move {
        if shutdown.run_until_cancelled(rejoin.wait_for_other_folders()).await.is_none() {
            return Ok(());
        }
        tracing::error!("a disk was mounted over the open store: starting again with that disk");
        let process = Process::current().context("this process cannot restart itself")?;
        // An orderly stop would flush the open store into the files of the one on that disk.
        process.start_again();
        process.end(Ok(()))
    });
}

async fn restart(rejoin: &Rejoin, damage: &str) -> Result<()> {
    let process = Process::current().filter(|process| !process.is_on_trial());
    let process = process.context("this binary is on trial, and may be what is faulty")?;
    rejoin.give_up_store(damage).await?;
    process.start_again();
    Ok(())
}
