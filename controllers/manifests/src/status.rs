//! Shows the state of each file in a ConfigMap. No decision depends on these ConfigMaps.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_api::Object;
use kontiki_base::digest::sha256_hex;
use kontiki_client::{Client, ListOptions, client};
use kontiki_json::{Value, json};

use crate::{id::Id, ledger::Ledger, plan::Plan, requests};

const NAMESPACE: &str = "kube-system";
/// The label whose value is the file's state.
const LABEL: &str = "kontiki.dev/manifest";
const NOTES_MAX: usize = 20;

/// The state of a file. If several states apply, the last variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Applied,
    Pruning,
    Pending,
    Incomplete,
    Failed,
    Conflict,
    Invalid,
}

#[derive(Default)]
pub(crate) struct Status<'a> {
    servers: Vec<&'a str>,
    objects: BTreeSet<&'a Id>,
    notes: BTreeSet<(State, String)>,
}

impl Status<'_> {
    pub(crate) fn state(&self) -> State {
        self.notes.last().map_or(State::Applied, |(state, _)| *state)
    }

    pub(crate) fn message(&self) -> String {
        let notes = self.notes.iter().rev().take(NOTES_MAX);
        Vec::from_iter(notes.map(|(_, note)| note.as_str())).join("\n")
    }

    fn config_map(&self, file: &str) -> Value {
        let state = format!("{:?}", self.state());
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name(file), "labels": {LABEL: state}},
            "data": {
                "file": file,
                "state": state,
                "message": self.message(),
                "servers": self.servers.join(","),
                "objects": Vec::from_iter(self.objects.iter().map(|id| id.to_string())).join("\n"),
            },
        })
    }
}

pub(crate) fn file_statuses(ledger: &Ledger) -> BTreeMap<&str, Status<'_>> {
    let plan = Plan::new(ledger);
    let mut files: BTreeMap<&str, Status<'_>> = BTreeMap::new();
    for (server, file, claim) in ledger.claims() {
        let Status { servers, objects, notes } = files.entry(file).or_default();
        servers.push(server);
        objects.extend(claim.objects.keys().chain(&claim.held));
        if let Some(error) = &claim.error {
            notes.insert((State::Invalid, format!("on {server}: {error}")));
        } else if !claim.held.is_empty() {
            let reason = if claim.missing {
                "its folder has no manifests; to delete its objects, put a file .keep there"
            } else {
                "its end is missing; to delete the objects that were there, end it with a line `...`"
            };
            notes.insert((State::Incomplete, format!("on {server}: {reason}")));
        }
        if let Some(sides) = plan.file_conflicts.get(file) {
            notes.insert((State::Conflict, format!("the file differs between {sides}")));
        } else {
            notes.extend(claim.objects.iter().filter_map(|(id, digest)| note(&plan, id, digest)));
        }
    }
    for (id, record) in plan.removed() {
        files.entry(&record.file).or_default().notes.insert(match &record.error {
            Some(error) => (State::Failed, format!("{id} is to be deleted: {error}")),
            None => (State::Pruning, format!("{id} is to be deleted")),
        });
    }
    files
}

fn note(plan: &Plan<'_>, id: &Id, digest: &str) -> Option<(State, String)> {
    Some(match (plan.object_conflicts.get(id), plan.attempt(id, digest)) {
        (Some(sides), _) => (State::Conflict, format!("{id} differs between {sides}")),
        (None, Some(record)) => (State::Failed, format!("{id}: {}", record.error.as_ref()?)),
        (None, None) => (State::Pending, format!("{id} waits for the objects before it")),
    })
}

/// Returns the name of a file's ConfigMap. A hash distinguishes files whose names differ only in
/// characters that a ConfigMap name cannot contain.
fn name(file: &str) -> String {
    let plain = |character: char| {
        if character.is_ascii_alphanumeric() { character.to_ascii_lowercase() } else { '-' }
    };
    let readable: String = file.chars().take(100).map(plain).collect();
    format!("manifest-{readable}-{}", &sha256_hex(file)[..8])
}

/// Updates the ConfigMaps that differ from `files`. A server that writes an outdated state corrects
/// it in its next pass.
pub(crate) async fn publish(client: &Client, files: &BTreeMap<&str, Status<'_>>) -> Result<()> {
    let path = |file: &str| client::path::<ConfigMap>(Some(NAMESPACE), &name(file), "");
    let options = ListOptions::namespace(NAMESPACE).labels(LABEL);
    let mut shown = BTreeMap::new();
    for existing in client.list::<ConfigMap>(&options).await?.items {
        // The name must match too, so that a user's ConfigMap with our label is never deleted.
        let file = existing.data.as_ref().and_then(|data| data.get("file"));
        if let Some(file) = file.filter(|file| name(file) == existing.name()).cloned() {
            shown.insert(file, existing);
        }
    }
    let mut outcome = Ok(());
    for (file, status) in files {
        let wanted = status.config_map(file);
        let old = shown.remove(*file).map(|old| old.to_value()).unwrap_or_default();
        if old["data"] != wanted["data"] || old["metadata"]["labels"][LABEL] != old["data"]["state"]
        {
            let written = requests::apply(client, &path(file), &wanted.to_vec()).await;
            outcome = outcome.and(written.map(drop));
        }
    }
    for (file, old) in shown {
        outcome = outcome.and(requests::delete(client, &path(&file), old.uid()).await);
    }
    outcome
}
