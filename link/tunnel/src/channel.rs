//! Channels: named streams of a tunnel on which a server and the agent itself exchange messages.
//!
//! The server opens one by `CONNECT NAME.channel:0`. Each message is a line of JSON.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    sync::watch,
};

/// Size limit of a message, with its line feed.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The suffix after a channel's name in the request.
pub(super) const AUTHORITY_SUFFIX: &str = ".channel:0";
/// The size of the read buffer. It is small because a server has channels to thousands of nodes.
const READ_BYTES: usize = 512;

/// Why a message was not sent or received.
#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    #[error("the channel was closed")]
    Closed,
    #[error("a message has more than {0} bytes")]
    TooLarge(usize),
    #[error("a message is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// One end of a channel. Its halves can be used at the same time.
pub struct Channel {
    /// The other end: on a server, the name in the node's certificate; on an agent, the server's
    /// `host:port`.
    pub peer: String,
    pub sender: Sender,
    pub receiver: Receiver,
    /// The tunnel's watchdog, which has an effect only on agents.
    pub watchdog: Watchdog,
}

impl Channel {
    pub(super) fn new<S>(peer: &str, stream: S, watchdog: Watchdog) -> Channel
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (reader, writer) = tokio::io::split(stream);
        let reader: Box<dyn AsyncRead + Send + Unpin> = Box::new(reader);
        let reader = BufReader::with_capacity(READ_BYTES, reader);
        let receiver = Receiver { reader, line: Vec::new(), bytes_max: MESSAGE_BYTES_MAX };
        Channel { peer: peer.to_owned(), sender: Sender(Box::new(writer)), receiver, watchdog }
    }

    /// Returns the server's and the agent's end of a channel in memory.
    pub fn pair(node: &str, server: &str) -> (Channel, Channel) {
        let (near, far) = tokio::io::duplex(MESSAGE_BYTES_MAX);
        let end = |peer: &str, stream| Channel::new(peer, stream, Watchdog::default());
        (end(node, near), end(server, far))
    }
}

/// The sending half of a channel.
pub struct Sender(Box<dyn AsyncWrite + Send + Unpin>);

impl Sender {
    /// Sends a message, waiting while the other end does not read. Not cancel safe: drop the
    /// channel after a cancelled call.
    pub async fn send<T: Serialize>(&mut self, message: &T) -> Result<(), ChannelError> {
        Ok(self.0.write_all(&encode(message)?).await?)
    }

    /// Like [`send`](Sender::send), for `count` copies of a message that share a packet.
    pub async fn send_copies<T: Serialize>(
        &mut self,
        message: &T,
        count: usize,
    ) -> Result<(), ChannelError> {
        let lines = encode(message)?.repeat(count);
        Ok(self.0.write_all(&lines).await?)
    }
}

fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, ChannelError> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    if line.len() > MESSAGE_BYTES_MAX {
        return Err(ChannelError::TooLarge(MESSAGE_BYTES_MAX));
    }
    Ok(line)
}

/// The receiving half of a channel.
pub struct Receiver {
    reader: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    line: Vec<u8>,
    bytes_max: usize,
}

impl Receiver {
    /// Lowers the size limit of messages.
    pub fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = self.bytes_max.min(bytes_max);
    }

    /// Returns the next message. Cancel safe.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, ChannelError> {
        let room = self.bytes_max.saturating_sub(self.line.len());
        (&mut self.reader).take(room as u64).read_until(b'\n', &mut self.line).await?;
        if self.line.ends_with(b"\n") {
            Ok(serde_json::from_slice(&std::mem::take(&mut self.line))?)
        } else if self.line.len() >= self.bytes_max {
            Err(ChannelError::TooLarge(self.bytes_max))
        } else {
            Err(ChannelError::Closed)
        }
    }
}

/// Lets a channel with regular messages tell the agent that its tunnel works. Each server has one
/// watchdog, so only one channel should feed it.
#[derive(Clone, Debug, Default)]
pub struct Watchdog(pub(super) watch::Sender<Option<Duration>>);

impl Watchdog {
    /// Resets the watchdog. If it is not fed again within `limit`, the agent tries to replace the
    /// tunnel.
    pub fn feed(&self, limit: Duration) {
        self.0.send_replace(Some(limit));
    }
}

pub(super) type Handler = Arc<dyn Fn(Channel) -> BoxFuture<'static, ()> + Send + Sync>;

/// Handlers of channels, by name.
#[derive(Clone, Default)]
pub struct Channels(pub(super) BTreeMap<&'static str, Handler>);

impl Channels {
    /// Calls `handler` for each channel named `name`, which consists of lowercase letters and
    /// hyphens. The handler's future is dropped when the tunnel is lost or replaced.
    pub fn register<H, F>(&mut self, name: &'static str, handler: H)
    where
        H: Fn(Channel) -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.insert(name, Arc::new(move |channel| handler(channel).boxed()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancelled_receive_loses_nothing() {
        let (mut server, mut agent) = Channel::pair("n1", "s1:6443");
        agent.sender.0.write_all(b"[1,").await.unwrap();
        assert!(server.receiver.receive::<Vec<u8>>().now_or_never().is_none());
        agent.sender.0.write_all(b"2]\n[3").await.unwrap();
        assert_eq!(server.receiver.receive::<Vec<u8>>().await.unwrap(), [1, 2]);
        drop(agent);
        assert!(matches!(server.receiver.receive::<Vec<u8>>().await, Err(ChannelError::Closed)));
    }

    #[tokio::test]
    async fn large_and_invalid_messages_are_refused() {
        let (Channel { mut receiver, .. }, mut agent) = Channel::pair("n1", "s1:6443");
        let sent = agent.sender.send(&"x".repeat(MESSAGE_BYTES_MAX)).await;
        assert!(matches!(sent, Err(ChannelError::TooLarge(_))));
        receiver.limit(8);
        for text in ["12345", "text", "123456"] {
            agent.sender.send(&text).await.unwrap();
        }
        assert_eq!(receiver.receive::<String>().await.unwrap(), "12345");
        assert!(matches!(receiver.receive::<u8>().await, Err(ChannelError::Invalid(_))));
        assert!(matches!(receiver.receive::<String>().await, Err(ChannelError::TooLarge(8))));
    }
}
