//! Adaptive timeouts for connections to servers.
//!
//! Short timeouts make failover fast. But if every server times out, then the servers, the link or
//! this machine are slow, and giving up only adds work. So the timeouts grow in that case, and
//! shrink again after a period without timeouts.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::ServerList;

/// The timeouts of one level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// The timeout for TCP connects and acknowledgements.
    pub(super) machine: Duration,
    /// The timeout for TLS handshakes and HTTP/2 pings.
    pub(super) server: Duration,
}

const fn limits(machine: u64, server: u64) -> Limits {
    Limits { machine: Duration::from_secs(machine), server: Duration::from_secs(server) }
}

/// The timeout levels, shortest first. The server timeout grows before the machine timeout, so that
/// a dead machine is still detected quickly.
pub(super) const LEVELS: [Limits; 5] =
    [limits(1, 1), limits(1, 4), limits(1, 10), limits(3, 15), limits(8, 30)];
/// The lowest level when there is no second server to fail over to. It has client-go's TLS timeout.
const ONLY_SERVER: usize = 2;
/// The time within which all servers have to fail for the limits to grow.
const TOGETHER: Duration = Duration::from_secs(45);
/// How long no timeout must occur before the level drops by one.
const CALM: Duration = Duration::from_mins(5);

/// How a connection has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The connection timed out.
    Silent,
    /// The connection failed for another reason, for example because no process listens.
    Refused,
}

/// The current timeout level, and the recent failures that determine it.
pub(super) struct AdaptiveTimeouts {
    pub(super) servers: ServerList,
    state: Mutex<State>,
}

struct State {
    level: usize,
    calm_since: Instant,
    /// When servers last failed at this level.
    failed: HashMap<String, Instant>,
}

impl AdaptiveTimeouts {
    pub(super) fn new(servers: ServerList) -> AdaptiveTimeouts {
        let state = State { level: 0, calm_since: Instant::now(), failed: HashMap::new() };
        AdaptiveTimeouts { servers, state: Mutex::new(state) }
    }

    /// The index in [`LEVELS`] for new requests.
    pub(super) fn level(&self) -> usize {
        let mut state = self.state.lock();
        while state.level > 0 && state.calm_since.elapsed() >= CALM {
            state.level -= 1;
            state.calm_since += CALM;
        }
        state.level.max(if self.servers.has_only_one() { ONLY_SERVER } else { 0 })
    }

    /// Forgets all failures.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        state.level = 0;
        state.failed.clear();
    }

    /// Notes that a connection with the limits of `level` has failed.
    pub(super) fn failed(&self, server: &str, level: usize, failure: Failure) {
        // Watches keep using connections of lower levels, whose failures say nothing about the
        // current level.
        if level < self.level() {
            return;
        }
        let mut state = self.state.lock();
        let now = Instant::now();
        state.failed.retain(|_, at| now - *at < TOGETHER);
        state.failed.insert(server.to_owned(), now);
        if failure == Failure::Refused {
            return;
        }
        state.calm_since = now;
        if self.servers.servers().iter().all(|server| state.failed.contains_key(server)) {
            state.level = (level + 1).min(LEVELS.len() - 1);
            state.failed.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Failure::*, *};

    fn timeouts(servers: &[&str]) -> AdaptiveTimeouts {
        AdaptiveTimeouts::new(ServerList::new(
            servers.iter().map(|server| (*server).to_owned()).collect(),
        ))
    }

    #[tokio::test(start_paused = true)]
    async fn limits_grow_only_when_all_servers_fail_and_one_is_silent() {
        for (failures, expected) in [
            (&[("a", 0, Silent), ("a", 0, Silent)][..], 0),
            (&[("a", 0, Refused), ("b", 0, Refused)], 0),
            (&[("a", 0, Refused), ("b", 0, Silent)], 1),
            (&[("a", 0, Silent), ("b", 0, Silent), ("a", 0, Silent), ("b", 0, Silent)], 1),
            (&[("a", 0, Silent), ("b", 0, Silent), ("a", 1, Silent), ("b", 1, Silent)], 2),
        ] {
            let timeouts = timeouts(&["a", "b"]);
            for (server, level, failure) in failures {
                timeouts.failed(server, *level, *failure);
            }
            assert_eq!(timeouts.level(), expected, "{failures:?}");
        }
        let timeouts = timeouts(&["a", "b"]);
        timeouts.failed("a", 0, Silent);
        tokio::time::advance(TOGETHER).await;
        timeouts.failed("b", 0, Silent);
        assert_eq!(timeouts.level(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn limits_shrink_in_calm_times() {
        let timeouts = timeouts(&["a"]);
        for expected in [2, 3, 4, 4] {
            assert_eq!(timeouts.level(), expected);
            timeouts.failed("a", expected, Silent);
        }
        for expected in [3, 2, 2] {
            tokio::time::advance(CALM).await;
            assert_eq!(timeouts.level(), expected);
        }
    }
}
