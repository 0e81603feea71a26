//! Moves a node's client between servers, by what its heartbeats say about them.
//!
//! A late answer alone does not tell a server that hangs from a cluster under load, where each move
//! adds a handshake and ten watches. Heartbeats go to all servers, so they show which it is.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use http::Request;
use kontiki_base::backoff::Backoff;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{FailOver, Standing, Standings, addressed};

/// How long a server may take to show that it can take this node.
const TRIAL_MAX: Duration = Duration::from_secs(3);
const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How long the home must be alive before a node returns. The time is random, to spread the moves.
const RETURN_AFTER: Range<Duration> = Duration::from_mins(1)..Duration::from_mins(4);
/// How long requests under way may take to finish after a return. Watches are resumed then.
const DRAIN: Duration = Duration::from_secs(20);

/// Steers the client with which it was made.
#[derive(Clone)]
pub struct Steering(pub(super) FailOver);

impl Steering {
    /// Follows `standings` until the future is dropped.
    pub async fn run(self, standings: watch::Receiver<Standings>) {
        let (applied, changes) = watch::channel(());
        tokio::join!(
            self.apply(standings, &applied),
            self.leave_silent_servers(changes.clone()),
            self.return_home(changes),
        );
    }

    async fn apply(&self, mut standings: watch::Receiver<Standings>, applied: &watch::Sender<()>) {
        while standings.changed().await.is_ok() {
            let answering_before = self.answering_count();
            self.0.servers.set_standings(standings.borrow_and_update().clone());
            // Timeouts during an outage of this node's own link say nothing about the servers.
            if answering_before == 0 && self.answering_count() > 0 {
                self.0.timeouts.reset();
            }
            applied.send_replace(());
        }
    }

    fn answering_count(&self) -> usize {
        let servers = self.0.servers.servers();
        servers.iter().filter(|server| self.has(server, Standing::Answering)).count()
    }

    fn has(&self, server: &str, standing: Standing) -> bool {
        self.0.servers.standing(server) == Some(standing)
    }

    /// A server that is as late as all others is alive. On slow machines that happens too often for
    /// a node to wait until it has ended.
    fn is_alive(&self, server: &str) -> bool {
        matches!(self.0.servers.standing(server), Some(Standing::Answering | Standing::Late))
    }

    /// Returns the addresses with connections that are to be closed. These include the address of
    /// `--join`, because heartbeats would not show that the server behind it hangs.
    fn to_leave(&self) -> Vec<String> {
        let mut servers = self.0.connections.servers();
        servers.retain(|server| !self.is_alive(server));
        servers
    }

    async fn leave_silent_servers(&self, mut changes: watch::Receiver<()>) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            if self.to_leave().is_empty() {
                backoff.reset();
                // A request that no other server takes still tries a silent one.
                tokio::select! { biased;
                    _ = changes.changed() => {}
                    () = self.0.connections.registered.notified() => {}
                }
                continue;
            }
            // All nodes of a server find it silent at the same time.
            sleep(self.0.servers.size.batch_interval().mul_f64(rand::random())).await;
            if self.connect_elsewhere().await {
                for server in self.to_leave() {
                    tracing::debug!(server, "leaving an address that answers no heartbeats");
                    self.0.connections.close(&server);
                }
            }
            backoff.wait().await;
        }
    }

    async fn connect_elsewhere(&self) -> bool {
        for server in self.0.servers.in_order() {
            if self.has(&server, Standing::Answering) && self.is_ready(&server).await {
                self.0.servers.prefer(&server);
                return true;
            }
        }
        false
    }

    /// Evens the nodes out after restarts of servers.
    async fn return_home(&self, mut changes: watch::Receiver<()>) {
        loop {
            let home = self.0.servers.home().unwrap_or_default();
            let lapse = changes.wait_for(|()| !self.is_alive(&home));
            let has_lapsed = timeout(rand::random_range(RETURN_AFTER), lapse).await.is_ok();
            if has_lapsed {
                let _ = timeout(RETURN_AFTER.start, changes.changed()).await;
                continue;
            }
            let mut others = self.0.connections.servers();
            others.retain(|server| *server != home);
            if others.is_empty() || !self.is_ready(&home).await {
                continue;
            }
            self.0.servers.prefer(&home);
            sleep(DRAIN).await;
            let is_current = self.0.servers.in_order().first() == Some(&home);
            if is_current && self.is_alive(&home) {
                tracing::debug!(server = home, "returning to this node's usual server");
                others.iter().for_each(|server| self.0.connections.close(server));
            }
        }
    }

    /// Returns whether a server is ready. The connection stays open for later requests.
    async fn is_ready(&self, server: &str) -> bool {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.uri = http::Uri::from_static("/readyz");
        let Ok(request) = addressed(&parts, server, &self.0.route, Bytes::new()) else {
            return false;
        };
        let outcome = timeout(TRIAL_MAX, self.0.pool_for(server).request(request)).await;
        matches!(outcome, Ok(Ok(response)) if response.status().is_success())
    }
}
