//! Jobs: run pods until enough of them have succeeded.
//!
//! Every pod has a finalizer until the status counts it, so none is missed or counted twice,
//! however often the leader changes ([`status`]). A Job ends in two steps: the condition
//! `SuccessCriteriaMet` or `FailureTarget` says how, and `Complete` or `Failed` follows when no pod
//! is left to count.

mod backoff;
mod claim;
mod counts;
mod failure_policy;
mod finish;
mod indexes;
mod new_pod;
mod observed;
mod orphans;
mod pod;
mod scale;
mod status;

use k8s_openapi::api::batch::v1::Job;
use kontiki_api::Object;

use self::observed::Observed;
pub(crate) use self::orphans::OrphanPods;
use crate::{
    action::{Concurrency, Context, Plan, Report, UNREADABLE_RECHECK},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    pods,
};

/// The value of `spec.managedBy` for this controller.
const MANAGER: &str = "kubernetes.io/job-controller";

pub(crate) struct JobController;

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn queue_name(&self) -> &'static str {
        "job"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Job(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::Pod(delta) => {
                for pod in delta.sides() {
                    keys.extend(jobs_of(cache, pod));
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let running = cache.jobs.iter().filter(|job| !finish::is_finished(job));
        keys.extend(running.map(|job| Key::from_object(&**job)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context)
    }
}

/// The Jobs that a change of a pod concerns: its controller, or those that may adopt it.
fn jobs_of(cache: &ClusterCache, pod: &CachedPod) -> Vec<Key> {
    if let Some(owner) = pods::controller_of(&pod.metadata) {
        let is_job = Kind::from_reference(&owner.api_version, &owner.kind) == Some(Kind::Job);
        let key = Key::new(pod.namespace(), owner.name.as_str());
        return is_job.then_some(key).into_iter().collect();
    }
    let jobs = cache.jobs.in_namespace(pod.namespace());
    jobs.filter(|job| claim::selects(job, pod)).map(|job| Key::from_object(&**job)).collect()
}

/// The controller that `spec.managedBy` names, if it is another one.
fn managed_by_other(job: &Job) -> Option<&str> {
    let manager = job.spec.as_ref()?.managed_by.as_deref()?;
    (manager != MANAGER).then_some(manager)
}

/// Plans the next writes of one Job.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
    let Some(job) = cache.jobs.get(key) else { return Plan::nothing("it does not exist") };
    if let Some(manager) = managed_by_other(job) {
        return Plan::nothing(format!("it is managed by {manager}"));
    }
    if finish::is_finished(job) {
        return Plan::nothing("it has finished");
    }
    let Some(spec) = &job.spec else { return Plan::nothing("it has no spec") };
    let mut plan = Plan::default();
    let is_indexed = spec.completion_mode.as_deref() == Some("Indexed");
    let claimed = claim::plan(cache, job);
    if !claimed.actions.is_empty() {
        plan.because("pods are adopted or released first");
        plan.step(claimed.actions, Concurrency::Together);
        plan.report = Some(Box::new(Report::JobSync {
            completion_mode: counts::completion_mode(is_indexed),
            action: "reconciling",
        }));
        return plan;
    }
    if claimed.unreadable > 0 {
        plan.because(format!("{} of its pods cannot be decoded", claimed.unreadable));
        plan.recheck(UNREADABLE_RECHECK);
    }
    let status = job.status.clone().unwrap_or_default();
    let observed = Observed::new(job, spec, &status, claimed.pods);
    let ending = finish::decide(&observed, context.now);
    let next = status::plan(cache, &observed, ending.as_ref(), context);
    plan.notes.extend(next.note);
    plan.then(next.action);
    let counted = next.counted.into_iter();
    let counted = counted.filter_map(|pod| counts::stop_counted(&observed, pod));
    plan.step(counted, Concurrency::Together);
    let namespace = cache.namespaces.get(&Key::new("", job.namespace()));
    if job.is_deleting() {
        plan.because("it is being deleted");
    } else if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        plan.because("its namespace is being deleted");
    } else {
        scale::plan(&observed, ending.as_ref(), claimed.unreadable, context, &mut plan);
    }
    if let Some(left) = finish::time_left(&observed, context.now).filter(|_| ending.is_none()) {
        plan.recheck(left);
    }
    plan.report = Some(Box::new(counts::sync(is_indexed, &plan)));
    plan
}

#[cfg(test)]
mod tests;
