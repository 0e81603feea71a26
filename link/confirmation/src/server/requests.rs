//! A server's pending confirmation requests, and the nodes that have not answered them yet.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use kontiki_client::ClusterSize;
use tokio::{sync::mpsc, time::Instant};

use super::{reports::Reports, withdrawals::Withdrawals};
use crate::wire::{Ask, Encoded, LIFETIME, PER_NODE_MAX, QUESTIONS_MAX, Report, lifetime};

/// The weight at which a message is full. Each check weighs 2 plus its number of endpoints. An
/// endpoint takes less than 64 bytes, so a message stays within the channel's size limit even if
/// its last check takes it over this weight.
const MESSAGE_WEIGHT: usize = 800;

#[derive(Default)]
pub(super) struct PendingRequests {
    /// The pending requests by server-assigned id, so the oldest is first.
    open: BTreeMap<u64, PendingRequest>,
    next_id: u64,
    reports: Reports,
    withdrawals: Withdrawals,
    /// How often each node has asked in the current period.
    asked: HashMap<String, usize>,
    period_ends: Option<Instant>,
}

struct PendingRequest {
    ask: Ask,
    encoded: Encoded,
    reply: mpsc::Sender<u64>,
    expires: Instant,
    /// The nodes that had no report, and get a check.
    nodes: Arc<[String]>,
    /// The id of the first request that used this list of `nodes`.
    list: u64,
    /// Whether each node has answered, in the order of `nodes`.
    has_answered: Vec<bool>,
    missing: usize,
}

/// A node's cached index in the node lists of requests. The list rarely changes, and is searched
/// again only after a change.
pub(super) struct NodeIndex<'a> {
    pub(super) node: &'a str,
    found: Option<(u64, Option<usize>)>,
}

impl NodeIndex<'_> {
    pub(super) fn new(node: &str) -> NodeIndex<'_> {
        NodeIndex { node, found: None }
    }

    /// Returns the node's index if the request still waits for this node.
    fn awaited_by(&mut self, request: &PendingRequest) -> Option<usize> {
        let nodes = &request.nodes;
        self.found.take_if(|(searched, _)| *searched != request.list);
        let search =
            || (request.list, nodes.binary_search_by(|name| name.as_str().cmp(self.node)).ok());
        self.found.get_or_insert_with(search).1.filter(|place| !request.has_answered[*place])
    }
}

impl PendingRequests {
    /// Counts a request from a node, and returns whether the request is within the limits.
    pub(super) fn count(&mut self, node: &str, now: Instant) -> bool {
        self.expire(now);
        if self.period_ends.is_none_or(|end| end <= now) {
            self.asked.clear();
            self.period_ends = Some(now + LIFETIME);
        }
        let asked = self.asked.entry(node.to_owned()).or_default();
        *asked += 1;
        *asked <= PER_NODE_MAX && self.open.len() < QUESTIONS_MAX
    }

    /// Adds a pending request. The id of `ask` is sent to `reply` once all `live` nodes have
    /// confirmed. Returns those of them that need a check.
    pub(super) fn add(
        &mut self,
        ask: Ask,
        live: Arc<[String]>,
        reply: mpsc::Sender<u64>,
        now: Instant,
    ) -> Arc<[String]> {
        let expires = now + lifetime(ClusterSize::batch_interval_for(live.len()));
        let nodes = self.reports.unreported_among(live);
        let has_answered = vec![false; nodes.len()];
        let missing = nodes.len();
        let encoded = serde_json::value::to_raw_value(&ask.removal).expect("it is JSON").into();
        let same = self.open.values().next_back().filter(|last| Arc::ptr_eq(&last.nodes, &nodes));
        let list = same.map_or(self.next_id, |last| last.list);
        let asked = nodes.clone();
        let request =
            PendingRequest { ask, encoded, reply, expires, nodes, list, has_answered, missing };
        self.open.insert(self.next_id, request);
        self.next_id += 1;
        self.finish_confirmed();
        asked
    }

    pub(super) fn record_report(&mut self, node: &str, channel: u64, report: Report) {
        let revision = self.reports.revision();
        let may_free_endpoints = self.reports.get(node).is_none_or(|last| !last.in_use.is_empty());
        self.reports.record(node, channel, report);
        self.withdrawals.remove(node);
        if may_free_endpoints || self.reports.revision() > revision {
            self.finish_confirmed();
        }
    }

    /// Forgets the report of a channel. Open requests wait for the node's next report.
    pub(super) fn withdraw_report(&mut self, node: &str, channel: u64) {
        if self.reports.withdraw(node, channel) {
            self.withdrawals.insert(node, self.next_id);
            self.withdrawals.prune(self.open.keys().next().copied().unwrap_or(self.next_id));
        }
    }

    fn finish_confirmed(&mut self) {
        self.open.retain(|id, request| {
            let is_confirmed = request.missing == 0
                && !self.withdrawals.hold(*id)
                && self.reports.confirm(&request.ask.removal);
            if is_confirmed {
                let _ = request.reply.try_send(request.ask.id);
            }
            !is_confirmed
        });
    }

    pub(super) fn lowest_revisions(&self) -> Vec<u64> {
        self.reports.lowest_revisions()
    }

    pub(super) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Returns the next message of checks for a node, starting at the id `from`. Advances `from`
    /// past these checks.
    pub(super) fn checks(
        &mut self,
        node: &mut NodeIndex<'_>,
        from: &mut u64,
        now: Instant,
    ) -> Vec<(u64, Encoded)> {
        self.expire(now);
        let mut checks = Vec::new();
        let mut weight = 0;
        let first = std::mem::replace(from, self.next_id);

        for (id, request) in self.open.range(first..) {
            if weight >= MESSAGE_WEIGHT {
                *from = *id;
                break;
            }
            if node.awaited_by(request).is_some() {
                weight += 2 + request.ask.removal.endpoints.len();
                checks.push((*id, request.encoded.clone()));
            }
        }
        checks
    }

    /// Records the answers of a node.
    pub(super) fn confirm(&mut self, node: &mut NodeIndex<'_>, ids: &[u64]) {
        let mut has_last_answer = false;
        for id in ids {
            let Some(request) = self.open.get_mut(id) else { continue };
            let Some(place) = node.awaited_by(request) else { continue };
            request.has_answered[place] = true;
            request.missing -= 1;
            has_last_answer |= request.missing == 0;
        }
        if has_last_answer {
            self.finish_confirmed();
        }
    }

    fn expire(&mut self, now: Instant) {
        while self.open.first_key_value().is_some_and(|(_, oldest)| oldest.expires <= now) {
            self.open.pop_first();
        }
    }
}
