//! CronJobs: create Jobs at scheduled times.
//!
//! The name of a Job contains the minute it was due, so no run starts twice. Status is derived from
//! the Jobs that exist: a Job whose creation was the last write of a former leader is found there.
//! When several times were missed, only the latest run is started.

mod due;
mod history;
mod job;
mod status;

use std::time::Duration;

use jiff::{Timestamp, tz::TimeZone};
use k8s_openapi::{
    api::batch::v1::{CronJob, Job},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_api::{
    Object,
    cron::{Schedule, host_time_zone, time_zone},
    time::elapsed,
};

use crate::{
    action::{Action, Context, Count, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    pods::controller_of,
};

pub(crate) struct CronJobController {
    /// The zone of schedules without `timeZone`.
    zone: TimeZone,
}

impl CronJobController {
    /// Schedules without `timeZone` are in the zone of this machine.
    pub(crate) fn new() -> CronJobController {
        CronJobController { zone: host_time_zone() }
    }
}

impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn queue_name(&self) -> &'static str {
        "cronjob"
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::CronJob(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::Job(delta) => keys.extend(delta.sides().filter_map(cron_job_of)),
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.cron_jobs.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, &self.zone, context.now)
    }
}

/// The CronJob that controls a Job.
fn cron_job_of(job: &Job) -> Option<Key> {
    let owner = controller_of(&job.metadata).filter(|owner| owner.kind == CronJob::KIND)?;
    Some(Key::new(job.namespace(), owner.name.as_str()))
}

/// Plans the next writes of one CronJob.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, zone: &TimeZone, now: Timestamp) -> Plan {
    let Some(cron_job) = cache.cron_jobs.get(key) else {
        return Plan::nothing("it does not exist");
    };
    let jobs = job::controlled_by(cache, cron_job);
    let surplus = history::surplus(cron_job, &jobs);
    let observed = match status::observe(cache, cron_job, &jobs, &surplus) {
        Ok(observed) => observed,
        Err(revision) => {
            let awaits = vec![(Kind::Job, revision)];
            return Plan { awaits, ..Plan::nothing("the cache may not show all its Jobs yet") };
        }
    };
    let mut plan = Plan { notes: observed.notes, ..Plan::default() };
    let mut updated = CronJob { status: Some(observed.status), ..CronJob::clone(cron_job) };
    let deletions = surplus.into_iter().filter(|job| !job.is_deleting());
    let mut actions: Vec<Action> = deletions.map(|one| job::delete(cron_job, one)).collect();
    if cron_job.is_deleting() {
        plan.because("it is being deleted");
    } else {
        actions.extend(run(cache, &mut updated, zone, now, &mut plan));
    }
    plan.then(Action::update_status(&**cron_job, &updated));
    plan.then(actions);
    plan
}

/// Starts the run that is due. Jobs that it replaces are removed from the status.
fn run(
    cache: &ClusterCache,
    cron_job: &mut CronJob,
    zone: &TimeZone,
    now: Timestamp,
    plan: &mut Plan,
) -> Vec<Action> {
    let Some(schedule) = schedule(cron_job, zone, plan) else { return Vec::new() };
    let since = due::since(cache, cron_job, now);
    let actions = match due::time(cron_job, &schedule, since, now, plan) {
        Ok(Some(time)) => start(cache, cron_job, time, now, plan),
        Ok(None) => {
            plan.because("no run is due");
            Vec::new()
        }
        Err(error) => {
            let message = format!("invalid schedule: {} : {error}", cron_job.spec.schedule);
            plan.notes.push(EventNote::warning(cron_job, "InvalidSchedule", message));
            return Vec::new();
        }
    };
    if let Some(delay) = due::until_next(&schedule, since, now) {
        plan.recheck(delay);
    }
    actions
}

/// The schedule; `None` if it is suspended or invalid.
fn schedule(cron_job: &CronJob, local: &TimeZone, plan: &mut Plan) -> Option<Schedule> {
    let Plan { notes, reasons, .. } = plan;
    let spec = &cron_job.spec;
    let mut warn = |reason, message| {
        notes.push(EventNote::warning(cron_job, reason, message));
    };
    let text = spec.schedule.as_str();
    let zone = match spec.time_zone.as_deref() {
        None | Some("Local") => local.clone(),
        Some(name) => match time_zone(name) {
            Some(zone) => zone,
            None => {
                let message = format!("invalid timeZone: {name:?}: unknown time zone {name}");
                warn("UnknownTimeZone", message);
                return None;
            }
        },
    };
    if spec.suspend == Some(true) {
        reasons.push("it is suspended".to_owned());
        return None;
    }
    let names_zone = text.contains("TZ");
    if names_zone {
        let message = format!(
            "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see \
             https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
        );
        warn("UnsupportedSchedule", message);
    }
    match Schedule::parse(text, if names_zone { local } else { &zone }) {
        Ok(schedule) => Some(schedule),
        Err(error) => {
            warn("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}"));
            None
        }
    }
}

/// Creates the Job that was due at `time`, unless the concurrency policy forbids it.
fn start(
    cache: &ClusterCache,
    cron_job: &mut CronJob,
    time: Timestamp,
    now: Timestamp,
    plan: &mut Plan,
) -> Vec<Action> {
    let namespace = cache.namespaces.get(&Key::new("", cron_job.namespace()));
    if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        plan.because("its namespace is being deleted");
        return Vec::new();
    }
    let status = cron_job.status.get_or_insert_default();
    if status.last_schedule_time == Some(Time(time)) {
        plan.because("the latest run has already started");
        return Vec::new();
    }
    let new = job::from_template(cron_job, time);
    let key = Key::from_object(&new);
    if cache.jobs.contains(&key) || cache.unreadable.contains(Kind::Job, &key) {
        plan.because(format!("another Job has the name {}", key.name));
        return Vec::new();
    }
    let mut actions = Vec::new();
    match cron_job.spec.concurrency_policy.as_deref() {
        Some("Forbid") if status::has_active(cron_job) => {
            let message = "Not starting job because prior execution is running and concurrency \
                           policy is Forbid";
            plan.notes.push(EventNote::normal(cron_job, "JobAlreadyActive", message));
            return actions;
        }
        Some("Replace") => {
            let mut replaced = job::controlled_by(cache, cron_job);
            replaced.retain(|job| status::is_active(cron_job, job) && !job.is_deleting());
            actions.extend(replaced.into_iter().map(|old| job::delete(cron_job, old)));
            cron_job.status.get_or_insert_default().active = None;
        }
        _ => {}
    }
    let skew: Duration = elapsed(time, now);
    actions.push(
        Action::create(&new)
            .note(EventNote::normal(cron_job, "SuccessfulCreate", "Created job {name}"))
            .note_failure(EventNote::warning(
                cron_job,
                "FailedCreate",
                "Error creating job: {error}",
            ))
            .counted(Count::JobCreationSkew { skew }),
    );
    actions
}

#[cfg(test)]
mod tests;
