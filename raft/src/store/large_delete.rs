//! Splits deletes that are too large for one transaction.
//!
//! Deleted values move to history, and are held in memory until the entry is applied. A larger
//! delete is refused as one transaction, by every member alike. If it is the only operation and
//! returns no previous values, it is split into several transactions, each with its own revision.
//! If it is interrupted, the same delete can be repeated for the rest.

use std::{io, ops::ControlFlow};

use bytes::Bytes;
use kontiki_base::Fence;

use super::{Store, unexpected};
use crate::{
    command::{Command, Reply},
    error::{CommandError, Error},
    mvcc::{Space, View, txn::DELETED_BYTES_MAX},
    runtime::blocking,
    types::{Delete, KeyRange, Op, OpResult, Txn, TxnReply},
};

/// Bytes of one step: far below the limit, because others may write to the range meanwhile.
const STEP_BYTES: usize = DELETED_BYTES_MAX / 8;
/// How often in a row a step may be refused as too large.
const REFUSALS_MAX: u32 = 8;

/// The only operation of a transaction, if it is a delete that may be split.
pub(super) fn single_delete(txn: &Txn) -> Option<&Delete> {
    match txn.success.as_slice() {
        [Op::Delete(delete)] if txn.compares.is_empty() && !delete.previous => Some(delete),
        _ => None,
    }
}

/// The first key after the next step; `None` if the rest fits. A step has at least one key.
fn step_end(view: &dyn View, range: &KeyRange, most: usize) -> io::Result<Option<Bytes>> {
    let (mut bytes, mut end) = (0, None);
    view.walk(Space::Current, &range.start, range.end.as_deref(), &mut |key, value| {
        let first = bytes == 0;
        bytes += key.len() + value.len();
        if bytes > most && !first {
            end = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok(end)
}

impl Store {
    /// Deletes a range in steps.
    pub(super) async fn delete_in_steps(
        &self,
        fence: Option<Fence>,
        range: KeyRange,
    ) -> Result<TxnReply, Error> {
        let (mut rest, mut deleted, mut refusals) = (range, 0, 0);
        loop {
            self.read_index().await?;
            let (state, looked_at) = (self.0.state.clone(), rest.clone());
            let look = move || step_end(&*state.db().read(), &looked_at, STEP_BYTES);
            let end = blocking(look).await.map_err(|_| Error::ShutDown)??;
            let range =
                KeyRange { start: rest.start.clone(), end: end.clone().or(rest.end.clone()) };
            let step =
                Txn { success: vec![Op::Delete(Delete::new(range))], fence, ..Txn::default() };
            let reply = match self.0.propose(Command::Txn(step)).await {
                Ok(Reply::Txn(reply)) => reply,
                Ok(other) => return Err(unexpected(&other)),
                // Others have written to the range meanwhile: measure again.
                Err(Error::Refused(CommandError::TooLarge { .. })) if refusals < REFUSALS_MAX => {
                    refusals += 1;
                    continue;
                }
                Err(error) => return Err(error),
            };
            refusals = 0;
            if let [OpResult::Delete { deleted: step, .. }] = reply.results.as_slice() {
                deleted += step;
            }
            let Some(end) = end else {
                let results = vec![OpResult::Delete { deleted, previous: Vec::new() }];
                return Ok(TxnReply { results, ..reply });
            };
            rest.start = end;
        }
    }
}
