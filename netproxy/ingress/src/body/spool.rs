//! Buffers a whole body of unknown length before forwarding it. Applications behind WSGI or FastCGI
//! treat a request without a length as empty.

use std::{
    collections::HashMap,
    fs::{DirBuilder, File},
    future::poll_fn,
    io::{self, Write},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::fs::{DirBuilderExt, FileExt},
    },
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body::{Body, Frame};
use parking_lot::Mutex;
use rustix::{
    fs::{AtFlags, Mode, OFlags, fstatvfs, openat, unlinkat},
    io::Errno,
};

use super::{NextFrame, RequestBody, Source};
use crate::{
    blocking,
    budget::{Owner, SMALL_BODY_MAX},
    cause::Cause,
    error_response::ErrorResponse,
    failure::Failure,
};

/// The spool files must leave this multiple of their total size free, because the store may be on
/// the same disk.
const FREE_TIMES: u64 = 3;
/// The percentage of the disk that spool files leave free. By default, the kubelet evicts pods
/// below this level.
const EVICTION_PERCENT: u64 = 15;
/// The space that spool files may use despite `EVICTION_PERCENT`, so that small bodies still pass
/// on a nearly full disk. `FREE_TIMES` still applies.
const ROOM_MIN: u64 = 32 << 20;
/// A file reserves disk space in steps of this size.
const STEP_BYTES: u64 = 1 << 20;
const READ_BYTES: u64 = 64 << 10;
const NO_SPACE: ErrorResponse =
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "the node cannot store the request")
        .because(Cause::NoSpace);

/// Temporary storage for large bodies. The files have no names, so a crash leaves none behind.
pub(crate) struct Spool {
    /// The open directory, so that the proxy needs no access to the path that leads to it. Without
    /// one, only small bodies are buffered.
    directory: Option<OwnedFd>,
    reserved: Mutex<HashMap<Option<Owner>, u64>>,
}

type Reading = Pin<Box<dyn Future<Output = io::Result<io::Result<Bytes>>> + Send + Sync>>;

/// A body in a file.
pub(super) struct Spooled {
    file: Arc<File>,
    /// Where the next read begins.
    position: u64,
    reading: Option<Reading>,
    /// The bytes that were written and not read yet.
    pub(super) length: u64,
    reserved: u64,
    owner: Option<Owner>,
    spool: Arc<Spool>,
}

impl Spool {
    /// Opens the directory for a spool, and creates it if it is missing.
    pub(crate) fn open_directory(path: &Path) -> io::Result<OwnedFd> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        Ok(File::open(path)?.into())
    }

    pub(crate) fn new(directory: Option<OwnedFd>) -> Arc<Spool> {
        Arc::new(Spool { directory, reserved: Mutex::default() })
    }

    /// Adds `more` bytes to a client's reservation, and returns whether all reservations still fit
    /// into `room`. A client must also leave as much space free as it uses. The bytes are added
    /// even if they do not fit, because dropping the [`Spooled`] subtracts them again.
    fn reserve(&self, owner: Option<Owner>, more: u64, room: u64) -> bool {
        let mut reserved = self.reserved.lock();
        *reserved.entry(owner).or_default() += more;
        let left_for_others = if owner.is_some() { reserved[&owner] } else { 0 };
        reserved.values().sum::<u64>() + left_for_others <= room
    }

    /// Buffers a body, and returns it with a known length. Trailers are discarded.
    pub(crate) async fn store(
        self: &Arc<Self>,
        mut body: RequestBody,
    ) -> Result<RequestBody, ErrorResponse> {
        let no_space = |error: io::Error| {
            tracing::debug!("cannot store a request: {error}");
            NO_SPACE
        };
        let owner = body.owner();
        let mut buffer = BytesMut::new();
        let mut spooled = None;
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if buffer.len() as u64 > SMALL_BODY_MAX {
                let file = match &mut spooled {
                    Some(file) => file,
                    None => spooled.insert(self.create(owner).await.map_err(no_space)?),
                };
                file.append(buffer.split()).await.map_err(no_space)?;
            }
        }
        let Some(mut spooled) = spooled else { return Ok(RequestBody::stored(buffer.freeze())) };
        spooled.append(buffer).await.map_err(no_space)?;
        Ok(RequestBody(Some(Box::new(Source::File(spooled)))))
    }

    async fn create(self: &Arc<Self>, owner: Option<Owner>) -> io::Result<Spooled> {
        let spool = self.clone();
        let create = move || {
            let directory = spool.directory.as_ref().ok_or(io::ErrorKind::NotFound)?;
            nameless_file(directory.as_fd())
        };
        let file = blocking::run(create).await??;
        Ok(Spooled {
            file: Arc::new(file),
            position: 0,
            reading: None,
            length: 0,
            reserved: 0,
            owner,
            spool: self.clone(),
        })
    }
}

