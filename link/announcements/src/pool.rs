//! `/kontiki/v1/announcements`: receives the reports of nodes that announce load balancer
//! addresses.

use std::time::Instant;

use bytes::Bytes;
use http::Request;
use kontiki_api::{Status, user::UserInfo};
use kontiki_netproxy::announce::{AnnouncementReport, leader::Nodes};
use kontiki_raft::{Store, mutations::Mutation};
use kontiki_routes::{Handler, HandlerResult, Route, calling_node, decode, json};
use parking_lot::Mutex;

/// The maximum number of addresses in a report.
const ADDRESSES_MAX: usize = 10_000;

/// Receives the nodes' announcement reports, and assigns addresses while this server leads.
pub struct Announcements {
    store: Store,
    nodes: Mutex<Nodes>,
}

impl Announcements {
    pub fn new(store: &Store) -> Announcements {
        Announcements { store: store.clone(), nodes: Mutex::default() }
    }
}

impl Handler for Announcements {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let name = calling_node(user)?;
        let mut report: AnnouncementReport = decode(request)?;
        if report.offered.len().max(report.held.len()).max(report.leaving.len()) > ADDRESSES_MAX {
            return Err(Status::bad_request(format!("more than {ADDRESSES_MAX} addresses")));
        }
        if Mutation::KeepStaleAddress.is_on() {
            report.rules_age_ms = None;
        }
        let term = self.store.leadership().borrow().fence.map(|fence| fence.term);
        json(&self.nodes.lock().handle_report(name, report, term, Instant::now()))
    }
}
