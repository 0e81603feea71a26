//! Plans for CronJobs.

mod convergence;

use expect_test::{Expect, expect};

use super::*;
use crate::testing::{self, Fake, age, key, now};

/// Midnight of the day on which tests take place; it is 03:33:20.
const TODAY: &str = "2033-05-18T00:00:00Z";

fn check(cache: &str, expected: &Expect) {
    testing::check(&plan(&testing::cache(cache), &key("c"), &TimeZone::UTC, now()), expected);
}

/// A CronJob that ran today at midnight and is due every hour, with more fields of its spec.
fn hourly(fields: &str) -> String {
    format!(
        r#"CronJob c {{"spec": {{"schedule": "0 * * * *", "jobTemplate": {{}} {fields}}},
            "status": {{"lastScheduleTime": "{TODAY}"}}}}"#
    )
    .replace('\n', "")
}

/// A Job of the CronJob that was due today at an hour.
fn job(hour: i64, status: &str) -> String {
    let time = TODAY.parse::<Timestamp>().unwrap() + jiff::SignedDuration::from_hours(hour);
    let minutes = time.as_second() / 60;
    format!(
        r#"Job c-{minutes} owner=CronJob/c {{"metadata": {{"annotations": {{"batch.kubernetes.io/cronjob-scheduled-timestamp": "{time}"}}}}, "status": {{{status}}}}}"#
    )
}

fn ended(condition: &str) -> String {
    let time = age(60);
    format!(
        r#""conditions": [{{"type": "{condition}", "status": "True"}}], "startTime": {time}, "completionTime": {time}"#
    )
}

