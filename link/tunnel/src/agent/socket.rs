//! A tunnel's socket, which can be asked whether the server's machine acknowledges what is sent.

use std::{
    io::{self, IoSlice},
    os::fd::AsRawFd,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};

use kontiki_base::splice;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// Heartbeats stop while a server is paused. The kernel's probes then notice if it is rebooted.
const PROBES: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(1));

pub(super) struct Socket(Arc<Mutex<TcpStream>>);

/// A view of a [`Socket`] that does not keep it open.
pub(super) struct SendQueue(Weak<Mutex<TcpStream>>);

impl Socket {
    pub(super) fn new(stream: TcpStream) -> io::Result<(Socket, SendQueue)> {
        stream.set_nodelay(true)?;
        splice::keep_alive(&stream)?;
        SockRef::from(&stream).set_tcp_keepalive(&PROBES)?;
        let stream = Arc::new(Mutex::new(stream));
        let queue = SendQueue(Arc::downgrade(&stream));
        Ok((Socket(stream), queue))
    }
}

impl SendQueue {
    /// Returns whether the kernel is sending a packet again, for lack of an acknowledgement.
    #[expect(unsafe_code, reason = "no crate in use wraps TCP_INFO")]
    pub(super) fn is_stuck(&self) -> bool {
        let Some(stream) = self.0.upgrade() else { return true };
        // These are the first fields of `tcp_info`: two states, and the numbers of retransmissions
        // and of probes in a row. The kernel probes instead if it cannot send, as without a route.
        let mut info = [0_u8; 4];
        let mut length = info.len() as libc::socklen_t;
        let descriptor = stream.lock().as_raw_fd();
        // SAFETY: `stream` keeps the descriptor open, and the kernel writes at most `length` bytes.
        let status = unsafe {
            let buffer = info.as_mut_ptr().cast();
            libc::getsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &raw mut length)
        };
        let [_, _, retransmissions, probes] = info;
        status != 0 || retransmissions > 0 || probes > 1
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(context)
    }
}