fn nameless_file(directory: BorrowedFd<'_>) -> io::Result<File> {
    let open = |name: &str, flags| {
        openat(directory, name, flags | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)
    };
    match open(".", OFlags::TMPFILE) {
        // Some file systems, such as overlayfs, can only create a file with a name.
        Err(Errno::OPNOTSUPP) => {
            let name = format!("{:032x}", rand::random::<u128>());
            let file = open(&name, OFlags::CREATE | OFlags::EXCL)?;
            unlinkat(directory, &name, AtFlags::empty())?;
            Ok(file.into())
        }
        opened => Ok(opened?.into()),
    }
}

/// Returns how much of a disk all spool files together may use.
fn room(free: u64, size: u64) -> u64 {
    let spare = free.saturating_sub(size / 100 * EVICTION_PERCENT);
    (spare / FREE_TIMES).max(ROOM_MIN).min(free / FREE_TIMES)
}

impl Spooled {
    async fn append(&mut self, bytes: BytesMut) -> io::Result<()> {
        self.length += bytes.len() as u64;
        if self.length > self.reserved {
            let file = self.file.clone();
            let disk = blocking::run(move || fstatvfs(&*file)).await??;
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let size = disk.f_blocks.saturating_mul(disk.f_frsize);
            let more = self.length - self.reserved + STEP_BYTES;
            self.reserved += more;
            if !self.spool.reserve(self.owner, more, room(free, size)) {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        let file = self.file.clone();
        blocking::run(move || (&*file).write_all(&bytes)).await?
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if self.length == 0 {
            return Poll::Ready(None);
        }
        let count = self.length.min(READ_BYTES);
        let reading = self.reading.get_or_insert_with(|| {
            let file = self.file.clone();
            let position = self.position;
            Box::pin(blocking::run(move || {
                let mut part = vec![0; count as usize];
                file.read_exact_at(&mut part, position).map(|()| Bytes::from(part))
            }))
        });
        let part = ready!(reading.as_mut().poll(cx)).flatten();
        self.reading = None;
        self.position += count;
        self.length -= count;
        Poll::Ready(Some(part.map(Frame::data).map_err(|_| Failure::RequestIncomplete)))
    }
}

impl Drop for Spooled {
    fn drop(&mut self) {
        let mut reserved = self.spool.reserved.lock();
        let left = reserved.remove(&self.owner).unwrap_or_default() - self.reserved;
        if left > 0 {
            reserved.insert(self.owner, left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_cause_no_eviction_and_leave_room_for_other_clients() {
        const GIB: u64 = 1 << 30;
        assert_eq!([18 * GIB, 10 * GIB, 3].map(|free| room(free, 100 * GIB)), [GIB, ROOM_MIN, 1]);
        let spool = Spool::new(None);
        let [greedy, other] = [1, 2].map(|host| Some(Owner::new([192, 0, 2, host].into())));
        assert!(spool.reserve(greedy, 50, 100));
        assert!(!spool.reserve(greedy, 1, 100));
        assert!(spool.reserve(other, 20, 100));
        assert!(spool.reserve(None, 29, 100));
    }
}
