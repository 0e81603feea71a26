//! Waits for file descriptors that tokio has no type for.

use std::{io, os::fd::OwnedFd};

use tokio::io::{Interest, unix::AsyncFd};

/// Registers a descriptor, so that a task can wait until it is readable.
#[expect(unsafe_code, reason = "tokio requires a guarantee that the descriptor stays open")]
pub fn readable(fd: impl Into<OwnedFd>) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is open, and the `AsyncFd` owns it from now on.
    unsafe { AsyncFd::register_with_interest(fd.into(), Interest::READABLE) }
        .map_err(io::Error::from)
}
