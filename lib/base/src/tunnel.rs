//! Tunnels: connections that agents keep open to API servers, for connections the other way.
//!
//! ```text
//! agent ---- TLS, GET /kontiki/v1/tunnel, Upgrade: kontiki-tunnel/1 ----> API server, port 6443
//!       <--- HTTP/2: CONNECT 10.42.1.7:8080, one stream a connection ----
//!  `--- TCP ---> pod
//! ```
//!
//! After the upgrade the API server is the HTTP/2 client, so it can reach pods behind a firewall or
//! without a route to them. This module has the protocol and the agent's side ([`agent`]); the
//! agent decides by [`Destinations`] what it connects to.

pub mod agent;
mod destinations;

use std::io;

use http::StatusCode;

pub use destinations::Destinations;

/// Where agents ask for the upgrade.
pub const PATH: &str = "/kontiki/v1/tunnel";
/// The protocol's name in the `Upgrade` header.
pub const PROTOCOL: &str = "kontiki-tunnel/1";
/// Concurrent connections through one tunnel.
pub const STREAMS_MAX: u32 = 512;
/// Flow-control window of a stream: what one slow reader can hold in memory.
pub const STREAM_WINDOW_BYTES: u32 = 128 << 10;
/// Flow-control window of a tunnel: enough for all its streams, so that readers that stopped do not
/// stop the others.
pub const TUNNEL_WINDOW_BYTES: u32 = STREAMS_MAX * STREAM_WINDOW_BYTES;

/// Why an agent did not connect. Sent as the status of the `CONNECT` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The address is neither a pod's nor the node's own.
    #[error("the agent connects to pods and its own node only")]
    NotAllowed,
    /// The destination refused the connection.
    #[error("connect: connection refused")]
    Refused,
    /// The destination did not answer in time.
    #[error("i/o timeout")]
    TimedOut,
    /// The agent has no way to the destination.
    #[error("connect: no route to host")]
    Unreachable,
}

impl Refusal {
    const ALL: [Refusal; 4] =
        [Refusal::NotAllowed, Refusal::Refused, Refusal::TimedOut, Refusal::Unreachable];

    /// The status that stands for it.
    pub fn status(self) -> StatusCode {
        match self {
            Refusal::NotAllowed => StatusCode::FORBIDDEN,
            Refusal::Refused => StatusCode::BAD_GATEWAY,
            Refusal::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            Refusal::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// What a status stands for. Those of later releases are [`Refusal::Unreachable`].
    pub fn of_status(status: StatusCode) -> Refusal {
        let known = Refusal::ALL.into_iter().find(|refusal| refusal.status() == status);
        known.unwrap_or(Refusal::Unreachable)
    }

    fn of_error(error: &io::Error) -> Refusal {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Refusal::Refused,
            io::ErrorKind::TimedOut => Refusal::TimedOut,
            _ => Refusal::Unreachable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_survive_the_way_to_the_server() {
        for refusal in Refusal::ALL {
            assert_eq!(Refusal::of_status(refusal.status()), refusal);
        }
        assert_eq!(Refusal::of_status(StatusCode::IM_A_TEAPOT), Refusal::Unreachable);
    }
}
