//! The two revisions of a StatefulSet: the one that its pods are updated to, and the one before.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PodTemplateSpec};
use kontiki_api::Object;
use kontiki_json::json;

use super::{Observed, is_running_and_ready};
use crate::{
    action::Action,
    cluster_cache::{CachedPod, ControllerRevision},
    pods,
    revisions::{self, HASH_LABEL, Revisions},
};

const DEFAULT_HISTORY: i32 = 10;
/// Marks a ControllerRevision that was once fully rolled out, with all pods ready.
const ROLLED_OUT: &str = "kontiki.dev/rolled-out";

/// The revisions between which pods are updated. They are equal if no update is going on.
pub(super) struct Rollout<'a> {
    /// The name of the revision with the current template.
    pub update: String,
    /// The name of the revision before it.
    pub current: String,
    /// `status.collisionCount`.
    pub collision_count: i32,
    /// The previous revision; `None` if it is the update revision or no longer exists.
    former: Option<&'a ControllerRevision>,
    /// The names of revisions that were never rolled out completely.
    unproven: Vec<&'a str>,
}

/// The revision that a pod was created with.
pub(super) fn from_pod(pod: &CachedPod) -> &str {
    pod.labels.get(revisions::POD_LABEL).map_or("", String::as_str)
}

fn was_rolled_out(revision: &ControllerRevision) -> bool {
    let annotations = revision.metadata().annotations.as_ref();
    annotations.is_some_and(|annotations| annotations.contains_key(ROLLED_OUT))
}

impl<'a> Rollout<'a> {
    /// Finds the revisions. The returned write creates the update revision or gives it the highest
    /// number.
    pub(super) fn new(
        observed: &Observed<'_>,
        revisions: &Revisions<'a>,
    ) -> (Rollout<'a>, Option<Action>) {
        let known = Rollout::last_known(observed.set);
        let latest =
            revisions.current(observed.cache, observed.set, HASH_LABEL, known.collision_count);
        let former = revisions.find(&known.current).filter(|former| former.name() != latest.name);
        let current = former.map_or(latest.name.as_str(), |former| former.name()).to_owned();
        let unproven = revisions.all.iter().filter(|one| !was_rolled_out(one));
        let rollout = Rollout {
            update: latest.name,
            current,
            collision_count: latest.collision_count,
            former,
            unproven: unproven.map(|revision| revision.name()).collect(),
        };
        (rollout, latest.write)
    }

    /// Reads the revisions from the StatefulSet's status.
    pub(super) fn last_known(set: &StatefulSet) -> Rollout<'a> {
        let status = set.status.clone().unwrap_or_default();
        Rollout {
            update: status.update_revision.unwrap_or_default(),
            current: status.current_revision.unwrap_or_default(),
            collision_count: status.collision_count.unwrap_or(0),
            former: None,
            unproven: Vec::new(),
        }
    }

    /// Whether a pod's revision is outdated and never worked for all pods.
    pub(super) fn has_failed(&self, pod: &CachedPod) -> bool {
        let revision = from_pod(pod);
        revision != self.update && self.unproven.contains(&revision)
    }

    /// Marks the current revision as rolled out, once all pods have it and are ready.
    pub(super) fn mark_rolled_out(
        &self,
        observed: &Observed<'_>,
        revisions: &Revisions<'_>,
    ) -> Option<Action> {
        let is_updated =
            |pod: &CachedPod| from_pod(pod) == self.update && is_running_and_ready(pod);
        let mut ordinals = observed.ordinals();
        let is_complete = !ordinals.is_empty()
            && ordinals.all(|at| observed.pods.get(&at).is_some_and(|pod| is_updated(pod)));
        let revision = revisions.find(&self.update).filter(|one| !was_rolled_out(one))?;
        let metadata = json!({ "annotations": { ROLLED_OUT: "true" } });
        is_complete.then(|| Action::patch_object(revision, &metadata))
    }

    /// Revision and template of a pod that is created now.
    pub(super) fn for_new_pod(
        &self,
        observed: &Observed<'_>,
        ordinal: i64,
    ) -> Result<(&str, PodTemplateSpec), String> {
        let former = self.former.filter(|_| ordinal < self.first_updated(observed));
        let Some(former) = former else {
            return Ok((&self.update, observed.spec.template.clone()));
        };
        match revisions::pod_template(former) {
            Ok(template) => Ok((&self.current, template)),
            Err(error) => Err(format!("its ControllerRevision {}: {error}", former.name())),
        }
    }

    /// The first ordinal that is created with the current template: that of the partition, or
    /// without one the first after the pods that are not updated yet.
    fn first_updated(&self, observed: &Observed<'_>) -> i64 {
        let start = observed.ordinals().start;
        let strategy = observed.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        if let Some(rolling) = rolling {
            return start + i64::from(rolling.partition.unwrap_or(0));
        }
        if strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("OnDelete")) {
            return start;
        }
        start + i64::from(self.pods_at(observed, &self.current))
    }

    /// Counts the pods at a revision that are not being deleted.
    pub(super) fn pods_at(&self, observed: &Observed<'_>, revision: &str) -> i32 {
        let pods = observed.pods.values();
        let pods = pods.filter(|pod| !pod.is_deleting() && from_pod(pod) == revision);
        pods::count(pods.count())
    }

    /// Deletes revisions beyond `revisionHistoryLimit` that neither pods nor the update need.
    pub(super) fn outdated(
        &self,
        observed: &Observed<'_>,
        revisions: &Revisions<'_>,
    ) -> Vec<Action> {
        let limit = observed.spec.revision_history_limit.unwrap_or(DEFAULT_HISTORY);
        // A negative limit keeps all.
        let Ok(limit) = usize::try_from(limit) else { return Vec::new() };
        let is_used = |revision: &ControllerRevision| {
            let name = revision.name();
            name == self.update
                || name == self.current
                || observed.pods.values().any(|pod| from_pod(pod) == name)
        };
        let unused = revisions.all.iter().filter(|revision| !is_used(revision)).count();
        revisions.delete_oldest(unused.saturating_sub(limit), is_used)
    }
}
