//! Owner references between objects of all cached kinds.
//!
//! An entry holds the metadata that garbage collection and look-ups by owner need.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kontiki_client::Interner;

use super::{Key, Kind};

/// The metadata of one object.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub kind: Kind,
    pub key: Key,
    pub uid: String,
    pub resource_version: String,
    pub owners: Arc<Vec<OwnerReference>>,
    pub finalizers: Vec<String>,
    /// Whether its deletion was requested.
    pub deleting: bool,
}

impl Entry {
    /// Whether a finalizer is set.
    pub fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|present| present == finalizer)
    }
}

/// Identifies an entry; all indexes share it.
type Id = Arc<(Kind, Key)>;

/// All entries, with the edges from owners to dependents.
#[derive(Default)]
pub struct Graph {
    /// Boxed, because about half of the slots of a B-tree are empty.
    entries: BTreeMap<Id, Box<Entry>>,
    by_uid: HashMap<String, Id>,
    dependents: HashMap<String, BTreeSet<Id>>,
    uncontrolled: BTreeSet<Id>,
    owners: Interner<Vec<OwnerReference>>,
}

impl Graph {
    /// The entry of an object.
    pub fn get(&self, kind: Kind, key: &Key) -> Option<&Entry> {
        self.by_id(&(kind, key.clone()))
    }

    fn by_id(&self, id: &(Kind, Key)) -> Option<&Entry> {
        self.entries.get(id).map(Box::as_ref)
    }

    pub fn by_uid(&self, uid: &str) -> Option<&Entry> {
        self.by_uid.get(uid).and_then(|id| self.by_id(id))
    }

    /// The objects that name `uid` as an owner.
    pub fn dependents<'a>(&'a self, uid: &str) -> impl Iterator<Item = &'a Entry> {
        self.dependents.get(uid).into_iter().flatten().filter_map(|id| self.by_id(id))
    }

    /// The keys of one kind in one namespace that no owner controls.
    pub fn uncontrolled<'a>(
        &'a self,
        kind: Kind,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Key> {
        self.uncontrolled
            .range((kind, Key::new(namespace, ""))..)
            .map(Arc::as_ref)
            .take_while(move |(other, key)| *other == kind && key.namespace == namespace)
            .map(|(_, key)| key)
    }

    pub fn by_kind(&self, kind: Kind) -> impl Iterator<Item = &Entry> {
        let entries = self.entries.range((kind, Key::new("", ""))..);
        entries.map(|(_, entry)| &**entry).take_while(move |entry| entry.kind == kind)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().map(Box::as_ref)
    }

    /// Inserts or replaces an entry.
    pub fn upsert(&mut self, kind: Kind, key: &Key, metadata: &ObjectMeta) {
        let entry = Entry {
            kind,
            key: key.clone(),
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: metadata.resource_version.clone().unwrap_or_default(),
            owners: self.owners.intern(metadata.owner_references.as_ref()),
            finalizers: metadata.finalizers.clone().unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
        };
        let id = (kind, key.clone());
        if let Some(known) = self.entries.get_mut(&id) {
            // Most changes affect no index.
            if known.uid == entry.uid && known.owners == entry.owners {
                **known = entry;
                return;
            }
            self.remove(kind, key);
        }
        let id = Arc::new(id);
        for owner in entry.owners.iter() {
            self.dependents.entry(owner.uid.clone()).or_default().insert(id.clone());
        }
        if !entry.owners.iter().any(|owner| owner.controller == Some(true)) {
            self.uncontrolled.insert(id.clone());
        }
        self.by_uid.insert(entry.uid.clone(), id.clone());
        self.entries.insert(id, Box::new(entry));
    }

    pub fn remove(&mut self, kind: Kind, key: &Key) -> Option<Entry> {
        let id = (kind, key.clone());
        let entry = self.entries.remove(&id)?;
        self.by_uid.remove(&entry.uid);
        self.uncontrolled.remove(&id);
        for owner in entry.owners.iter() {
            if let Some(ids) = self.dependents.get_mut(&owner.uid) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.dependents.remove(&owner.uid);
                }
            }
        }
        Some(*entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_follow_changes_of_uid_and_owners() {
        let (mut graph, key) = (Graph::default(), Key::new("a", "web"));
        let steps =
            [("1", None), ("1", None), ("1", Some("x")), ("1", Some("y")), ("2", Some("y"))];
        for (version, (uid, owner)) in steps.into_iter().enumerate() {
            let reference = |uid: &str| {
                let controller = Some(true);
                vec![OwnerReference {
                    uid: uid.to_owned(),
                    controller,
                    ..OwnerReference::default()
                }]
            };
            let metadata = ObjectMeta {
                uid: Some(uid.to_owned()),
                resource_version: Some(version.to_string()),
                owner_references: owner.map(reference),
                ..ObjectMeta::default()
            };
            graph.upsert(Kind::Pod, &key, &metadata);
            assert_eq!(graph.by_uid(uid).unwrap().resource_version, version.to_string());
            assert_eq!(graph.by_uid.len(), 1);
            for other in ["x", "y"] {
                assert_eq!(graph.dependents(other).count(), usize::from(owner == Some(other)));
            }
            assert_eq!(graph.uncontrolled(Kind::Pod, "a").count(), usize::from(owner.is_none()));
        }
    }
}
