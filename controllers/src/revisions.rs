//! ControllerRevisions: the history of the pod templates of a StatefulSet or DaemonSet.
//!
//! A revision holds the patch that restores `spec.template` of its owner ([`data`]), which is what
//! `kubectl rollout undo` sends. The current template has the highest number. If an old template
//! becomes current again, its revision gets a new number.

mod data;

use k8s_openapi::{
    api::core::v1::PodTemplateSpec,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use kontiki_api::{
    Object,
    selector::labels,
    typed::{self, DecodeError},
};
use kontiki_json::{Value, json};

pub(crate) use self::data::safe_encode;
use crate::{
    action::{Action, Target, controller_reference},
    cluster_cache::{ClusterCache, ControllerRevision, Key, Kind},
    pods,
};

/// The label with the hash of a revision of a StatefulSet.
pub(crate) const HASH_LABEL: &str = "controller.kubernetes.io/hash";
/// The label that names a pod's revision. Revisions of DaemonSets have it as well.
pub(crate) const POD_LABEL: &str = "controller-revision-hash";
/// The longest part of an owner's name in the name of its revisions.
const PREFIX_MAX: usize = 223;

/// The revisions of one owner.
pub(crate) struct Revisions<'a> {
    /// The revisions, lowest number first.
    pub all: Vec<&'a ControllerRevision>,
    /// Adopts revisions without a controller. No other write of a revision may be in the same plan.
    pub adoptions: Vec<Action>,
}

/// The revision of the current template.
#[derive(Debug)]
pub(crate) struct Current {
    pub name: String,
    /// The hash in its name and label.
    pub hash: String,
    /// `status.collisionCount` of the owner: how many names were taken.
    pub collision_count: i32,
    /// The write that creates or renumbers the revision, if needed.
    pub write: Option<Action>,
}

impl<'a> Revisions<'a> {
    /// The revisions that the owner controls, and those without a controller that it adopts.
    ///
    /// Fails if one cannot be decoded. It may have the current template; without it a rollout would
    /// start.
    pub(crate) fn new<T: Object>(
        cache: &'a ClusterCache,
        owner: &'a T,
        selector: &LabelSelector,
    ) -> Result<Revisions<'a>, String> {
        let own = cache.graph.dependents(owner.uid());
        let mut own = own.filter(|entry| entry.kind == Kind::ControllerRevision);
        if let Some(entry) = own.find(|entry| cache.unreadable.contains(entry.kind, &entry.key)) {
            return Err(format!("its ControllerRevision {} cannot be decoded", entry.key.name));
        }
        let is_selected = |revision: &&ControllerRevision| {
            !labels::is_empty(selector) && labels::matches(selector, &revision.metadata().labels)
        };
        let mut all: Vec<&ControllerRevision> = cache
            .owned::<ControllerRevision>(owner.uid())
            .map(|revision| &**revision)
            .filter(|revision| pods::is_controlled_by(revision.metadata(), owner.uid()))
            .filter(is_selected)
            .collect();
        let mut adoptions = Vec::new();
        if !owner.is_deleting() {
            let orphans = cache.graph.uncontrolled(Kind::ControllerRevision, owner.namespace());
            let orphans = orphans.filter_map(|key| cache.controller_revisions.get(key));
            for orphan in orphans.map(|orphan| &**orphan).filter(is_selected) {
                if !orphan.is_deleting() {
                    adoptions.extend(adopt(owner, orphan));
                    all.push(orphan);
                }
            }
        }
        all.sort_by_key(|revision| {
            let created = revision.metadata().creation_timestamp.as_ref().map(|time| time.0);
            (number(revision), created, revision.name())
        });
        Ok(Revisions { all, adoptions })
    }

    pub(crate) fn find(&self, name: &str) -> Option<&'a ControllerRevision> {
        self.all.iter().copied().find(|revision| revision.name() == name)
    }

    /// Finds or creates the revision of the owner's `spec.template`.
    ///
    /// `hash_label` is the label for its hash: [`HASH_LABEL`] or [`POD_LABEL`].
    pub(crate) fn current<T: Object>(
        &self,
        cache: &ClusterCache,
        owner: &T,
        hash_label: &str,
        collision_count: i32,
    ) -> Current {
        let template = owner.to_value()["spec"]["template"].take();
        let data = data::from_template(&template);
        let latest = self.all.last().map_or(0, |latest| number(latest));
        let next = latest.saturating_add(1);
        let Some(found) = self.with_data(&data) else {
            return create(cache, owner, hash_label, collision_count, &data, next);
        };
        let is_latest = number(found) == latest;
        Current {
            name: found.name().to_owned(),
            hash: hash_of(found, hash_label),
            collision_count,
            write: if is_latest { None } else { renumber(found, next) },
        }
    }

    /// The newest revision with this data. Without an exact match, the latest revision is compared
    /// after normalization: after an upgrade the same template may be written differently, which
    /// must not start a rollout.
    fn with_data(&self, data: &Value) -> Option<&'a ControllerRevision> {
        let equal = self.all.iter().rev().find(|revision| revision.field("data") == data);
        let latest =
            || self.all.last().filter(|latest| data::from_template(&template(latest)) == *data);
        equal.or_else(latest).copied()
    }

    /// Deletes the `count` oldest revisions that no pod uses.
    pub(crate) fn delete_oldest(
        &self,
        count: usize,
        is_used: impl Fn(&ControllerRevision) -> bool,
    ) -> Vec<Action> {
        let unused = self.all.iter().filter(|revision| !is_used(revision));
        unused.take(count).map(|revision| Action::delete(Target::from_object(*revision))).collect()
    }
}

