//! `/kontiki/v1/announcements`: heartbeats of the nodes that announce addresses of load balancers.

use std::time::Instant;

use bytes::Bytes;
use http::{Method, Request, Response};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{Body, Extension};
use kontiki_netproxy::announce::{Answer, Heartbeat, PATH, leader::Nodes};
use kontiki_raft::Store;
use parking_lot::Mutex;

use super::operations::{decode, encode, forbidden, respond};

/// Most addresses in a heartbeat.
const ADDRESSES_MAX: usize = 10_000;

/// Takes heartbeats, and answers them while this server leads.
pub(super) struct Announcements {
    store: Store,
    nodes: Mutex<Nodes>,
}

impl Announcements {
    pub(super) fn new(store: &Store) -> Announcements {
        Announcements { store: store.clone(), nodes: Mutex::default() }
    }

    fn answer(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Answer, Status> {
        if request.method() != Method::POST || request.uri().path() != PATH {
            return Err(Status::no_such_resource());
        }
        let name =
            user.node_name().ok_or_else(|| forbidden(user, "only nodes announce addresses"))?;
        let heartbeat: Heartbeat = decode(request)?;
        if heartbeat.offered.len().max(heartbeat.held.len()) > ADDRESSES_MAX {
            return Err(Status::bad_request(format!("more than {ADDRESSES_MAX} addresses")));
        }
        let term = self.store.leadership().borrow().fence.map(|fence| fence.term);
        Ok(self.nodes.lock().heartbeat(name, heartbeat, term, Instant::now()))
    }
}

impl Extension for Announcements {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        respond(self.answer(user, &request).and_then(|answer| encode(&answer)))
    }
}
