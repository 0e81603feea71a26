//! Communication between members: gRPC over mutual TLS.
//!
//! Every call carries cluster, generation and member ids ([`handshake`]); certificates only prove
//! that a peer is signed by the store's authority ([`tls`]), and addresses may change. Each class
//! of traffic has its own connection, so that a snapshot or a burst of forwarded writes never
//! delays a heartbeat. A member that cannot be reached directly is called through another one
//! ([`route`], [`relay`]).

mod acknowledged;
mod addresses;
mod appends;
mod attempt;
mod backpressure;
mod campaign;
mod client;
mod dial;
mod examine;
pub(crate) mod expiry;
mod forward;
mod greeting;
mod grpc;
mod handshake;
mod relay;
mod route;
mod server;
mod service;
mod snapshot;
mod tls;
mod traffic;
mod transport;
mod vote_request;

/// Generated from `proto/peer.proto`.
#[expect(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod proto {
    tonic::include_proto!("kontiki.peer.v1");
}

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tonic::Status;

#[cfg(test)]
pub(crate) use self::proto::Frame;
#[cfg(not(test))]
use self::proto::Frame;
pub(crate) use self::{
    attempt::Attempt,
    dial::{HelloError, Peers},
    examine::{ExamineRequest, ExamineResponse, LeaderStatus, MemberHealth},
    greeting::{HelloResponse, MemberProgress},
    grpc::grpc,
    server::listen,
    service::{PeerHandler, Service, ServiceContext},
    transport::Transport,
};
#[cfg(test)]
pub(crate) use self::{
    service::Caller,
    transport::{Call, Frames, Method, Outgoing, StreamMethod, UploadMethod},
};
use crate::{
    codec,
    types::{LeaseId, Member, MemberId},
};

/// Size limit of a message; a batch of entries is much smaller.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Read buffer of a connection: the TLS library would read 4 KiB at a time.
const READ_BYTES: usize = 64 << 10;

/// A request to change the membership, or to transfer leadership.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MembershipRequest {
    /// Adds a learner, or updates the addresses of a member.
    Add(Member),
    Remove(MemberId),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Replaces a voter by a learner, in one step.
    Replace {
        /// The voter to remove.
        lost: MemberId,
        /// The learner to promote.
        with: MemberId,
    },
    /// Transfers leadership to another voter.
    TransferLeadership {
        /// The leader when the request was made. If another member leads by now and `to` is `None`,
        /// nothing is left to do.
        from: MemberId,
        /// The successor; `None` chooses the voter with the most complete log.
        to: Option<MemberId>,
    },
}

/// A query to the leader about a lease.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum LeaseQuery {
    KeepAlive(LeaseId),
    /// Asks for the remaining time.
    TimeToLive {
        lease: LeaseId,
        /// Whether to return its keys.
        keys: bool,
    },
}

fn encode<T: Serialize>(value: &T) -> Frame {
    Frame { payload: Bytes::from(codec::encode(value)) }
}

fn decode<T: serde::de::DeserializeOwned>(frame: &Frame) -> Result<T, Status> {
    codec::decode("a peer's message", &frame.payload)
        .map_err(|error| Status::invalid_argument(error.to_string()))
}
