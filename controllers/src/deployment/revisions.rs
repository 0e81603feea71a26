//! The ReplicaSets of a Deployment: the new one, the old ones, and their revision numbers.
//!
//! A [`Revision`] is a cached ReplicaSet with a copy that the plan edits, or a ReplicaSet that the
//! plan creates.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, ReplicaSet, ReplicaSetSpec},
        core::v1::PodTemplateSpec,
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use kontiki_api::Object;

use super::{budget::Budget, hash, rollback};
use crate::action::{Action, EventNote, controller_reference};

pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// Annotations that are not copied from the Deployment to its ReplicaSets.
const NOT_COPIED: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    "deprecated.deployment.rollback.to",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    rollback::ROLLED_OUT,
    rollback::FROM,
    rollback::TO,
];
/// Maximum length of the revision history on a ReplicaSet.
const HISTORY_MAX: usize = 2_000;

/// One ReplicaSet and the changes that the plan makes.
pub(super) struct Revision<'a> {
    /// The cached version; `None` if the plan creates it.
    pub observed: Option<&'a ReplicaSet>,
    /// The version with the changes.
    pub edited: ReplicaSet,
}

impl Revision<'_> {
    /// `spec.replicas` with the changes.
    pub(super) fn replicas(&self) -> i32 {
        self.edited.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0)
    }

    /// Available pods, but no more than [`Revision::replicas`]: the status may lag behind a smaller
    /// size.
    pub(super) fn available(&self) -> i32 {
        let status = self.edited.status.as_ref();
        status.and_then(|status| status.available_replicas).unwrap_or(0).min(self.replicas())
    }

    /// `status.replicas`.
    pub(super) fn pods(&self) -> i32 {
        self.edited.status.as_ref().map_or(0, |status| status.replicas)
    }

    pub(super) fn resize(&mut self, replicas: i32, budget: &Budget) {
        self.edited.spec.get_or_insert_default().replicas = Some(replicas);
        self.annotate(DESIRED_REPLICAS, budget.replicas);
        self.annotate(MAX_REPLICAS, budget.max_total());
    }

    fn annotate(&mut self, name: &str, value: i32) {
        let annotations = self.edited.metadata.annotations.get_or_insert_default();
        annotations.insert(name.to_owned(), value.to_string());
    }

    /// An annotation as a number.
    pub(super) fn annotation(&self, name: &str) -> Option<i32> {
        self.edited.metadata.annotations.as_ref()?.get(name)?.parse().ok()
    }

    pub(super) fn revision(&self) -> i64 {
        let annotations = self.edited.metadata.annotations.as_ref();
        annotations.and_then(|all| all.get(REVISION)?.parse().ok()).unwrap_or(0)
    }

    pub(super) fn created(&self) -> Option<Timestamp> {
        self.edited.metadata.creation_timestamp.as_ref().map(|time| time.0)
    }

    pub(super) fn name(&self) -> &str {
        self.edited.name()
    }
}

/// The index of the ReplicaSet with a template. If no template is equal, they are compared without
/// zero values: after an upgrade the same template may be written differently, which must not start
/// a rollout.
fn newest(revisions: &[Revision<'_>], desired: &PodTemplateSpec) -> Option<usize> {
    let find = |same: &dyn Fn(&PodTemplateSpec) -> bool| {
        revisions.iter().position(|revision| {
            let spec = revision.edited.spec.as_ref();
            spec.and_then(|spec| spec.template.as_ref()).is_some_and(same)
        })
    };
    find(&|own| hash::same_template(own, desired)).or_else(|| {
        let desired = hash::without_zero_values(desired)?;
        find(&|own| hash::without_zero_values(own).as_ref() == Some(&desired))
    })
}

/// All ReplicaSets of a Deployment.
pub(super) struct Revisions<'a> {
    deployment: &'a Deployment,
    /// The ReplicaSet with the Deployment's current template.
    pub new: Option<Revision<'a>>,
    /// The other ReplicaSets, oldest first.
    pub old: Vec<Revision<'a>>,
    /// Whether the name of the new ReplicaSet is taken.
    pub collision: bool,
}

