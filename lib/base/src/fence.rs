//! Fencing tokens: the leadership under which a component writes.
//!
//! A component that leads carries the identity of its leadership with every write. The store
//! compares it when the write is applied, so a deposed leader's late write is refused instead of
//! racing its successor.

use serde::{Deserialize, Serialize};

/// The store's leader in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fence {
    /// Raft term of the leadership (Raft paper, section 5.1).
    pub term: u64,
    /// The member that leads in that term.
    pub member: u64,
}

impl std::fmt::Display for Fence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "term {} of member {:x}", self.term, self.member)
    }
}

/// Asks for watch bookmarks whenever the client waits for a revision, instead of once a minute.
///
/// A request extension of in-process clients: their caches learn from it that they have passed a
/// revision even where nothing of their kind was written.
#[derive(Clone, Debug)]
pub struct PromptBookmarks {
    /// The highest revision that the client has waited for.
    pub awaited: tokio::sync::watch::Receiver<u64>,
}
