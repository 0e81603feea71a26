//! A plan as it is printed: an entry for each object, and a summary.

use kontiki_api::meta;
use kontiki_command::render::{count, qualified_name, some_of};
use kontiki_json::Value;
use serde::Serialize;

use super::dry_run::Planned;
use crate::{diff, diff::Change, placement::Placement};

/// What would be done to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    Create,
    Change,
    Unchanged,
}

#[derive(Debug, Serialize)]
pub(super) struct Entry {
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    pub(super) action: Action,
    changes: Vec<Change>,
    /// A new object after defaults and admission.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pods: Option<Placement>,
    /// Why admission would refuse its pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) refused: Option<String>,
    pub(super) notes: Vec<String>,
}

impl Entry {
    pub(super) fn new(planned: &Planned) -> Entry {
        let Planned { live, object, note } = planned;
        let changes = live.as_ref().map(|live| diff::changes(live, object));
        Entry {
            name: qualified_name(object),
            namespace: meta::namespace(object).to_owned(),
            action: match &changes {
                None => Action::Create,
                Some(changes) if changes.is_empty() => Action::Unchanged,
                Some(_) => Action::Change,
            },
            changes: changes.unwrap_or_default(),
            object: live.is_none().then(|| diff::masked(object)),
            pods: None,
            refused: None,
            notes: note.iter().cloned().collect(),
        }
    }

    fn render(&self) -> String {
        let verb = if self.action == Action::Create { "create" } else { "change" };
        let place = if self.namespace.is_empty() { "" } else { " in " };
        let mut text = format!("{verb} {}{place}{}\n", self.name, self.namespace);
        text.extend(self.changes.iter().map(|change| change.render("  ")));
        let pods = self.pods.iter().flat_map(pod_lines);
        let refused = self.refused.iter().map(|why| format!("! pods would be refused: {why}"));
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        text.extend(pods.chain(refused).chain(notes).map(|line| format!("  {line}\n")));
        text
    }

    fn has_pods_that_cannot_start(&self) -> bool {
        self.refused.is_some() || self.pods.as_ref().is_some_and(|pods| pods.unschedulable > 0)
    }
}

fn pod_lines(pods: &Placement) -> Vec<String> {
    let node = |(node, pods): (&String, &usize)| match pods {
        1 => node.clone(),
        _ => format!("{node} ({pods})"),
    };
    let nodes: Vec<String> = pods.nodes.iter().map(node).collect();
    let parts = [
        (pods.kept, "kept".to_owned()),
        (pods.deleted, "deleted".to_owned()),
        (pods.skipped, "not simulated".to_owned()),
        (pods.scheduled(), format!("new on {}", some_of(&nodes))),
    ];
    let parts = parts.iter().filter(|(number, _)| *number > 0);
    let parts: Vec<String> = parts.map(|(number, what)| format!("{number} {what}")).collect();
    let mut lines = Vec::new();
    if !parts.is_empty() {
        lines.push(format!("pods: {}", parts.join(", ")));
    } else if pods.unschedulable == 0 {
        lines.push("pods: none".to_owned());
    }
    if pods.preempted > 0 {
        let names = if pods.victims.is_empty() { "" } else { ": " };
        let (number, victims) = (count(pods.preempted, "pod"), some_of(&pods.victims));
        lines.push(format!("! {number} would be preempted{names}{victims}"));
    }
    if pods.unschedulable > 0 {
        lines.push(format!(
            "! {} would get no node: {}",
            count(pods.unschedulable, "pod"),
            pods.message
        ));
        lines.extend(pods.rejection_lines().iter().map(|line| format!("    {line}")));
    }
    lines
}

/// Objects that would not change are only counted.
pub(super) fn render(entries: &[Entry], errors: usize) -> String {
    let changed = entries.iter().filter(|entry| entry.action != Action::Unchanged);
    let mut text: String = changed.map(Entry::render).collect();
    if !text.is_empty() {
        text.push('\n');
    }
    let [create, change, unchanged] = [Action::Create, Action::Change, Action::Unchanged]
        .map(|action| entries.iter().filter(|entry| entry.action == action).count());
    text.push_str(&format!("{create} to create, {change} to change, {unchanged} unchanged"));
    if errors > 0 {
        text.push_str(&format!(", {errors} failed"));
    }
    let waiting = entries.iter().filter(|entry| entry.has_pods_that_cannot_start()).count();
    if waiting > 0 {
        text.push_str(&format!("; pods of {} would not start", count(waiting, "object")));
    }
    text + ".\n"
}