impl<'a> Revisions<'a> {
    /// Finds the new ReplicaSet among those of a Deployment.
    pub(super) fn classify(deployment: &'a Deployment, owned: &[&'a ReplicaSet]) -> Revisions<'a> {
        let template = deployment.spec.as_ref().map(|spec| &spec.template);
        let mut old: Vec<Revision<'a>> =
            owned.iter().map(|rs| Revision { observed: Some(rs), edited: (*rs).clone() }).collect();
        old.sort_by(|a, b| (a.created(), a.name()).cmp(&(b.created(), b.name())));
        let new = template.and_then(|desired| newest(&old, desired)).map(|index| old.remove(index));
        Revisions { deployment, new, old, collision: false }
    }

    /// All ReplicaSets, the new one last.
    pub(super) fn all(&self) -> impl Iterator<Item = &Revision<'a>> {
        self.old.iter().chain(&self.new)
    }

    /// The sizes of all ReplicaSets added up.
    pub(super) fn total(&self) -> i32 {
        self.all().map(Revision::replicas).sum()
    }

    /// The revision number of the new ReplicaSet.
    pub(super) fn new_revision(&self) -> i64 {
        let newest_old = self.old.iter().map(Revision::revision).max().unwrap_or(0);
        let own = self.new.as_ref().map_or(0, Revision::revision);
        own.max(newest_old.saturating_add(1))
    }

    /// Updates annotations and `minReadySeconds` of the new ReplicaSet. After an undo this gives an
    /// old ReplicaSet the highest revision.
    pub(super) fn sync_revision(&mut self) {
        let revision = self.new_revision();
        let Some(new) = &mut self.new else { return };
        let known = new.revision();
        let annotations = new.edited.metadata.annotations.get_or_insert_default();
        copy_annotations(self.deployment, annotations);
        if known < revision {
            let former = annotations.insert(REVISION.to_owned(), revision.to_string());
            if let Some(former) = former {
                let history = annotations.entry(REVISION_HISTORY.to_owned()).or_default();
                append_history(history, &former);
            }
        }
        let min_ready = self.deployment.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
        let spec = new.edited.spec.get_or_insert_default();
        if spec.min_ready_seconds.unwrap_or(0) != min_ready.unwrap_or(0) {
            spec.min_ready_seconds = min_ready;
        }
    }

    /// Adds a ReplicaSet for the Deployment's template if none has it.
    pub(super) fn ensure_new(
        &mut self,
        budget: &Budget,
        taken: impl Fn(&str) -> bool,
        now: Timestamp,
    ) {
        if self.new.is_some() {
            return;
        }
        let mut created = self.new_replica_set();
        if taken(created.name()) {
            self.collision = true;
            return;
        }
        // Used only to sort within this plan. The server sets its own.
        created.metadata.creation_timestamp = Some(Time(now));
        let mut revision = Revision { observed: None, edited: created };
        revision.resize(0, budget);
        self.new = Some(revision);
    }

    fn new_replica_set(&self) -> ReplicaSet {
        let deployment = self.deployment;
        let spec = deployment.spec.clone().unwrap_or_default();
        let collisions = deployment.status.as_ref().and_then(|status| status.collision_count);
        let hash = hash::compute(&spec.template, collisions);
        let mut template: PodTemplateSpec = spec.template;
        let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
        labels.insert(hash::LABEL.to_owned(), hash.clone());
        let labels = labels.clone();
        let mut selector = spec.selector;
        selector.match_labels.get_or_insert_default().insert(hash::LABEL.to_owned(), hash.clone());
        let mut annotations = BTreeMap::new();
        copy_annotations(deployment, &mut annotations);
        annotations.insert(REVISION.to_owned(), self.new_revision().to_string());
        ReplicaSet {
            metadata: ObjectMeta {
                name: Some(format!("{}-{hash}", deployment.name())),
                namespace: Some(deployment.namespace().to_owned()),
                labels: Some(labels),
                annotations: Some(annotations),
                owner_references: Some(vec![controller_reference(deployment)]),
                ..ObjectMeta::default()
            },
            spec: Some(ReplicaSetSpec {
                replicas: Some(0),
                min_ready_seconds: spec.min_ready_seconds,
                selector,
                template: Some(template),
            }),
            status: None,
        }
    }

    /// The writes for all ReplicaSets that changed.
    pub(super) fn writes(&self, deployment: &Deployment) -> Vec<Action> {
        self.new
            .iter()
            .chain(&self.old)
            .filter_map(|revision| write(deployment, revision))
            .collect()
    }
}

fn write(deployment: &Deployment, revision: &Revision<'_>) -> Option<Action> {
    let (name, to) = (revision.name(), revision.replicas());
    let Some(observed) = revision.observed else {
        let mut created = revision.edited.clone();
        created.metadata.creation_timestamp = None;
        let action = Action::create(&created).note_failure(EventNote::warning(
            deployment,
            "ReplicaSetCreateError",
            format!("Failed to create new replica set {name:?}: {{error}}"),
        ));
        let message = format!("Scaled up replica set {name} from 0 to {to}");
        let note = EventNote::normal(deployment, "ScalingReplicaSet", message);
        return Some(if to > 0 { action.note(note) } else { action });
    };
    let action = Action::update(observed, &revision.edited)?;
    let from = observed.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0);
    let direction = match to.cmp(&from) {
        std::cmp::Ordering::Greater => "up",
        std::cmp::Ordering::Less => "down",
        std::cmp::Ordering::Equal => return Some(action),
    };
    let message = format!("Scaled {direction} replica set {name} from {from} to {to}");
    Some(action.note(EventNote::normal(deployment, "ScalingReplicaSet", message)))
}

fn copy_annotations(deployment: &Deployment, annotations: &mut BTreeMap<String, String>) {
    for (name, value) in deployment.metadata.annotations.iter().flatten() {
        if !NOT_COPIED.contains(&name.as_str()) {
            annotations.insert(name.clone(), value.clone());
        }
    }
}

fn append_history(history: &mut String, former: &str) {
    if !history.is_empty() {
        history.push(',');
    }
    history.push_str(former);
    while history.len() > HISTORY_MAX {
        match history.find(',') {
            Some(comma) => history.drain(..=comma),
            None => break,
        };
    }
}