#[test]
fn latest_missed_run_is_started() {
    check(
        &hourly(""),
        &expect![[r#"
        create Job c-33333300
          SuccessfulCreate: Created job {name}
        recheck after 1600 s"#]],
    );
}

#[test]
fn created_job_is_active_and_not_started_again() {
    check(
        &format!("{}\n{}", hourly(""), job(3, "")),
        &expect![[r#"
        status CronJob c {status:{active:[{apiVersion:batch/v1 kind:Job name:c-33333300 namespace:default resourceVersion:102 uid:Job/c-33333300}] lastScheduleTime:2033-05-18T03:00:00Z}}
        because no run is due
        recheck after 1600 s"#]],
    );
}

#[test]
fn completed_job_is_removed_from_the_status() {
    let cron_job = hourly("").replace(
        r#""lastScheduleTime""#,
        r#""active": [{"name": "c-33333300", "uid": "Job/c-33333300"}, {"name": "x", "uid": "x"}], "lastScheduleTime""#,
    );
    check(
        &format!("{cron_job}\n{}", job(3, &ended("Complete"))),
        &expect![[r#"
        status CronJob c {status:{active:null lastScheduleTime:2033-05-18T03:00:00Z lastSuccessfulTime:2033-05-18T03:32:20Z}}
        SawCompletedJob: Saw completed job: c-33333300, condition: Complete
        MissingJob: Active job went missing: x
        because no run is due
        recheck after 1600 s"#]],
    );
}

#[test]
fn job_created_by_hand_is_not_active() {
    let cache =
        format!("{}\n{}\nJob by-hand owner=CronJob/c", hourly(""), job(3, &ended("Failed")));
    check(
        &cache,
        &expect![[r#"
        status CronJob c {status:{lastScheduleTime:2033-05-18T03:00:00Z}}
        UnexpectedJob: Saw a job that the controller did not create or forgot: by-hand
        because no run is due
        recheck after 1600 s"#]],
    );
}

#[test]
fn forbid_waits_for_the_active_job() {
    let cache = format!("{}\n{}", hourly(r#", "concurrencyPolicy": "Forbid""#), job(2, ""));
    check(
        &cache,
        &expect![[r#"
        status CronJob c {status:{active:[{apiVersion:batch/v1 kind:Job name:c-33333240 namespace:default resourceVersion:102 uid:Job/c-33333240}] lastScheduleTime:2033-05-18T02:00:00Z}}
        JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid
        recheck after 1600 s"#]],
    );
}

#[test]
fn replace_deletes_the_active_job() {
    let cache = format!("{}\n{}", hourly(r#", "concurrencyPolicy": "Replace""#), job(2, ""));
    check(
        &cache,
        &expect![[r#"
        status CronJob c {status:{lastScheduleTime:2033-05-18T02:00:00Z}}
        delete Job c-33333240 Background
          SuccessfulDelete: Deleted job {name}
        create Job c-33333300
          SuccessfulCreate: Created job {name}
        recheck after 1600 s"#]],
    );
}

#[test]
fn oldest_finished_jobs_are_deleted() {
    let limits = r#", "successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0"#;
    let (complete, failed) = (ended("Complete"), ended("Failed"));
    let jobs = [job(1, &complete), job(2, &failed), job(3, &complete)].join("\n");
    check(
        &format!("{}\n{jobs}", hourly(limits)),
        &expect![[r#"
        status CronJob c {status:{lastScheduleTime:2033-05-18T03:00:00Z lastSuccessfulTime:2033-05-18T03:32:20Z}}
        delete Job c-33333180 Background
          SuccessfulDelete: Deleted job {name}
        delete Job c-33333240 Background
          SuccessfulDelete: Deleted job {name}
        because no run is due
        recheck after 1600 s"#]],
    );
}

#[test]
fn suspended_cron_job_starts_nothing() {
    check(&hourly(r#", "suspend": true"#), &expect!["because it is suspended"]);
}

#[test]
fn new_schedule_does_not_start_runs_before_the_change() {
    let mut fake = Fake::new(&hourly(""));
    let mut changed = fake.get(Kind::CronJob, &key("c")).unwrap().clone();
    changed["spec"]["schedule"] = "30 * * * *".into();
    fake.put(Kind::CronJob, changed);
    let plan = plan(&fake.cache, &key("c"), &TimeZone::UTC, fake.now);
    testing::check(
        &plan,
        &expect![[r#"
        because no run is due
        recheck after 3400 s"#]],
    );
}

#[test]
fn invalid_schedules_are_reported() {
    let with = |schedule: &str| hourly("").replace("0 * * * *", schedule);
    check(
        &with("0 0 31 2 *"),
        &expect![
            "InvalidSchedule: invalid schedule: 0 0 31 2 * : time difference between two schedules is less than 1 second"
        ],
    );
    check(
        &with("whenever"),
        &expect![[
            r#"UnparseableSchedule: unparseable schedule: "whenever" : expected exactly 5 fields, found 1: [whenever]"#
        ]],
    );
    check(
        &hourly(r#", "timeZone": "Mars/Olympus""#),
        &expect![[
            r#"UnknownTimeZone: invalid timeZone: "Mars/Olympus": unknown time zone Mars/Olympus"#
        ]],
    );
}

#[test]
fn job_of_another_owner_with_the_same_name_is_left_alone() {
    let other = job(3, "").replace("owner=CronJob/c", "");
    check(
        &format!("{}\n{other}", hourly("")),
        &expect![[r#"
        because another Job has the name c-33333300
        recheck after 1600 s"#]],
    );
}

#[test]
fn job_has_template_owner_and_scheduled_time() {
    let template = r#", "timeZone": "Europe/Berlin", "jobTemplate": {"metadata": {"labels": {"a": "b"},
        "annotations": {"d": "e"}}, "spec": {"backoffLimit": 5, "template": {}}}"#;
    let cron_job = hourly(template).replacen(r#", "jobTemplate": {} "#, "", 1);
    let cache = testing::cache(&cron_job);
    let plan = plan(&cache, &key("c"), &TimeZone::UTC, now());
    let crate::action::Write::Create { object, .. } = &plan.actions().last().unwrap().write else {
        panic!("{plan:?}");
    };
    expect![[r#"
        {
          "apiVersion": "batch/v1",
          "kind": "Job",
          "metadata": {
            "annotations": {
              "batch.kubernetes.io/cronjob-scheduled-timestamp": "2033-05-18T05:00:00+02:00",
              "d": "e"
            },
            "labels": {
              "a": "b"
            },
            "name": "c-33333300",
            "namespace": "default",
            "ownerReferences": [
              {
                "apiVersion": "batch/v1",
                "blockOwnerDeletion": true,
                "controller": true,
                "kind": "CronJob",
                "name": "c",
                "uid": "CronJob/c"
              }
            ]
          },
          "spec": {
            "backoffLimit": 5,
            "template": {}
          }
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(object).unwrap());
}
