//! Discards what a client still sends after the server has ended a connection. A closed socket
//! answers such bytes with a reset, and the client may then lose the last things that it was sent.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// How long input is discarded. A client that has received the response closes its side much
/// sooner.
const LINGER_MAX: Duration = Duration::from_secs(2);

/// The time for which one connection lingers.
pub struct Linger(Pin<Box<Sleep>>);

impl Linger {
    /// Starts the time. The server has shut down its own side before.
    pub fn start() -> Linger {
        Linger(Box::pin(sleep(LINGER_MAX)))
    }

    /// Reads and discards input until the client closes its side or `LINGER_MAX` has passed.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Poll<()> {
        let mut bytes = [0; 8 << 10];
        while self.0.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

/// A stream whose shutdown lingers. Clients of HTTP/2 write at any time: to acknowledge the parts of
/// a response, and to send a request that crosses the server's notice of the end.
pub struct Lingering<S> {
    stream: S,
    linger: Option<Linger>,
}

impl<S> Lingering<S> {
    /// Wraps a stream that nobody reads after its shutdown.
    pub fn new(stream: S) -> Lingering<S> {
        Lingering { stream, linger: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Lingering { stream, linger } = &mut *self;
        if linger.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        linger.get_or_insert_with(Linger::start).poll(cx, stream).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncWriteExt as _, duplex},
        time::Instant,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_the_end_of_the_client_up_to_a_limit() {
        for (closes, expected) in [(true, Duration::ZERO), (false, LINGER_MAX)] {
            let (server, mut client) = duplex(64);
            client.write_all(b"late").await.unwrap();
            if closes {
                client.shutdown().await.unwrap();
            }
            let start = Instant::now();
            Lingering::new(server).shutdown().await.unwrap();
            assert_eq!(start.elapsed(), expected);
        }
    }
}
