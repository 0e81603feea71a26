//! Jobs and CronJobs.

use jiff::Timestamp;
use kontiki_api::{
    cron::{self, Schedule},
    meta,
};
use kontiki_json::Value;

use crate::{
    family::{
        CREATED, INFO, Kind, OWNER, RESOURCE_VERSION, add_status_of, at, condition, count, custom,
        field, items, number, text,
    },
    samples::Samples,
};

const FAILURE_REASONS: &[&str] = &["BackoffLimitExceeded", "DeadlineExceeded", "Evicted"];

#[rustfmt::skip]
pub(super) static CRON_JOB: Kind = Kind::new(("batch", "cronjobs"), "cronjob", &[
    CREATED,
    RESOURCE_VERSION,
    custom("_info", "1, with the schedule.", schedule),
    custom("_next_schedule_time", "When the next Job is due; in the past if it is late.",
        |object, samples| samples.add_some(&[], next(object).map(|at| at.as_second() as f64))),
    field("_spec_failed_job_history_limit", "spec.failedJobsHistoryLimit"),
    field("_spec_starting_deadline_seconds", "spec.startingDeadlineSeconds"),
    field("_spec_successful_job_history_limit", "spec.successfulJobsHistoryLimit"),
    count("_spec_suspend", "spec.suspend"),
    custom("_status_active", "Jobs that run.",
        |object, samples| samples.add(&[], items(object, "status.active").len() as f64)),
    field("_status_last_schedule_time", "status.lastScheduleTime"),
    field("_status_last_successful_time", "status.lastSuccessfulTime"),
]);

#[rustfmt::skip]
pub(super) static JOB: Kind = Kind::new(("batch", "jobs"), "job", &[
    CREATED,
    INFO,
    OWNER,
    custom("_complete", "1 for the status of the condition Complete.",
        |job, samples| add_status_of(job, "Complete", samples)),
    custom("_failed", "1 for the status of the condition Failed.",
        |job, samples| add_status_of(job, "Failed", samples)),
    field("_spec_active_deadline_seconds", "spec.activeDeadlineSeconds"),
    field("_spec_completions", "spec.completions"),
    field("_spec_parallelism", "spec.parallelism"),
    count("_status_active", "status.active"),
    field("_status_completion_time", "status.completionTime"),
    custom("_status_failed", "Failed pods, or 1 for the reason why the Job failed.", failures),
    count("_status_ready", "status.ready"),
    field("_status_start_time", "status.startTime"),
    count("_status_succeeded", "status.succeeded"),
])
.named_by(&[("job_name", "metadata.name")]);

fn schedule(cron_job: &Value, samples: &mut Samples) {
    let labels = [
        ("schedule", text(cron_job, "spec.schedule")),
        ("concurrency_policy", text(cron_job, "spec.concurrencyPolicy")),
        ("timezone", at(cron_job, "spec.timeZone").as_str().unwrap_or("local")),
    ];
    samples.add(&labels, 1);
}

fn next(cron_job: &Value) -> Option<Timestamp> {
    if *at(cron_job, "spec.suspend") == true {
        return None;
    }
    let zone = match at(cron_job, "spec.timeZone").as_str() {
        Some(name) => cron::time_zone(name)?,
        None => cron::host_time_zone(),
    };
    let time = |path| meta::parse_time(text(cron_job, path));
    let last = time("status.lastScheduleTime").or_else(|| time("metadata.creationTimestamp"))?;
    Schedule::parse(text(cron_job, "spec.schedule"), &zone).ok()?.next(last)
}

fn failures(job: &Value, samples: &mut Samples) {
    let pods = number(job, "status.failed").unwrap_or(0.0);
    let reason = condition(job, "Failed").filter(|_| pods > 0.0).map(|one| text(one, "reason"));
    if let Some(reason) = reason {
        samples.add_one_of("reason", FAILURE_REASONS, reason);
    }
    if !reason.is_some_and(|reason| FAILURE_REASONS.contains(&reason)) {
        samples.add(&[], pods);
    }
}