pub(crate) fn pod_template(revision: &ControllerRevision) -> Result<PodTemplateSpec, DecodeError> {
    typed::pod_template(&template(revision))
}

fn template(revision: &ControllerRevision) -> Value {
    revision.field("data")["spec"]["template"].clone()
}

fn number(revision: &ControllerRevision) -> i64 {
    revision.field("revision").as_i64().unwrap_or(0)
}

/// The hash label; the name if it has none.
fn hash_of(revision: &ControllerRevision, label: &str) -> String {
    let labels = revision.metadata().labels.as_ref();
    let hash = labels.and_then(|labels| labels.get(label));
    hash.map_or_else(|| revision.name().to_owned(), Clone::clone)
}

fn adopt<T: Object>(owner: &T, orphan: &ControllerRevision) -> Option<Action> {
    let mut adopted = orphan.clone();
    let owners = adopted.metadata_mut().owner_references.get_or_insert_default();
    owners.push(controller_reference(owner));
    Action::update(orphan, &adopted)
}

fn renumber(revision: &ControllerRevision, number: i64) -> Option<Action> {
    let mut renumbered = revision.clone();
    *renumbered.field_mut("revision") = json!(number);
    Action::update(revision, &renumbered)
}

/// Creates a revision. If its name is taken, the next collision count gives another one.
fn create<T: Object>(
    cache: &ClusterCache,
    owner: &T,
    hash_label: &str,
    mut collision_count: i32,
    data: &Value,
    number: i64,
) -> Current {
    let prefix: String = owner.name().chars().take(PREFIX_MAX).collect();
    let (name, hash) = loop {
        let hash = data::hash(data, collision_count);
        let name = format!("{prefix}-{hash}");
        let key = Key::new(owner.namespace(), name.as_str());
        if cache.graph.get(Kind::ControllerRevision, &key).is_none() {
            break (name, hash);
        }
        let taken = cache.controller_revisions.get(&key);
        if taken.is_some_and(|taken| taken.field("data") == data) {
            // The revision belongs to a deleted owner of the same name. It is recreated once it is
            // gone.
            return Current { name, hash, collision_count, write: None };
        }
        collision_count = collision_count.wrapping_add(1);
    };
    let template = &data["spec"]["template"]["metadata"]["labels"];
    let labels = template.as_object().into_iter().flatten();
    let mut labels: std::collections::BTreeMap<String, String> = labels
        .filter_map(|(name, value)| Some((name.to_string(), value.as_str()?.to_owned())))
        .collect();
    labels.insert(hash_label.to_owned(), hash.clone());
    let metadata = ObjectMeta {
        name: Some(name.clone()),
        namespace: Some(owner.namespace().to_owned()),
        labels: Some(labels),
        annotations: owner.metadata().annotations.clone(),
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    };
    let revision = ControllerRevision::new(metadata, json!({"data": data, "revision": number}));
    Current { name, hash, collision_count, write: Some(Action::create(&revision)) }
}

#[cfg(test)]
mod tests;
