//! The Jobs of a CronJob: their names, creation and deletion.

use std::sync::Arc;

use jiff::{Timestamp, tz::TimeZone};
use k8s_openapi::{
    api::batch::v1::{CronJob, Job},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{Object, cron::time_zone};
use kontiki_client::Propagation;

use crate::{
    action::{Action, EventNote, Target, Write, controller_reference},
    cluster_cache::ClusterCache,
    pods,
};

const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// The Jobs that a CronJob controls, including those that it did not create.
pub(super) fn controlled_by<'a>(cache: &'a ClusterCache, cron_job: &CronJob) -> Vec<&'a Job> {
    let owned = cache.graph.dependents(cron_job.uid());
    let jobs = owned.filter(|entry| entry.kind == crate::cluster_cache::Kind::Job);
    jobs.filter_map(|entry| cache.jobs.get(&entry.key).map(Arc::as_ref))
        .filter(|job| pods::is_controlled_by(&job.metadata, cron_job.uid()))
        .collect()
}

/// Whether a Job has ended: `Complete` or `Failed`.
pub(super) fn finished(job: &Job) -> Option<&str> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let ended = conditions.iter().find(|condition| {
        matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True"
    })?;
    Some(&ended.type_)
}

/// The name of the Job that is due at a time. Its number counts minutes since 1970.
fn name(cron_job: &CronJob, time: Timestamp) -> String {
    format!("{}-{}", cron_job.name(), time.as_second() / 60)
}

/// When a Job was due; `None` if its CronJob did not create it.
pub(super) fn scheduled_time(cron_job: &CronJob, job: &Job) -> Option<Timestamp> {
    let annotation = job.metadata.annotations.as_ref()?.get(SCHEDULED_TIMESTAMP)?;
    let time: Timestamp = annotation.parse().ok()?;
    (job.name() == name(cron_job, time)).then_some(time)
}

/// The Job that is due at a time.
pub(super) fn from_template(cron_job: &CronJob, time: Timestamp) -> Job {
    let spec = cron_job.spec.clone();
    let template = spec.job_template.metadata.unwrap_or_default();
    let zone = spec.time_zone.as_deref().and_then(time_zone).unwrap_or(TimeZone::UTC);
    let mut annotations = template.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_TIMESTAMP.to_owned(), rfc_3339(time, &zone));
    Job {
        metadata: ObjectMeta {
            name: Some(name(cron_job, time)),
            namespace: cron_job.metadata.namespace.clone(),
            labels: template.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![controller_reference(cron_job)]),
            ..ObjectMeta::default()
        },
        spec: spec.job_template.spec,
        status: None,
    }
}

fn rfc_3339(time: Timestamp, zone: &TimeZone) -> String {
    let offset = zone.to_offset(time);
    if offset.is_zero() { time.to_string() } else { time.display_with_offset(offset).to_string() }
}

/// Deletes a Job and its pods.
pub(super) fn delete(cron_job: &CronJob, job: &Job) -> Action {
    Action::new(Write::Delete {
        target: Target::from_object(job).any_version(),
        grace_seconds: None,
        propagation: Some(Propagation::Background),
    })
    .note(EventNote::normal(cron_job, "SuccessfulDelete", "Deleted job {name}"))
    .note_failure(EventNote::warning(cron_job, "FailedDelete", "Deleted job: {error}"))
}
