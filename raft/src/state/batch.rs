//! Committed entries, decoded and split into batches that are applied with one write each.

use std::io;

use openraft::EntryPayload;

use crate::{
    command::{Command, Envelope},
    raft_types::{Entry, LogId, Membership, TypeConfig},
};

/// Bytes of the entries in one write, unless a single one is larger.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Limits of what is applied without yielding the thread: a few milliseconds of work.
const QUICK_ENTRIES_MAX: usize = 256;
const QUICK_BYTES_MAX: usize = 256 << 10;

pub(super) type Responder = openraft::storage::ApplyResponder<TypeConfig>;

/// An entry to apply, decoded.
pub(super) struct Item {
    pub(super) log_id: LogId,
    pub(super) payload: Payload,
    pub(super) responder: Option<Responder>,
}

pub(super) enum Payload {
    Blank,
    Membership(Membership),
    Proposal(Envelope),
}

/// Entries that are applied with one write.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    bytes: usize,
    /// Whether a command may change any number of keys.
    touches_ranges: bool,
}

impl Batch {
    fn push(&mut self, (entry, responder): (Entry, Option<Responder>)) -> io::Result<()> {
        self.bytes += bytes(&entry);
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Membership(membership) => Payload::Membership(membership),
            EntryPayload::Normal(proposal) => {
                let envelope = proposal.open()?;
                self.touches_ranges |= is_wide(&envelope.command);
                Payload::Proposal(envelope)
            }
        };
        self.items.push(Item { log_id: entry.log_id, payload, responder });
        Ok(())
    }

    /// The index of its last entry.
    pub(super) fn last_index(&self) -> u64 {
        self.items.last().map_or(0, |item| item.log_id.index)
    }

    pub(super) fn is_quick(&self) -> bool {
        !self.touches_ranges
            && self.items.len() <= QUICK_ENTRIES_MAX
            && self.bytes <= QUICK_BYTES_MAX
    }
}

fn bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Whether a command may change more keys than it names.
fn is_wide(command: &Command) -> bool {
    match command {
        Command::Txn(txn) => txn.touches_ranges(),
        Command::LeaseEnd { .. } => true,
        Command::LeaseGrant(_) | Command::Compact { .. } | Command::SetClusterVersion { .. } => {
            false
        }
    }
}

/// Decodes entries, and splits them into batches of bounded size.
pub(super) fn split_by_bytes(entries: Vec<(Entry, Option<Responder>)>) -> io::Result<Vec<Batch>> {
    let mut batches = Vec::new();
    let mut batch = Batch::default();
    for item in entries {
        if batch.bytes + bytes(&item.0) > BATCH_BYTES_MAX && !batch.items.is_empty() {
            batches.push(std::mem::take(&mut batch));
        }
        batch.push(item)?;
    }
    batches.push(batch);
    Ok(batches)
}
