//! The resource quota controller: recounts `status.hard` and `status.used`.
//!
//! Only the server whose member leads the store recounts. All caches show the same revision, so every
//! charge up to the revision of the quota is in the count; a later charge makes the write of the
//! count fail. So no charge is lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use kontiki_api::{
    Status, meta,
    quota::{self, Evaluator, UsageContext},
};
use kontiki_base::Fence;
use kontiki_json::{Value, json};
use kontiki_raft::types::Revision;

use crate::{
    cache::{Caches, ObjectRef, Resource, object::Object},
    quota::devices::{CachedDevices, DEVICES_GROUP, has_claims},
    server_state::ServerState,
    verbs::stored::{self, Change},
    writer::Writer,
};

/// Interval of full recounts, as upstream's `--resource-quota-sync-period`.
const RESYNC: Duration = Duration::from_secs(300);
/// Delay before a failed recount is repeated.
const RETRY: Duration = Duration::from_millis(200);
/// Changes of pods are batched for this long before the deleted ones are searched for.
const SWEEP: Duration = Duration::from_secs(1);

/// The deleted pods of one namespace that still use quota.
///
/// Such a pod stops counting when its time runs out. No write marks that moment, and its later
/// removal releases nothing, so only a recount frees its share.
#[derive(Default)]
struct DeletedPods {
    /// Pods up to this revision have been read.
    read_up_to: Option<Revision>,
    /// The time at which each pod stops counting, by name.
    expiries: BTreeMap<String, Timestamp>,
}

impl DeletedPods {
    /// Takes in the namespace's current pods, and returns whether the time of a pod has run out.
    fn sweep(&mut self, pods: &[Arc<Object>], now: Timestamp) -> bool {
        let known = std::mem::take(&mut self.expiries);
        for pod in pods {
            let is_changed = Some(pod.revision) > self.read_up_to;
            let end = if is_changed { expiry(pod) } else { known.get(pod.name()).copied() };
            self.expiries.extend(end.map(|end| (pod.name().to_owned(), end)));
        }
        self.read_up_to = pods.iter().map(|pod| pod.revision).max();
        // A pod that is gone by now may have been removed after its time ran out.
        let has_expired = known.values().chain(self.expiries.values()).any(|end| now > *end);
        self.expiries.retain(|_, end| now <= *end);
        has_expired
    }
}

/// Returns the time after which a deleted pod uses no quota.
fn expiry(pod: &Object) -> Option<Timestamp> {
    // The search spares the parsing of all pods that are not deleted.
    pod.with_json(|json| memchr::memmem::find(json, b"\"deletionTimestamp\""))?;
    let pod = pod.value();
    let deletion = meta::parse_time(pod["metadata"]["deletionTimestamp"].as_str()?)?;
    let grace = pod["metadata"]["deletionGracePeriodSeconds"].as_i64()?;
    deletion.checked_add(Duration::from_secs(u64::try_from(grace).unwrap_or(0))).ok()
}

/// Returns the namespaces with quotas in which the time of a deleted pod has run out.
fn sweep(caches: &Caches, deleted: &mut BTreeMap<String, DeletedPods>) -> Vec<String> {
    let quotas = caches.in_namespace("", "resourcequotas", "");
    let mut namespaces: BTreeSet<&str> = quotas.iter().map(|quota| quota.namespace()).collect();
    deleted.retain(|namespace, _| namespaces.contains(namespace.as_str()));
    namespaces.retain(|&namespace| {
        let pods = caches.in_namespace("", "pods", namespace);
        deleted.entry(namespace.to_owned()).or_default().sweep(&pods, Timestamp::now())
    });
    namespaces.into_iter().map(str::to_owned).collect()
}

/// Returns the namespaces with quotas whose extended resources only a recount releases.
fn with_uncertain_devices(caches: &Caches, devices_changed: bool) -> Vec<String> {
    let mut quotas = caches.in_namespace("", "resourcequotas", "");
    quotas.retain(|quota| {
        (devices_changed || has_claims(caches, quota.namespace()))
            && quota::limits_extended_resource(&quota.value())
    });
    quotas.iter().map(|quota| quota.namespace().to_owned()).collect()
}

