//! Buffers a whole body of unknown length before forwarding it. Applications behind WSGI or FastCGI
//! treat a request without a length as empty. A body that outgrows its room becomes an [`Overflow`].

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
use http_body::{Body, Frame};
use parking_lot::Mutex;
use rustix::{
    fs::{AtFlags, Mode, OFlags, openat, unlinkat},
    io::Errno,
};

use super::{
    NextFrame, Overflow, RequestBody, Source,
    room::{Disk, STREAMED_MIN, Usage},
};
use crate::{
    blocking,
    budget::{Owner, SMALL_BODY_MAX},
    error_response::{ErrorResponse, NO_SPACE},
    failure::Failure,
};

const READ_BYTES: u64 = 64 << 10;

/// Temporary storage for large bodies. The files have no names, so a crash leaves none behind.
pub(crate) struct Spool {
    /// The open directory, so that the proxy needs no access to the path that leads to it. Without
    /// one, only small bodies are buffered.
    directory: Option<OwnedFd>,
    measure: fn(&File) -> io::Result<Disk>,
    /// The bytes in the files of each client.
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
        Arc::new(Spool { directory, measure: Disk::measure, reserved: Mutex::default() })
    }

    /// Adds `more` bytes to a client's reservation. Dropping the [`Spooled`] subtracts them again.
    fn reserve(&self, owner: Option<Owner>, more: u64) -> Usage {
        let mut reserved = self.reserved.lock();
        *reserved.entry(owner).or_default() += more;
        let client = if owner.is_some() { reserved[&owner] } else { 0 };
        Usage { more, client, all: reserved.values().sum() }
    }

    /// Buffers a body, and returns it with a known length and without trailers, if it has room.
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
        let mut has_ended = fill(&mut buffer, &mut body).await?;
        if has_ended {
            return Ok(RequestBody::stored(buffer.freeze()));
        }
        let mut file = self.create(owner).await.map_err(no_space)?;
        let source = loop {
            let part = buffer.split().freeze();
            match file.append(part.clone()).await {
                Ok(()) if has_ended => break Source::File(file),
                Ok(()) => has_ended = fill(&mut buffer, &mut body).await?,
                Err(error) if file.length < STREAMED_MIN => return Err(no_space(error)),
                Err(_) => {
                    let rest = if has_ended { RequestBody::default() } else { body };
                    break Source::Overflow(Overflow::new(file, part, rest));
                }
            }
        };
        Ok(RequestBody(Some(Box::new(source))))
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

/// Reads until the buffer has more than a small body. Returns whether the body has ended before.
async fn fill(buffer: &mut BytesMut, body: &mut RequestBody) -> Result<bool, Failure> {
    while buffer.len() as u64 <= SMALL_BODY_MAX {
        let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await else {
            return Ok(true);
        };
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(false)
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

impl Spooled {
    /// After a failure, the bytes from before can still be read.
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let more = bytes.len() as u64;
        self.reserved += more;
        let usage = self.spool.reserve(self.owner, more);
        let file = self.file.clone();
        let length = self.length;
        let measure = self.spool.measure;
        let write = move || -> io::Result<()> {
            if !measure(&file)?.has_room(length, usage) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            (&*file).write_all(&bytes)
        };
        blocking::run(write).await??;
        self.length += more;
        Ok(())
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
    use http::StatusCode;
    use http_body_util::BodyExt;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn spool(measure: fn(&File) -> io::Result<Disk>) -> Arc<Spool> {
        let directory = Spool::open_directory(&std::env::temp_dir()).ok();
        Arc::new(Spool { directory, measure, reserved: Mutex::default() })
    }

    /// Buffers 3 MiB on a disk that is full once the file has `ROOM` bytes.
    async fn store<const ROOM: u64>() -> (Arc<Spool>, Bytes, Result<RequestBody, ErrorResponse>) {
        let sent: Bytes = (0..3 * MIB).map(|at| (at % 251) as u8).collect();
        let roomy = spool(|_| Ok(Disk { free: 1 << 40, size: 1 << 40 }));
        let in_parts = roomy.store(RequestBody::stored(sent.clone())).await.unwrap();
        let tight = spool(|file| {
            let free = if file.metadata()?.len() < ROOM { 1 << 40 } else { 0 };
            Ok(Disk { free, size: 1 << 40 })
        });
        let stored = tight.store(in_parts).await;
        (tight, sent, stored)
    }

    #[tokio::test]
    async fn a_body_without_room_is_streamed_and_succeeds_only_if_it_was_read() {
        // The second disk is full just when the body ends.
        for (spool, sent, stored) in [store::<{ 2 * MIB }>().await, store::<{ 3 * MIB }>().await] {
            let body = stored.unwrap();
            assert_eq!(body.size_hint().exact(), None);
            let receipt = body.receipt().unwrap();
            receipt.check(StatusCode::OK).unwrap_err();
            receipt.check(StatusCode::UNAUTHORIZED).unwrap();
            let is_intact = body.collect().await.unwrap().to_bytes() == sent;
            assert!(is_intact);
            receipt.check(StatusCode::OK).unwrap();
            assert!(spool.reserved.lock().is_empty());
        }
    }

    #[tokio::test]
    async fn a_body_that_fits_into_the_buffers_of_sockets_is_not_streamed() {
        assert!(store::<{ MIB / 2 }>().await.2.is_err());
    }
}
