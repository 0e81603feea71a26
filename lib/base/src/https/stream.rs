//! A connection after its TLS handshake.

use std::{
    future::Future,
    io::{self, IoSlice, Write},
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustls::ServerConnection;
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
    time::{Sleep, sleep},
};
use tokio_rustls::server::TlsStream;

/// How long a client may take to send its first bytes after the handshake: as long as Kubernetes
/// waits for the headers of a request.
const FIRST_BYTES_MAX: Duration = Duration::from_secs(32);
/// Length of the HTTP/2 connection preface.
const PREFACE_BYTES: usize = 24;

/// A connection of a listener. It counts towards the listener's limit until it is dropped, also after
/// a protocol upgrade.
pub struct Stream {
    inner: TlsStream<BufReader<TcpStream>>,
    first_bytes: Option<FirstBytes>,
    _permit: OwnedSemaphorePermit,
}

/// Waiting for the client's first bytes.
struct FirstBytes {
    bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Stream {
    pub(super) fn new(
        inner: TlsStream<BufReader<TcpStream>>,
        permit: OwnedSemaphorePermit,
    ) -> Stream {
        let mut stream = Stream { inner, first_bytes: None, _permit: permit };
        let bytes = if stream.speaks_http2() { PREFACE_BYTES } else { 1 };
        stream.first_bytes = Some(FirstBytes { bytes, deadline: Box::pin(sleep(FIRST_BYTES_MAX)) });
        stream
    }

    /// The TLS connection, with what the handshake negotiated.
    pub fn tls(&self) -> &ServerConnection {
        self.inner.get_ref().1
    }

    /// Encrypts as much as fits into the buffer of 64 KiB that the next write or flush sends.
    pub(super) fn buffer(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.inner.get_mut().1.writer().write_vectored(parts)
    }

    /// Lets the current runtime wait for the socket, in place of the one that has accepted it.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let socket = self.inner.get_mut().0.get_mut();
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    /// Whether ALPN negotiated HTTP/2.
    pub fn speaks_http2(&self) -> bool {
        self.tls().alpn_protocol() == Some(b"h2")
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        let Some(first_bytes) = &mut self.first_bytes else { return read };
        if read.is_pending() {
            ready!(first_bytes.deadline.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        first_bytes.bytes = first_bytes.bytes.saturating_sub(buffer.filled().len() - before);
        if first_bytes.bytes == 0 {
            self.first_bytes = None;
        }
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