/// Returns the time until the next deleted pod stops counting.
fn until_next_expiry(deleted: &BTreeMap<String, DeletedPods>) -> Option<Duration> {
    let next = deleted.values().flat_map(|pods| pods.expiries.values()).min()?;
    Some(next.duration_since(Timestamp::now()).try_into().unwrap_or_default())
}

/// Recounts quota usage during one leader term.
pub(crate) async fn lead(
    state: Arc<ServerState>,
    fence: Fence,
    server_started: tokio::time::Instant,
) {
    let Some(quotas) = state.caches.served("", "resourcequotas").cloned() else {
        return std::future::pending().await;
    };
    let mut changed = quotas.cache.subscribe();
    let mut pod_changes = state.caches.builtin("", "pods").cache.subscribe();
    let [mut claim_changes, mut class_changes] = ["resourceclaims", "deviceclasses"]
        .map(|resource| state.caches.builtin(DEVICES_GROUP, resource).cache.subscribe());
    // The former leader may have left such a change uncounted.
    let mut devices_changed = true;
    // The schedule of full recounts spans leader terms, because otherwise short terms would never
    // reach a recount.
    let into_interval = Duration::from_secs(server_started.elapsed().as_secs() % RESYNC.as_secs());
    let mut full = tokio::time::Instant::now() + (RESYNC - into_interval);
    // All quotas were up to date at this revision; only later changes are looked at.
    let mut settled = Revision(0);
    let mut deleted = BTreeMap::new();
    let mut next_sweep = tokio::time::Instant::now();
    let mut due_namespaces = BTreeSet::new();
    loop {
        changed.mark_unchanged();
        let seen = state.caches.revision();
        let everything = tokio::time::Instant::now() >= full;
        if everything {
            full = tokio::time::Instant::now() + RESYNC;
        }
        if tokio::time::Instant::now() >= next_sweep {
            pod_changes.mark_unchanged();
            due_namespaces.extend(sweep(&state.caches, &mut deleted));
            for changes in [&mut claim_changes, &mut class_changes] {
                devices_changed |= changes.borrow_and_update().has_changed();
            }
            due_namespaces.extend(with_uncertain_devices(&state.caches, devices_changed));
            devices_changed = false;
            next_sweep = tokio::time::Instant::now() + SWEEP;
        } else {
            // A new quota needs a sweep of its namespace, even if no pod changes.
            pod_changes.mark_changed();
        }
        let done = recount_changed(&state, fence, everything, &due_namespaces, settled).await;
        if done {
            settled = seen;
            due_namespaces.clear();
        }
        let sweep_due = async {
            tokio::time::sleep_until(next_sweep).await;
            let limit = until_next_expiry(&deleted).unwrap_or(RESYNC);
            tokio::select! { biased;
                _ = claim_changes.changed() => devices_changed = true,
                _ = class_changes.changed() => devices_changed = true,
                _ = tokio::time::timeout(limit, pod_changes.changed()) => {}
            }
        };
        let wake = if done { full } else { tokio::time::Instant::now() + RETRY };
        tokio::select! { biased;
        _ = changed.changed() => {}
        () = sweep_due, if !quotas.cache.is_empty() => {}
        () = tokio::time::sleep_until(wake) => {}
        }
    }
}

/// Recounts the quotas that need it; whether all succeeded.
async fn recount_changed(
    state: &ServerState,
    fence: Fence,
    everything: bool,
    due_namespaces: &BTreeSet<String>,
    settled: Revision,
) -> bool {
    let mut done = true;
    for object in state.caches.in_namespace("", "resourcequotas", "") {
        let is_due = everything || due_namespaces.contains(object.namespace());
        if !is_due && object.revision <= settled {
            continue;
        }
        let quota = object.value();
        if !is_due && is_up_to_date(&quota) {
            continue;
        }
        let mut counted = recount(state, fence, &object, &quota).await;
        if counted.is_ok() && !is_up_to_date(&quota) {
            // Objects that were written before the quota was in force are in the cache by now.
            counted = recount_latest(state, fence, &object).await;
        }
        if let Err(status) = counted {
            done &= status.reason == "NotFound";
            tracing::debug!(quota = %object.key, "recount failed: {}", status.message);
        }
    }
    done
}

