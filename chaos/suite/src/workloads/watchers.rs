//! Clients that list, watch, resume where they stopped, and list again only after a compaction.

use std::time::Duration;

use rand::RngExt;

use super::{Workload, etcd, kubernetes, registers};
use crate::{
    history::{Api, Delivery, Outcome, Request, Revision, Watch},
    testbed::Testbed,
};

/// Below the servers' limit of HTTP/2 streams.
const WATCHERS_PER_CONNECTION: usize = 50;

/// How a watcher chooses its server.
#[derive(PartialEq)]
pub(super) enum Mode {
    Pinned(String),
    /// Any server, until that fails.
    FailOver,
    /// Another server every few seconds.
    Moving,
}

/// Why a server ended a watch.
pub(super) enum End {
    Closed,
    Compacted,
}

/// One watch on one server.
pub(super) struct Session<'a> {
    pub(super) testbed: &'a Testbed,
    pub(super) server: &'a str,
    pub(super) connection: usize,
    pub(super) duration: Duration,
    pub(super) position: Revision,
    /// Its place in the history.
    index: usize,
}

impl Session<'_> {
    pub(super) fn deliver(&mut self, revision: Revision, events: Vec<(String, Option<u64>)>) {
        self.position = revision;
        let delivery = Delivery { at: self.testbed.now(), revision, events };
        self.testbed.history().watches[self.index].deliveries.push(delivery);
    }
}

pub(super) async fn run(mut workload: Workload, watcher: usize, api: Api, mode: Mode) {
    let testbed = &*workload.testbed.clone();
    let mut position = None;
    loop {
        workload.pause(400).await;
        let server =
            if let Mode::Pinned(server) = &mode { server.clone() } else { workload.any_server() };
        if position.is_none()
            && let Outcome::Listed(revision, _) =
                registers::execute(testbed, api, &server, Request::List).await
        {
            position = Some(revision);
        }
        let Some(after) = position else { continue };
        let index = {
            let watches = &mut testbed.history().watches;
            watches.push(Watch {
                watcher,
                api,
                server: server.clone(),
                began: testbed.now(),
                ended: None,
                after,
                deliveries: Vec::new(),
            });
            watches.len() - 1
        };
        let seconds = if mode == Mode::Moving { workload.random.random_range(1..=3) } else { 3600 };
        let (connection, duration) =
            (1 + watcher / WATCHERS_PER_CONNECTION, Duration::from_secs(seconds));
        let mut session =
            Session { testbed, server: &server, connection, duration, position: after, index };
        let end = match api {
            Api::Etcd => etcd::watch(&mut session).await,
            _ => kubernetes::watch(api, &mut session).await,
        };
        testbed.history().watches[index].ended = Some(testbed.now());
        position = if matches!(end, Ok(End::Compacted)) { None } else { Some(session.position) };
    }
}
