//! Turns a copied state into the first member of a new generation.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::ControlFlow,
    path::Path,
};

use openraft::{Membership, storage::RaftLogStorage};

use super::Restored;
use crate::{
    codec,
    identity::{ClusterIdentity, new_identity},
    log::LogStore,
    mvcc::{Overlay, Space, View, keys, record::Header},
    raft_types::{MemberNode, StoredMembership, Vote},
    state::{AppliedEntry, StateDb},
    types::Revision,
};

/// By how much the revision is raised: more than could have been written after the backup, or lost
/// with the other members.
const REVISION_LEAP: u64 = 1_000_000_000;

/// Turns the state in the directory of a store, which has no log yet, into the first member of a
/// new generation of the cluster.
pub(super) fn perform(store: &Path, before: ClusterIdentity, name: &str) -> io::Result<Restored> {
    perform_above(store, before, name, Revision(0))
}

/// Like [`perform`], with a revision that is also far above `known`.
pub(super) fn perform_above(
    store: &Path,
    before: ClusterIdentity,
    name: &str,
    known: Revision,
) -> io::Result<Restored> {
    let after = before.successor();
    let db = StateDb::open_current(&store.join("state"))?;
    let log = LogStore::open(&store.join("log"))?;
    let member = new_identity(&log, after)?;
    let entry = AppliedEntry::load(&db.read())?;
    let Some(last) = entry.log_id else {
        return Err(io::Error::other("nothing was ever applied to it"));
    };
    let node = MemberNode { name: name.to_owned(), ..MemberNode::default() };
    let membership =
        Membership::new(vec![BTreeSet::from([member.0])], BTreeMap::from([(member.0, node)]))
            .map_err(io::Error::other)?;
    let membership = StoredMembership::new(Some(last), membership);
    let (previous, header) = {
        let view = db.live();
        let previous = Header::load(&view)?;
        let mut header = previous;
        header.revision = Revision(previous.revision.max(known).0 + REVISION_LEAP);
        header.compact_revision = header.revision;
        let mut overlay = Overlay::new(&view);
        header.store(&mut overlay);
        // The members that wait for these replies are gone.
        for key in remembered_replies(&view)? {
            overlay.remove(Space::Meta, key);
        }
        let entry = AppliedEntry { membership, ..entry };
        overlay.put(Space::Meta, keys::APPLIED.to_vec(), codec::seal(&entry));
        db.write(overlay.into_writes().into_records())?;
        (previous, header)
    };
    db.flush()?;
    // Elections continue after the last term.
    let vote = Vote::new(last.committed_leader_id().term, member.0);
    futures::executor::block_on(log.clone().save_vote(&vote))?;
    log.close();
    Ok(Restored {
        member,
        cluster: after.id,
        generation: after.generation,
        before: previous.revision,
        revision: header.revision,
    })
}

fn remembered_replies(view: &impl View) -> io::Result<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    let end = keys::prefix_end(&[keys::REPLY]);
    view.walk(Space::Meta, &[keys::REPLY], end.as_deref(), &mut |key, _| {
        found.push(key.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
