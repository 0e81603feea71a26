//! The state that the servers share: the objects in each server's files, and the results of
//! applying them.
//!
//! This is a stored format. New fields need a default.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{folder::Folder, id::Id};

const MESSAGE_BYTES_MAX: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ledger {
    /// The servers that have or had files, by name.
    pub(crate) servers: BTreeMap<String, Server>,
    pub(crate) records: BTreeMap<Id, Record>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Server {
    pub(crate) prunes: bool,
    pub(crate) files: BTreeMap<String, Claim>,
}

/// One server's version of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    /// The file's objects, with their digests.
    pub(crate) objects: BTreeMap<Id, String>,
    /// Objects that have disappeared from the file, possibly by accident. They are not pruned.
    pub(crate) held: BTreeSet<Id>,
    /// The file's last object. If a later version still contains this object, the file was not
    /// truncated before that point.
    last: Option<Id>,
    /// Whether the folder of the file is gone or has no manifests.
    pub(crate) missing: bool,
    /// The reason why the file cannot be read.
    pub(crate) error: Option<String>,
}

/// The last attempt by any server to apply an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) file: String,
    pub(crate) digest: String,
    pub(crate) error: Option<String>,
    /// The prune annotation from the file. Other clients can change the live object's annotation,
    /// so that annotation can only prevent a deletion.
    pub(crate) prune: Option<bool>,
    /// The object's API path, once it has been applied.
    pub(crate) path: Option<String>,
    /// The object's UID, if applying a manifest created it. Only objects with a recorded UID are
    /// ever pruned.
    pub(crate) created: Option<String>,
}

/// Formats an error for the ledger, shortening it if necessary.
pub(crate) fn message(error: &anyhow::Error) -> String {
    let text = format!("{error:#}").replace('\n', " ");
    if text.len() <= MESSAGE_BYTES_MAX {
        return text;
    }
    // The middle is cut out, because long messages quote a value there and give the reason at the
    // end.
    let head = text.floor_char_boundary(MESSAGE_BYTES_MAX / 2);
    let tail = text.floor_char_boundary(text.len() - MESSAGE_BYTES_MAX / 2);
    format!("{} ... {}", &text[..head], &text[tail..])
}

impl Claim {
    fn ids(&self) -> impl Iterator<Item = &Id> {
        self.objects.keys().chain(&self.held)
    }
}

impl Ledger {
    /// Returns all claims, each with its server name and file name.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&str, &str, &Claim)> {
        self.servers.iter().flat_map(|(name, server)| {
            server.files.iter().map(|(file, claim)| (name.as_str(), file.as_str(), claim))
        })
    }

    pub(crate) fn claimed(&self) -> BTreeSet<Id> {
        self.claims().flat_map(|(_, _, claim)| claim.ids().cloned()).collect()
    }

    /// Returns whether an object is to be deleted once no file has it.
    pub(crate) fn is_prunable(&self, id: &Id) -> bool {
        let by_flag = !self.servers.is_empty() && self.servers.values().all(|server| server.prunes);
        self.records.get(id).is_some_and(|record| {
            record.created.is_some() && record.prune.unwrap_or(by_flag && !id.holds_data())
        })
    }

    /// Forgets the servers that are not in `members`, and the objects that only those servers had.
    /// The objects stay in the cluster.
    pub(crate) fn retain_servers(&mut self, members: &BTreeSet<String>) {
        let before = self.claimed();
        self.servers.retain(|name, _| members.contains(name));
        for id in before.difference(&self.claimed()) {
            self.records.remove(id);
        }
    }

    /// Replaces the claims of a server.
    pub(crate) fn claim(&mut self, server: &str, prunes: bool, folder: &Folder) {
        if folder.files.is_empty() && !self.servers.contains_key(server) {
            return;
        }
        let empty = Server { prunes, files: BTreeMap::new() };
        let former = self.servers.insert(server.to_owned(), empty).unwrap_or_default().files;
        let contents = folder.files.values().flat_map(|file| &file.contents);
        let present: BTreeSet<&Id> = contents
            .flat_map(|contents| &contents.documents)
            .map(|document| &document.id)
            .collect();
        let mut files = BTreeMap::new();
        for name in BTreeSet::from_iter(folder.files.keys().chain(former.keys())) {
            let (mut claim, is_whole) = read_claim(folder, name);
            let has_end = |previous: &Claim| {
                previous.last.as_ref().is_some_and(|id| claim.objects.contains_key(id))
            };
            if let Some(former) = former.get(name).filter(|former| !is_whole && !has_end(former)) {
                let lost = former.ids().filter(|id| !present.contains(id));
                let held = lost.filter(|id| claim.error.is_some() || self.is_prunable(id));
                claim.held = held.cloned().collect();
                if !claim.held.is_empty() {
                    claim.last.clone_from(&former.last);
                }
            }
            if !claim.missing || !claim.held.is_empty() {
                files.insert(name.clone(), claim);
            }
        }
        self.servers.insert(server.to_owned(), Server { prunes, files });
    }

    /// Forgets the objects that are no longer in any file and are not to be pruned.
    pub(crate) fn release(&mut self) {
        let mut kept = self.claimed();
        kept.extend(self.records.keys().filter(|id| self.is_prunable(id)).cloned());
        self.records.retain(|id, _| kept.contains(id));
    }

    /// Records an attempt that began when the object's record was `before`.
    pub(crate) fn record(&mut self, id: &Id, before: Option<&Record>, mut attempt: Record) {
        match self.records.get(id) {
            Some(current) => {
                attempt.path = attempt.path.or_else(|| current.path.clone());
                attempt.created = attempt.created.or_else(|| current.created.clone());
            }
            // Another server has deleted the object, possibly after this attempt. Recording nothing
            // causes a retry.
            None if before.is_some() && attempt.created.is_none() => return,
            None => {}
        }
        self.records.insert(id.clone(), attempt);
    }

    /// Records an attempt to delete an object, unless a file has created it again meanwhile.
    pub(crate) fn record_deletion(&mut self, id: &Id, uid: &str, error: Option<String>) {
        match self.records.get_mut(id).filter(|record| record.created.as_deref() == Some(uid)) {
            Some(record) if error.is_some() => record.error = error,
            Some(_) => drop(self.records.remove(id)),
            None => {}
        }
    }
}

/// Returns the claim for a file in the folder, and whether the claim is known to be complete.
fn read_claim(folder: &Folder, name: &str) -> (Claim, bool) {
    match folder.files.get(name).map(|file| &file.contents) {
        None => (Claim { missing: true, ..Claim::default() }, !folder.may_hide(name)),
        Some(Err(error)) => (Claim { error: Some(message(error)), ..Claim::default() }, false),
        Some(Ok(contents)) => {
            let documents = &contents.documents;
            let objects = documents
                .iter()
                .map(|document| (document.id.clone(), document.digest.clone()))
                .collect();
            let last = documents.last().map(|document| document.id.clone());
            (Claim { objects, last, ..Claim::default() }, contents.is_closed)
        }
    }
}
