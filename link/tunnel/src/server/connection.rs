//! One tunnel: opens connections through an agent.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::{
    client::conn::http2::{self, Connection, SendRequest},
    upgrade::Upgraded,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, timeout},
};

use crate::{
    Channel, ConnectError, STREAM_WINDOW_BYTES, TUNNEL_WINDOW_BYTES,
    channel::{AUTHORITY_SUFFIX, Watchdog},
};

/// How long an agent may take to answer. Its own connect timeout is shorter, so an agent that takes
/// longer is lost or hangs.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Interval of pings, which notice an agent that is lost without closing the connection.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout of an HTTP/2 ping, as in client-go. A shorter timeout would break the log and exec
/// streams of an overloaded node.
const PING_MAX: Duration = Duration::from_secs(15);
/// How long an unresponsive agent is tried only as a last resort. After this time, pings have shown
/// whether it is lost.
const SILENT_MAX: Duration = PING_INTERVAL.saturating_add(PING_MAX);

/// Why there is no connection through an agent.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The agent did not connect.
    #[error(transparent)]
    Refused(#[from] ConnectError),
    /// The agent did not answer.
    #[error("i/o timeout")]
    Silent,
    /// The tunnel was lost.
    #[error("the connection to the node's agent was lost")]
    Lost,
}

/// The server's end of a tunnel.
pub struct Tunnel {
    sender: SendRequest<Empty<Bytes>>,
    /// When the latest request timed out; `None` if the agent answered it.
    silent_since: Mutex<Option<Instant>>,
}

/// The future that drives a tunnel until it is lost.
pub(super) type Driver<S> = Connection<TokioIo<S>, Empty<Bytes>, TokioExecutor>;

impl Tunnel {
    /// Starts HTTP/2 on an upgraded connection.
    pub(super) async fn start<S>(agent: S) -> hyper::Result<(Tunnel, Driver<S>)>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(TUNNEL_WINDOW_BYTES)
            .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_MAX)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(agent))
            .await?;
        Ok((Tunnel { sender, silent_since: Mutex::default() }, driver))
    }

    /// Whether the agent is likely to answer.
    pub fn answers(&self) -> bool {
        let is_silent = self.silent_since.lock().is_some_and(|since| since.elapsed() < SILENT_MAX);
        !is_silent && !self.sender.is_closed()
    }

    /// A connection from the agent's node to an address.
    pub async fn connect(&self, address: SocketAddr) -> Result<TokioIo<Upgraded>, Failure> {
        let answer = timeout(ANSWER_MAX, self.request(address.to_string())).await;
        *self.silent_since.lock() = answer.is_err().then(Instant::now);
        answer.unwrap_or(Err(Failure::Silent))
    }

    /// Opens a channel. There is no timeout, so that an agent that was paused still gets its
    /// channels.
    pub(super) async fn open_channel(&self, node: &str, name: &str) -> Result<Channel, Failure> {
        let stream = self.request(format!("{name}{AUTHORITY_SUFFIX}")).await?;
        Ok(Channel::new(node, stream, Watchdog::default()))
    }

    async fn request(&self, authority: String) -> Result<TokioIo<Upgraded>, Failure> {
        let request = Request::connect(authority).body(Empty::new());
        let request = request.map_err(|_| Failure::Lost)?;
        let response =
            self.sender.clone().send_request(request).await.map_err(|_| Failure::Lost)?;
        if response.status() != StatusCode::OK {
            return Err(ConnectError::from_status(response.status()).into());
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|_| Failure::Lost)?;
        Ok(TokioIo::new(upgraded))
    }
}
