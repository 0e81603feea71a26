//! `/debug/controllers`: what the controllers did last, and why they do nothing.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{Body, Extension};
use kontiki_controllers::{AttemptReport, History, HistoryFilter};
use kontiki_raft::Store;
use serde::Serialize;

use super::operations::{MASTERS, allow, encode, respond};

pub(super) const PATH: &str = "/debug/controllers";

/// Serves the history of this server's controllers.
pub(super) struct ControllerHistory {
    pub(super) store: Store,
    pub(super) history: Arc<History>,
}

#[derive(Serialize)]
struct Reply {
    /// Address of the API server whose controllers act; only that one has attempts.
    leader: Option<String>,
    attempts: Vec<AttemptReport>,
}

impl Extension for ControllerHistory {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        respond(self.reply(user, &request))
    }
}

impl ControllerHistory {
    fn reply(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Vec<u8>, Status> {
        if request.method() != Method::GET || request.uri().path() != PATH {
            return Err(Status::no_such_resource());
        }
        allow(user, &[MASTERS])?;
        let leader = self.store.leadership().borrow().leader;
        let members = self.store.members();
        let leader = members.into_iter().find(|member| Some(member.id) == leader);
        let filter = HistoryFilter::from_query(request.uri().query().unwrap_or_default());
        encode(&Reply {
            leader: leader.map(|leader| leader.api_address),
            attempts: self.history.report(&filter),
        })
    }
}
