//! Which [`Scope`]s the events concerned that have left a window.
//!
//! In a busy cluster the window is shorter than the time between bookmarks. A watch within one
//! scope has missed nothing unless one of its own events is gone, so it need not list again.

use std::{collections::HashMap, hash::BuildHasher, iter::once};

use kontiki_raft::types::Revision;

use super::{contents::node_of, event::Event};

/// More than the nodes and namespaces that Kubernetes supports.
const SCOPES_MAX: usize = 16 << 10;

/// A part of a resource that has all objects of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scope<'a> {
    Node(&'a str),
    Namespace(&'a str),
    /// One object without a namespace, such as a kubelet's own Node.
    Name(&'a str),
}

impl Scope<'_> {
    pub(super) fn all_of(event: &Event) -> impl Iterator<Item = Scope<'_>> {
        let nodes = once(&event.object).chain(&event.previous).filter_map(|object| node_of(object));
        let own = match event.object.namespace() {
            "" => Scope::Name(event.object.name()),
            namespace => Scope::Namespace(namespace),
        };
        nodes.map(Scope::Node).chain([own])
    }
}

#[derive(Default)]
pub(super) struct Dropped {
    /// Nothing is known of events up to this revision.
    since: Revision,
    /// By the hash of the scope. A collision costs a list at worst.
    last: HashMap<u64, Revision>,
}

impl Dropped {
    pub(super) fn since(since: Revision) -> Dropped {
        Dropped { since, last: HashMap::new() }
    }

    pub(super) fn add(&mut self, event: &Event) {
        for scope in Scope::all_of(event) {
            self.last.insert(self.last.hasher().hash_one(scope), event.revision);
        }
        if self.last.len() > SCOPES_MAX {
            *self = Dropped::since(event.revision);
        }
    }

    /// The revision after which no event of a scope was dropped.
    pub(super) fn last(&self, scope: Scope<'_>) -> Revision {
        self.last.get(&self.last.hasher().hash_one(scope)).copied().unwrap_or(self.since)
    }
}
