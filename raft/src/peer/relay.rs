//! Relays calls between members that cannot reach each other. Frames are not decoded.

use futures::{StreamExt, TryStreamExt};
use kontiki_base::CancellationToken;
use tonic::Status;

use super::{
    Peers,
    handshake::CallHeader,
    proto::Frame,
    transport::{ConnectionClass, Frames, Method, Outgoing, StreamMethod, UploadMethod},
};

/// A call to relay.
pub(super) struct Relay {
    peers: Peers,
    header: CallHeader,
    shutdown: CancellationToken,
}

impl Relay {
    pub(super) fn new(peers: &Peers, header: CallHeader, shutdown: CancellationToken) -> Relay {
        Relay { peers: peers.clone(), header, shutdown }
    }

    /// Relays a unary call.
    pub(super) async fn unary(self, method: Method, request: Frame) -> Result<Frame, Status> {
        let class = match method {
            Method::Vote | Method::PreVote | Method::TransferLeader => ConnectionClass::Append,
            Method::HeldFiles => ConnectionClass::Snapshot,
            Method::Hello | Method::Administer | Method::Lease | Method::Examine | Method::Ask => {
                ConnectionClass::Forward
            }
        };
        let call = self.peers.relay_call(self.header, class)?;
        self.peers.transport().unary(call, method, request).await
    }

    /// Relays a stream. It is open before the recipient is reached.
    pub(super) fn stream(self, method: StreamMethod, frames: Frames) -> Frames {
        let Relay { peers, header, shutdown } = self;
        let class = match method {
            StreamMethod::Append => ConnectionClass::Append,
            StreamMethod::Propose | StreamMethod::ReadIndex => ConnectionClass::Forward,
        };
        let opened = async move {
            let call = peers.relay_call(header, class)?;
            peers.transport().stream(call, method, onward(frames)).await
        };
        let responses = futures::stream::once(opened).try_flatten();
        responses.take_until(shutdown.cancelled_owned()).boxed()
    }

    pub(super) async fn upload(self, method: UploadMethod, parts: Frames) -> Result<Frame, Status> {
        let call = self.peers.relay_call(self.header, ConnectionClass::Snapshot)?;
        self.peers.transport().upload(call, method, onward(parts)).await
    }
}

/// An error of the incoming stream ends the outgoing one.
fn onward(frames: Frames) -> Outgoing {
    Outgoing::new(tokio_stream::StreamExt::map_while(frames, Result::ok))
}
