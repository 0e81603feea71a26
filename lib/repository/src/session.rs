//! Serves the requests of one child process, and restricts the requests of a node's child.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use kontiki_base::digest::sha256;
use kontiki_transfer::{Frame, Link, Message, Outcome, Report};
use rustic_core::{FileType, Id};
use tokio::{task::spawn_blocking, time::timeout};

use crate::{
    objects::Objects,
    protocol::{self, Request},
};

/// The timeout for a child that is alive but makes no progress, for example on a hung disk.
const STALL_MAX: Duration = Duration::from_secs(15 * 60);
/// The minimum size that is charged for a file, which limits the number of files.
const FILE_BYTES_MIN: u64 = 64 << 10;
/// A backup may add twice the volume's capacity plus this allowance, which very small volumes need.
const SPARE_BYTES: u64 = 1 << 20;
/// The length limit for a child's error, which ends up in Events and catalogs.
const ERROR_CHARACTERS_MAX: usize = 500;

/// A node's permissions. A node never sees the key files, which would let it guess the passphrase.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    Read,
    /// Read, and add a backup of a volume of this size.
    Append {
        capacity: u64,
    },
}

pub(crate) struct Session<'a> {
    objects: &'a dyn Objects,
    path: &'a str,
    /// `None` for a server's own child, which may do anything.
    access: Option<Access>,
    added: u64,
    counted: u64,
    /// The restic snapshot that was added last.
    snapshot: Option<Id>,
    pub(crate) result: Option<String>,
    /// The pack that the child requested last.
    pub(crate) pack: Option<Id>,
    /// Whether the server is handling a request. A failure during that time is not the child's
    /// fault.
    pub(crate) is_answering: bool,
}

impl<'a> Session<'a> {
    pub(crate) fn new(objects: &'a dyn Objects, path: &'a str, access: Option<Access>) -> Self {
        Session {
            objects,
            path,
            access,
            added: 0,
            counted: 0,
            snapshot: None,
            result: None,
            pack: None,
            is_answering: false,
        }
    }

    /// Serves requests until the child is done. A storage failure ends the session at once, so that
    /// the child can neither ignore it nor mistake it for corruption.
    pub(crate) async fn run(&mut self, link: &mut Link, report: Report<'_>) -> Result<Outcome> {
        let sender = link.sender.clone();
        let Outcome { size, lost, .. } = tokio::select! {
            biased;
            reported = self.answer_all(link, report) => reported?,
            Err(error) = sender.keep_alive() => return Err(error.into()),
        };
        let snapshot = self.snapshot.map(|id| id.to_hex().as_str().to_owned());
        if matches!(self.access, Some(Access::Append { .. })) {
            ensure!(snapshot.is_some() && size.is_some(), "the node has saved no snapshot");
        }
        Ok(Outcome { size, snapshot, added: self.added, lost, has_copy: false })
    }

    /// Serves requests until the child is done, and returns the outcome that the child reports.
    async fn answer_all(&mut self, link: &mut Link, report: Report<'_>) -> Result<Outcome> {
        let stalled = || format!("there was no progress for {STALL_MAX:?}");
        let shorten =
            |error: anyhow::Error| anyhow!("{:.ERROR_CHARACTERS_MAX$}", error.to_string());
        loop {
            let frame = timeout(STALL_MAX, link.receiver.receive()).await.with_context(stalled)?;
            match frame.map_err(|error| shorten(error.into()))? {
                Frame::Message(Message::Progress(progress)) => report(progress),
                Frame::Message(Message::Done(outcome)) => return Ok(outcome),
                first => {
                    let request = timeout(STALL_MAX, protocol::receive(first, &mut link.receiver));
                    let (request, body) = request.await.with_context(stalled)?.map_err(shorten)?;
                    self.authorize(request, body.len() as u64)?;
                    self.is_answering = true;
                    let reply = self.answer(request, body).await?;
                    self.is_answering = false;
                    protocol::send(&link.sender, reply.is_some(), &reply.unwrap_or_default())
                        .await?;
                }
            }
        }
    }

    fn authorize(&mut self, request: Request, bytes: u64) -> Result<()> {
        match (self.access, request) {
            (None, _) => {}
            (_, Request::List(kind) | Request::Get(kind, ..)) if kind != FileType::Key => {}
            (
                Some(Access::Append { capacity }),
                Request::Put(FileType::Pack | FileType::Index | FileType::Snapshot, _),
            ) => {
                self.counted += bytes.max(FILE_BYTES_MIN);
                ensure!(
                    self.counted <= capacity.saturating_mul(2).saturating_add(SPARE_BYTES),
                    "the node has sent more than twice the volume's {capacity} bytes"
                );
            }
            _ => bail!("the node is not allowed to ask for {request:?}"),
        }
        Ok(())
    }

    async fn answer(&mut self, request: Request, body: Bytes) -> Result<Option<Bytes>> {
        match request {
            Request::List(kind) => {
                return Ok(Some(serde_json::to_vec(&self.list(kind).await?)?.into()));
            }
            Request::Get(kind, id, part) => {
                if kind == FileType::Pack {
                    self.pack = Some(id);
                }
                let range = part.map(|(offset, length)| {
                    u64::from(offset)..u64::from(offset) + u64::from(length)
                });
                return self.objects.get(&self.key(kind, id), range).await;
            }
            Request::Put(kind, id) => {
                // A file's id must be the hash of its contents, so an overwrite cannot change the
                // file.
                let contents = body.clone();
                let digest = Id::new(spawn_blocking(move || sha256(contents)).await?);
                ensure!(
                    kind == FileType::Config || digest == id,
                    "the file {id} is not named by its SHA-256"
                );
                self.added += body.len() as u64;
                self.objects.put(&self.key(kind, id), body).await?;
                if kind == FileType::Snapshot {
                    self.snapshot = Some(id);
                }
            }
            Request::Remove(kind, id) => self.objects.remove(&self.key(kind, id)).await?,
            Request::SetResult => self.result = Some(String::from_utf8(body.to_vec())?),
        }
        Ok(Some(Bytes::new()))
    }

    async fn list(&self, kind: FileType) -> Result<Vec<(Id, u64)>> {
        let found = self.objects.list(&format!("{}/{}", self.path, kind.dirname())).await?;
        let recognize = |(key, size): (String, u64)| {
            // The configuration has no id.
            let id: Id = key.rsplit('/').next()?.parse().unwrap_or_default();
            (key == self.key(kind, id)).then_some((id, size))
        };
        Ok(found.into_iter().filter_map(recognize).collect())
    }

    fn key(&self, kind: FileType, id: Id) -> String {
        let path = self.path;
        let folder = kind.dirname();
        let hex = id.to_hex();
        let name = hex.as_str();
        match kind {
            FileType::Config => format!("{path}/config"),
            FileType::Pack => format!("{path}/{folder}/{name:.2}/{name}"),
            _ => format!("{path}/{folder}/{name}"),
        }
    }
}
