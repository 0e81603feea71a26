//! Sends the frames that an HTTP/2 connection writes at a time with one system call.
//!
//! The library flushes after each frame of data: every 16 KiB of a list, and for each of the watches
//! that share a connection. Here its flushes wait until it has nothing more to do.

use std::{
    future::Future,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Stream;

/// A stream that is written when its buffer is full, or by its [`Flushing`]. Only one task uses it.
pub(super) struct Buffered(Arc<Mutex<Stream>>);

/// A connection that flushes its stream whenever it waits.
pub(super) struct Flushing<C> {
    connection: Pin<Box<C>>,
    stream: Arc<Mutex<Stream>>,
}

impl<C> Flushing<C> {
    /// The connection that `connect` makes of the stream.
    pub(super) fn new(stream: Stream, connect: impl FnOnce(Buffered) -> C) -> Flushing<C> {
        let stream = Arc::new(Mutex::new(stream));
        Flushing { connection: Box::pin(connect(Buffered(stream.clone()))), stream }
    }

    pub(super) fn connection(&mut self) -> Pin<&mut C> {
        self.connection.as_mut()
    }
}

impl<C: Future<Output = hyper::Result<()>>> Future for Flushing<C> {
    type Output = hyper::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = self.connection.as_mut().poll(cx);
        match Pin::new(&mut *self.stream.lock()).poll_flush(cx) {
            Poll::Ready(Err(error)) if outcome.is_pending() => {
                tracing::debug!("connection ended: {error}");
                Poll::Ready(Ok(()))
            }
            _ => outcome,
        }
    }
}

impl AsyncRead for Buffered {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Buffered {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut stream = self.0.lock();
        match stream.buffer(parts) {
            Ok(0) => Pin::new(&mut *stream).poll_write_vectored(cx, parts),
            buffered => Poll::Ready(buffered),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
