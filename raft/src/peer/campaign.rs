//! Starts an election early when the leader's connections break, instead of waiting for a random
//! election timeout after the lease.
//!
//! This is as safe as any election: a pre-vote is requested only after this member's lease has
//! expired, and granted only by members whose lease has expired too.

use std::time::Duration;

use kontiki_base::CancellationToken;
use tokio::{sync::mpsc, time::timeout};

use super::ServiceContext;
use crate::types::MemberId;

/// Reports of broken connections that may wait.
const REPORTS_MAX: usize = 64;
/// Attempts after a broken connection; then the ordinary election timer is enough.
const ATTEMPTS_MAX: u32 = 16;
/// Pause between attempts. The lease expires between two of them.
const ATTEMPT_EVERY: Duration = Duration::from_millis(30);
/// Random addition to the pause, so that two followers do not collide.
const JITTER_MAX_MILLIS: u64 = 20;

/// Reports the loss of a member's connection.
#[derive(Clone)]
pub(crate) struct LostConnections(mpsc::Sender<MemberId>);

impl LostConnections {
    pub(crate) fn report(&self, member: MemberId) {
        // A full queue means that an election is being started already.
        let _ = self.0.try_send(member);
    }
}

pub(super) fn channel() -> (LostConnections, mpsc::Receiver<MemberId>) {
    let (sender, receiver) = mpsc::channel(REPORTS_MAX);
    (LostConnections(sender), receiver)
}

/// Starts elections when the leader's connections break, until there is another leader.
pub(super) async fn run(
    member: ServiceContext,
    mut reports: mpsc::Receiver<MemberId>,
    shutdown: CancellationToken,
) {
    let mut leadership = member.leadership.clone();
    loop {
        let lost = tokio::select! { biased;
            () = shutdown.cancelled() => return,
            report = reports.recv() => match report {
                Some(lost) => lost,
                None => return,
            },
        };
        for _ in 0..ATTEMPTS_MAX {
            if leadership.borrow_and_update().leader != Some(lost) {
                break;
            }
            let jitter = Duration::from_millis(rand::random_range(0..JITTER_MAX_MILLIS));
            let moved = leadership.wait_for(|now| now.leader != Some(lost));
            tokio::select! { biased;
                () = shutdown.cancelled() => return,
                moved = timeout(ATTEMPT_EVERY + jitter, moved) => {
                    if moved.is_ok() {
                        break;
                    }
                }
            }
            if member.stall_detector.gives_leader_grace() && is_gone(&member, lost).await {
                member.stall_detector.lost_leader();
            }
            if member.stall_detector.is_stalled() || member.log.is_election_under_way() {
                continue;
            }
            // Has no effect while the lease is valid.
            if member.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
        // All connections of a member break together.
        while reports.try_recv().is_ok() {}
    }
}

/// A pause may also break a connection, by outlasting the timeout of a ping. But then the leader's
/// kernel still accepts a new one.
async fn is_gone(member: &ServiceContext, leader: MemberId) -> bool {
    matches!(timeout(ATTEMPT_EVERY, member.peers.hello(leader)).await, Ok(Err(_)))
}
