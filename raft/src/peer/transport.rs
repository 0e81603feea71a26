//! The transport of frames to other members. Simulations replace it.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::{Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use kontiki_base::CancellationToken;
use tonic::Status;

use super::{handshake::CallHeader, proto::Frame};

/// Classes of traffic, each with its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ConnectionClass {
    /// Log entries and votes.
    Append,
    Heartbeat,
    Snapshot,
    /// Requests that are forwarded to the leader.
    Forward,
}

/// Unary methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Hello,
    Vote,
    PreVote,
    TransferLeader,
    Administer,
    HeldFiles,
    Lease,
    Examine,
    Ask,
}

/// Methods with a stream in both directions. Responses come in the order of the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamMethod {
    /// Log entries.
    Append,
    /// Forwarded proposals.
    Propose,
    /// Forwarded read index requests.
    ReadIndex,
}

/// Methods with a stream of requests and one response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadMethod {
    InstallSnapshot,
}

/// A call to another member.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// The address of the next hop.
    pub(crate) address: String,
    /// The connection that it uses.
    pub(crate) class: ConnectionClass,
    /// Caller, recipient and route.
    pub(crate) header: CallHeader,
    /// Cancelled when the route changes: streams on it end.
    pub(super) cancelled: Option<CancellationToken>,
}

impl Call {
    /// The responses of a stream, until the route changes.
    pub(super) fn until_cancelled(&self, responses: Frames) -> Frames {
        match self.cancelled.clone() {
            Some(ended) => responses.take_until(ended.cancelled_owned()).boxed(),
            None => responses,
        }
    }
}

/// Frames from a peer; an error ends them.
pub(crate) type Frames = BoxStream<'static, Result<Frame, Status>>;

/// Frames to a peer.
pub(crate) struct Outgoing(BoxStream<'static, Frame>);

impl Outgoing {
    /// Boxes a stream of frames.
    pub(super) fn new(frames: impl Stream<Item = Frame> + Send + 'static) -> Outgoing {
        Outgoing(Box::pin(frames))
    }
}

impl Stream for Outgoing {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// Carries calls to other members.
pub(crate) trait Transport: Send + Sync {
    /// Calls a unary method. Timeouts are up to the caller.
    fn unary(
        &self,
        call: Call,
        method: Method,
        request: Frame,
    ) -> BoxFuture<'_, Result<Frame, Status>>;

    /// Opens a bidirectional stream.
    fn stream(
        &self,
        call: Call,
        what: StreamMethod,
        requests: Outgoing,
    ) -> BoxFuture<'_, Result<Frames, Status>>;

    /// Sends a stream of requests.
    fn upload(
        &self,
        call: Call,
        what: UploadMethod,
        parts: Outgoing,
    ) -> BoxFuture<'_, Result<Frame, Status>>;
}
