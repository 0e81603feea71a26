//! What a command is for, and how much disk space it takes.

use std::{io, ops::ControlFlow};

use crate::{
    command::Command,
    mvcc::{Space, View, lease},
    types::{KeyRange, Op, ReserveUse, Txn},
};

/// An entry is written to the write-ahead log, to a table of the log, and to the state.
const ENTRY_COPIES: u64 = 3;
/// What the state stores about a change, besides key and value.
const CHANGE_BYTES: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The command is tiny, and may be what makes room.
    Upkeep,
    /// The command may store something new.
    Store,
    Reserve(ReserveUse),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cost {
    /// The bytes that are taken until log and history are dropped.
    pub(super) bytes: u64,
    /// The bytes by which the new values are longer than those that they replace.
    pub(super) growth: u64,
    pub(super) adds_key: bool,
}

pub(super) fn purpose(command: &Command) -> Purpose {
    match command {
        Command::Txn(txn) if puts(txn) => {
            txn.reserve_use().map_or(Purpose::Store, Purpose::Reserve)
        }
        Command::Txn(_) | Command::LeaseEnd { .. } => Purpose::Reserve(ReserveUse::Deletion),
        Command::LeaseGrant(_) => Purpose::Store,
        Command::Compact { .. } | Command::SetClusterVersion { .. } => Purpose::Upkeep,
    }
}

fn puts(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Put(_) => true,
        Op::Txn(nested) => puts(nested),
        Op::Delete(_) | Op::Range(_) => false,
    })
}

/// Returns the cost of both branches of a command. Counting stops beyond `bytes_max`.
pub(super) fn of(
    view: &impl View,
    command: &Command,
    entry_bytes: u64,
    bytes_max: u64,
) -> io::Result<Cost> {
    let mut cost = Cost { bytes: ENTRY_COPIES * entry_bytes, ..Cost::default() };
    match command {
        Command::Txn(txn) => cost.add_txn(view, txn, bytes_max)?,
        Command::LeaseEnd { lease, keys_max, .. } => {
            let (keys, _) = lease::attached(view, *lease, *keys_max as usize)?;
            for key in keys {
                cost.add_deletion(view, &KeyRange::key(key), bytes_max)?;
            }
        }
        _ => {}
    }
    Ok(cost)
}

impl Cost {
    fn add_txn(&mut self, view: &impl View, txn: &Txn, bytes_max: u64) -> io::Result<()> {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Put(put) => {
                    let old = view.get(Space::Current, &put.key)?.map(|old| old.len() as u64);
                    self.adds_key |= old.is_none();
                    let old = old.unwrap_or(0);
                    let new = put.value.as_ref().map_or(old, |new| new.len() as u64);
                    self.growth += new.saturating_sub(old);
                    self.bytes += old + CHANGE_BYTES;
                }
                Op::Delete(delete) => self.add_deletion(view, &delete.range, bytes_max)?,
                Op::Txn(nested) => self.add_txn(view, nested, bytes_max)?,
                Op::Range(_) => {}
            }
        }
        Ok(())
    }

    fn add_deletion(
        &mut self,
        view: &impl View,
        range: &KeyRange,
        bytes_max: u64,
    ) -> io::Result<()> {
        view.walk(Space::Current, &range.start, range.end.as_deref(), &mut |key, value| {
            self.bytes += (key.len() + value.len()) as u64 + CHANGE_BYTES;
            if self.bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    }
}