/// Whether the status covers the current spec.
fn is_up_to_date(quota: &Value) -> bool {
    let (hard, used) =
        (quota::parse_list(&quota["spec"]["hard"]), quota::parse_list(&quota["status"]["used"]));
    hard == quota::parse_list(&quota["status"]["hard"])
        && hard.keys().all(|name| used.contains_key(name))
}

/// Recounts the latest state of a quota.
async fn recount_latest(state: &ServerState, fence: Fence, object: &Object) -> Result<(), Status> {
    state.catch_up().await?;
    let now = state.caches.get_if_served("", "resourcequotas", object.namespace(), object.name());
    match now {
        Some(now) => recount(state, fence, &now, &now.value()).await,
        None => Ok(()),
    }
}

/// A resource that is served in two versions counts once.
fn is_counted(resource: &&Arc<Resource>) -> bool {
    resource.row.namespaced() && resource.row.storage_version.is_none()
}

/// The custom resource that `count/PLURAL.GROUP` names. All its versions have the same objects.
fn custom_resource(caches: &Caches, name: &str) -> Option<Arc<Resource>> {
    let (plural, group) = name.strip_prefix("count/")?.split_once('.')?;
    caches.custom(group, plural).pop().filter(|resource| resource.row.namespaced())
}

async fn recount(
    state: &ServerState,
    fence: Fence,
    object: &Object,
    quota: &Value,
) -> Result<(), Status> {
    let namespace = object.namespace();
    // Wait until the objects charged up to this revision are in the caches.
    state.caches.wait_for(object.revision).await?;
    let mut objects: Vec<(Evaluator<'_>, Value)> = Vec::new();
    let hard = quota::parse_list(&quota["spec"]["hard"]);
    let custom: Vec<Arc<Resource>> =
        hard.keys().filter_map(|name| custom_resource(&state.caches, name)).collect();
    for resource in state.caches.resources().iter().filter(is_counted).chain(&custom) {
        let kind = Evaluator { group: &resource.row.group, resource: &resource.row.resource };
        if hard.keys().any(|name| kind.tracks(name)) {
            let all = state.caches.objects_of(resource, namespace);
            objects.extend(all.iter().map(|object| (kind, object.value())));
        }
    }
    let counted = objects.iter().map(|(kind, object)| (*kind, object));
    let devices = CachedDevices(&state.caches);
    let context = UsageContext { now: Timestamp::now(), devices: Some(&devices) };
    let used = quota::calculate_usage(quota, counted, context);
    let updated = with_status(quota, &used);
    if updated["status"] == quota["status"] {
        return Ok(());
    }
    let resource = state.caches.builtin("", "resourcequotas");
    let target = ObjectRef { resource, namespace, name: object.name() };
    stored::guaranteed_update(state, &Writer::leader(fence), target, |current| match current {
        None => Err(Status::not_found("", "resourcequotas", object.name())),
        Some(now) if meta::resource_version(now) == meta::resource_version(quota) => {
            Ok(Change::Put(updated.clone()))
        }
        // The quota was charged in the meantime: recount.
        Some(_) => Err(stored::retries_exhausted(target)),
    })
    .await
    .map(drop)
}

/// A quota's status after a count.
fn with_status(quota: &Value, used: &quota::ResourceList) -> Value {
    let mut updated = quota.clone();
    updated["status"] = json!({"hard": quota["spec"]["hard"], "used": quota::encode_list(used)});
    updated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_causes_one_recount_unless_it_is_removed_in_time() {
        let metadata =
            json!({"deletionTimestamp": "1970-01-01T00:00:30Z", "deletionGracePeriodSeconds": 30});
        let pod = Object::for_tests("a/p", 1).shown_as(&json!({"metadata": metadata}));
        let pods = [Arc::new(pod)];
        for (removed_at, expected) in [(40, vec![]), (61, vec![61]), (80, vec![61])] {
            let mut deleted = DeletedPods::default();
            let recounts = (0..90).filter(|&second| {
                let listed = if second < removed_at { &pods[..] } else { &[] };
                deleted.sweep(listed, Timestamp::from_second(second).unwrap())
            });
            assert_eq!(recounts.collect::<Vec<i64>>(), expected, "{removed_at}");
        }
    }
}
