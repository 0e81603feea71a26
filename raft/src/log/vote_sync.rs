//! Estimates from the log's last sync of a vote how long the election goes on.
//!
//! The candidate and then the voters sync the vote, and both again once it is won. With slow disks
//! that takes longer than the election timeout, so each election would be ended by the next one.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The three other syncs of an election, and two for a rival candidate or a slower disk.
const FURTHER_SYNCS: u32 = 5;
/// A disk that has hung once must not keep its member from campaigning for long.
const REMAINDER_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    NoVote,
    Syncing,
    Synced {
        election_ends: Instant,
    },
}

#[derive(Default)]
pub(super) struct VoteSync(Mutex<State>);

impl VoteSync {
    pub(super) fn measure<T>(&self, sync: impl FnOnce() -> T) -> T {
        *self.0.lock() = State::Syncing;
        let started = Instant::now();
        let outcome = sync();
        let remainder = (started.elapsed() * FURTHER_SYNCS).min(REMAINDER_MAX);
        *self.0.lock() = State::Synced { election_ends: Instant::now() + remainder };
        outcome
    }

    pub(super) fn is_election_under_way(&self) -> bool {
        match *self.0.lock() {
            State::NoVote => false,
            State::Syncing => true,
            State::Synced { election_ends } => Instant::now() < election_ends,
        }
    }
}
