//! Remembers replies, so that a proposal that arrives twice is applied once.
//!
//! For each member, the replies since its last restart are kept, from the oldest one that it still
//! waits for. They are replicated state, so that every member, including one that was restored from
//! a snapshot, decides alike whether a proposal is new.
//!
//! The replies to one member's proposals in one batch of entries are stored as one record, which is
//! deleted when the last of them is forgotten. Members may apply entries in different batches, but
//! remember the same replies.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    ops::ControlFlow,
};

use serde::{Deserialize, Serialize};

use super::{
    keys,
    view::{Overlay, Space, View},
};
use crate::{
    codec,
    command::{Identity, Reply},
    error::{CommandError, Corrupt},
    types::MemberId,
};

const WHAT: &str = "a remembered reply";

/// Remembered replies of all members, mirrored in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(BTreeMap<MemberId, Session>);

#[derive(Clone, Debug, Default)]
struct Session {
    boot: u64,
    oldest_pending: u64,
    replies: BTreeMap<u64, RememberedReply>,
    /// Records by the log index at which they begin, with the number of their replies that are
    /// still remembered.
    records: BTreeMap<u64, u32>,
    /// The record of the current batch.
    open: Option<OpenRecord>,
}

#[derive(Clone, Debug)]
struct RememberedReply {
    /// The record that it is stored in.
    record: u64,
    /// The reply as it is stored.
    reply: Box<[u8]>,
}

#[derive(Clone, Debug)]
struct OpenRecord {
    record: u64,
    bytes: Vec<u8>,
}

/// One reply within a record.
#[derive(Serialize, Deserialize)]
struct StoredReply<'b> {
    sequence: u64,
    oldest_pending: u64,
    #[serde(borrow, with = "serde_bytes")]
    reply: &'b [u8],
}

/// The result of checking a proposal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProposalCheck {
    /// It is new: apply it.
    New,
    /// It was applied before, with this reply.
    Repeated(Reply),
}

impl Sessions {
    /// Loads all remembered replies.
    pub(crate) fn load(view: &impl View) -> io::Result<Sessions> {
        let mut sessions = Sessions::default();
        let mut problem = None;
        let end = keys::prefix_end(&[keys::REPLY]);
        view.walk(Space::Meta, &[keys::REPLY], end.as_deref(), &mut |key, value| match sessions
            .restore(key, value)
        {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                problem = Some(error);
                ControlFlow::Break(())
            }
        })?;
        if let Some(error) = problem {
            return Err(error.into());
        }
        for session in sessions.0.values_mut() {
            session.prune();
        }
        Ok(sessions)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), Corrupt> {
        let (member, boot, record) = keys::parse_reply(key)?;
        let bytes: serde_bytes::ByteBuf = codec::unseal(WHAT, value)?;
        let session = self.0.entry(member).or_default();
        session.boot = boot;
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let (stored, behind) = postcard::take_from_bytes::<StoredReply<'_>>(rest)
                .map_err(|error| Corrupt::new(WHAT, error.to_string()))?;
            rest = behind;
            session.oldest_pending = session.oldest_pending.max(stored.oldest_pending);
            session.insert(stored.sequence, RememberedReply { record, reply: stored.reply.into() });
        }
        Ok(())
    }

    pub(crate) fn check(&self, identity: &Identity) -> io::Result<ProposalCheck> {
        #[cfg(test)]
        if crate::sim::is_mutated(crate::sim::Mutation::Forgetful) {
            return Ok(ProposalCheck::New);
        }
        let Some(session) = self.0.get(&identity.member) else { return Ok(ProposalCheck::New) };
        if identity.boot > session.boot {
            return Ok(ProposalCheck::New);
        }
        let outdated = CommandError::Outdated {
            member: identity.member,
            boot: identity.boot,
            sequence: identity.sequence,
        };
        if identity.boot < session.boot || identity.sequence < session.oldest_pending {
            return Ok(ProposalCheck::Repeated(Reply::Refused(outdated)));
        }
        match session.replies.get(&identity.sequence) {
            Some(remembered) => postcard::from_bytes(&remembered.reply)
                .map(ProposalCheck::Repeated)
                .map_err(|error| Corrupt::new(WHAT, error.to_string()).into()),
            None => Ok(ProposalCheck::New),
        }
    }

    /// Remembers the reply to a new proposal, whose entry has this index, and forgets those that
    /// its member does not wait for any more. Stored by [`Sessions::store`].
    pub(crate) fn remember<V: View>(
        &mut self,
        identity: &Identity,
        index: u64,
        reply: &Reply,
        overlay: &mut Overlay<'_, V>,
    ) {
        let session = match self.0.entry(identity.member) {
            Entry::Vacant(vacant) => vacant.insert(Session::default()),
            Entry::Occupied(occupied) => occupied.into_mut(),
        };
        let boot = session.boot;
        let finished = if identity.boot > boot {
            let before = Session { boot: identity.boot, ..Session::default() };
            std::mem::replace(session, before).records.into_keys().collect()
        } else {
            session.oldest_pending = session.oldest_pending.max(identity.oldest_pending);
            session.prune()
        };
        for record in finished {
            overlay.remove(Space::Meta, keys::reply(identity.member, boot, record));
        }
        session.oldest_pending = session.oldest_pending.max(identity.oldest_pending);
        session.add(identity.sequence, index, reply);
    }

    /// Stores the replies that were remembered since the last call: at the end of every batch.
    pub(crate) fn store<V: View>(&mut self, overlay: &mut Overlay<'_, V>) {
        for (member, session) in &mut self.0 {
            if let Some(open) = session.open.take()
                && session.records.contains_key(&open.record)
            {
                let key = keys::reply(*member, session.boot, open.record);
                overlay.put(Space::Meta, key, codec::seal(&serde_bytes::ByteBuf::from(open.bytes)));
            }
        }
    }

    /// Replies remembered for a member.
    #[cfg(test)]
    pub(crate) fn remembered(&self, member: MemberId) -> Vec<(u64, Vec<u8>)> {
        let replies = self.0.get(&member).into_iter().flat_map(|session| &session.replies);
        replies.map(|(sequence, remembered)| (*sequence, remembered.reply.to_vec())).collect()
    }
}

impl Session {
    fn add(&mut self, sequence: u64, index: u64, reply: &Reply) {
        let reply = postcard::to_vec(reply).expect("encoding into memory cannot fail");
        let stored = StoredReply { sequence, oldest_pending: self.oldest_pending, reply: &reply };
        let open = self.open.take().unwrap_or(OpenRecord { record: index, bytes: Vec::new() });
        let record = open.record;
        let bytes = codec::append(&stored, open.bytes);
        self.open = Some(OpenRecord { record, bytes });
        self.insert(sequence, RememberedReply { record, reply: reply.into() });
    }

    fn insert(&mut self, sequence: u64, remembered: RememberedReply) {
        *self.records.entry(remembered.record).or_insert(0) += 1;
        self.replies.insert(sequence, remembered);
    }

    /// Forgets replies that the member does not wait for, and returns the records that have none
    /// left.
    fn prune(&mut self) -> Vec<u64> {
        let mut finished = Vec::new();
        while let Some(first) = self.replies.first_entry()
            && *first.key() < self.oldest_pending
        {
            let record = first.remove().record;
            if let Some(left) = self.records.get_mut(&record) {
                *left -= 1;
                if *left == 0 {
                    self.records.remove(&record);
                    finished.push(record);
                }
            }
        }
        finished
    }
}
