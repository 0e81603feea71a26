//! Tracks the servers to which a client has connections, so that it can close them.
//!
//! Hyper's pool cannot do that: it forgets a connection that only watches keep open.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// How long the failure of an attempt also counts for the requests that have waited for it.
const FAILURE_SHARED_FOR: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Connections {
    tokens: Mutex<HashMap<String, Weak<CancellationToken>>>,
    /// When an attempt to connect was last given up.
    given_up: Mutex<HashMap<String, Instant>>,
    pub(super) registered: Notify,
}

impl Connections {
    /// Returns the token that closes a new connection. The connection counts while it holds it.
    pub(super) fn register(&self, server: &str) -> Arc<CancellationToken> {
        let mut tokens = self.tokens.lock();
        tokens.retain(|_, token| token.strong_count() > 0);
        let token = tokens.get(server).and_then(Weak::upgrade).unwrap_or_default();
        tokens.insert(server.to_owned(), Arc::downgrade(&token));
        self.registered.notify_one();
        token
    }

    /// Returns the servers with connections that are open or being opened.
    pub(super) fn servers(&self) -> Vec<String> {
        let tokens = self.tokens.lock();
        let used = tokens.iter().filter(|(_, token)| token.strong_count() > 0);
        used.map(|(server, _)| server.clone()).collect()
    }

    pub(super) fn record_giving_up(&self, server: &str) {
        let mut given_up = self.given_up.lock();
        given_up.retain(|_, at| at.elapsed() < FAILURE_SHARED_FOR);
        given_up.insert(server.to_owned(), Instant::now());
    }

    /// Hyper reports a failed attempt to only one of the requests that wait for it, and lets the next
    /// one try again. Without this check, the last of ten watches would wait for ten timeouts.
    pub(super) fn has_just_given_up(&self, server: &str) -> bool {
        self.given_up.lock().get(server).is_some_and(|at| at.elapsed() < FAILURE_SHARED_FOR)
    }

    pub(super) fn close(&self, server: &str) {
        if let Some(token) = self.tokens.lock().remove(server).and_then(|token| token.upgrade()) {
            token.cancel();
        }
    }
}
