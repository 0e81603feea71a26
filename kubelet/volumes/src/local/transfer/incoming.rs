//! The receiving end of a transfer. Received data outlasts the session, so that the next attempt
//! can resume.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use kontiki_transfer::Link;
use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
};

use super::{
    blocks::Blocks,
    wire::{self, BEGIN, BLOCKS, DIGESTS, DONE, END, FLUSH, Header},
};
use crate::{
    in_background,
    local::{image, space},
};

struct Incoming {
    path: PathBuf,
    blocks: Arc<Blocks>,
    /// The number of bytes written since free space was last checked.
    unchecked: u64,
}

/// Receives the file `image`, and returns its length.
pub(super) async fn receive(image: PathBuf, size_max: u64, link: &mut Link) -> io::Result<u64> {
    let (BEGIN, body) = wire::receive(&mut link.receiver).await? else {
        return Err(wire::invalid());
    };
    let header = Header::decode(body)?;
    let size = header.size;
    if size > size_max {
        return Err(io::Error::other(format!(
            "an image of {size} bytes does not fit in a volume of {size_max}"
        )));
    }
    let mut incoming = in_background(move || Incoming::open(&image, &header)).await?;
    incoming.blocks.send_changes(DIGESTS, 1, &link.sender).await?;
    link.sender.data(&[DONE]).await?;
    loop {
        let (kind, body) = wire::receive(&mut link.receiver).await?;
        incoming = in_background(move || incoming.apply(kind, body)).await?;
        match kind {
            FLUSH => link.sender.data(&[DONE]).await?,
            END => return Ok(size),
            _ => {}
        }
    }
}

impl Incoming {
    fn open(image: &Path, header: &Header) -> io::Result<Incoming> {
        if image.try_exists()? {
            return Err(io::Error::other(format!("{} exists already", image.display())));
        }
        let path = image.with_extension("incoming");
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)?;
        // The lock lasts until the last write of a cancelled session has ended.
        file.try_lock().map_err(|error| {
            io::Error::other(format!("an earlier session still has {}: {error}", path.display()))
        })?;
        let present = file.metadata()?.blocks() * 512;
        let incoming = Incoming { path, blocks: Blocks::new(file, header)?, unchecked: 0 };
        incoming.check_name()?;
        incoming.check_space(header.allocated.saturating_sub(present))?;
        incoming.blocks.file.set_len(header.size)?;
        Ok(incoming)
    }

    fn apply(mut self, kind: u8, body: Bytes) -> io::Result<Incoming> {
        self.check_name()?;
        let outcome = match kind {
            BLOCKS => self.write(body),
            FLUSH => self.blocks.file.sync_data(),
            END => self.publish(),
            _ => Err(wire::invalid()),
        };
        // The file is removed after a failed write, because a resumed attempt might trust cached
        // data that never reached the disk.
        if outcome.is_err() && self.check_name().is_ok() {
            fs::remove_file(&self.path)?;
        }
        outcome.map(|()| self)
    }

    fn write(&mut self, mut body: Bytes) -> io::Result<()> {
        let file = &self.blocks.file;
        while !body.is_empty() {
            let (index, bytes) = wire::take_entry(&mut body)?;
            let (offset, length) = self.blocks.extent(index)?;
            match bytes.len() {
                0 => clear(file, offset, length)?,
                given if given == length => file.write_all_at(&bytes, offset)?,
                _ => return Err(wire::invalid()),
            }
            self.unchecked += length as u64;
            if self.unchecked >= space::CHECK_BYTES {
                // Data is synced in steps, because one large flush at the end would stall a store
                // on the same disk.
                file.sync_data()?;
                self.check_space(0)?;
                self.unchecked = 0;
            }
        }
        Ok(())
    }

    fn publish(&self) -> io::Result<()> {
        self.blocks.file.sync_all()?;
        self.check_name()?;
        image::publish_incoming(&self.path, &self.path.with_extension("img"))
    }

    fn check_space(&self, more: u64) -> io::Result<()> {
        space::check(&self.path.with_file_name(""), more)
    }

    /// Checks that the file still has its name. Another session may have removed the file, or
    /// published it as an image.
    fn check_name(&self) -> io::Result<()> {
        let inode = self.blocks.file.metadata()?.ino();
        if !self.path.metadata().is_ok_and(|found| found.ino() == inode) {
            return Err(io::Error::other(format!("{} was removed", self.path.display())));
        }
        Ok(())
    }
}

fn clear(file: &File, offset: u64, length: usize) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match fallocate(file, flags, offset, length as u64) {
        Err(Errno::OPNOTSUPP) => file.write_all_at(&vec![0; length], offset),
        outcome => Ok(outcome?),
    }
}
