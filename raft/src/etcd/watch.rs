//! The Watch service.
//!
//! ```text
//! requests ─▶ Session ─▶ responses (events are encoded once and spliced in)
//!               ▲  ▲
//!    inbox ─────┘  └─── replay from disk, one step for all unsynced watches
//! ```
//!
//! The response stream itself drives the session when the connection has capacity. What a client
//! does not read stays in the bounded inbox, and then on disk. An idle watch has no task, timer or
//! buffer.

mod frame;
mod progress;
mod replay;
mod request;
mod session;

use std::{pin::Pin, time::Duration};

use futures::Stream;
use tonic::{Request, Response, Status, Streaming};

pub(in crate::etcd) use self::frame::Frame;
pub(in crate::etcd) use self::session::Session;
use super::{
    api::Api,
    proto::etcdserverpb::{WatchRequest, watch_server::Watch},
};

pub(super) struct WatchService {
    api: Api,
    progress_every: Duration,
}

impl WatchService {
    pub(super) fn new(api: Api, progress_every: Duration) -> WatchService {
        WatchService { api, progress_every }
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let wants_leader = self.api.check_leader(&request)?;
        let session =
            Session::new(self.api.clone(), request.into_inner(), wants_leader, self.progress_every);
        let frames = futures::stream::unfold(session, async |mut session| {
            session.next().await.map(|frame| (frame, session))
        });
        Ok(Response::new(Box::pin(frames)))
    }
}
