//! Which run of a schedule is due.

use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::CronJobSpec;

use super::*;

/// Thursday, 10:00.
const START: &str = "2016-05-19T10:00:00Z";

fn at(minutes: i64) -> Timestamp {
    START.parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minutes)
}

fn schedule(text: &str) -> Schedule {
    Schedule::parse(text, &TimeZone::UTC).unwrap()
}

#[test]
fn latest_missed_run_is_found() {
    let none = |count| Ok(Missed { latest: None, count });
    let run = |minutes, count| Ok(Missed { latest: Some(at(minutes)), count });
    const DAY: i64 = 24 * 60;
    for (text, since, now, expected) in [
        ("0 * * * *", 0, 1, none(0)),
        ("0 * * * *", 0, 61, run(60, 0)),
        ("0 * * * *", 1, 301, run(300, 5)),
        ("*/5 * * * *", 30, 31, none(0)),
        // Times at unequal intervals.
        ("30 6-16/4 * * 1-5", 30, DAY + 31, run(DAY + 30, 2)),
        ("30 6-16/4 * * 1-5", 30, 4 * DAY + 31, run(4 * DAY + 30, 6)),
        // After a short interval, the estimate may find none.
        ("30 10,11,12 * * 1-5", 30, 30 * 60 + 30, none(30)),
        ("@every 1h", 1, 7 * DAY, run(7 * DAY - 59, 167)),
    ] {
        assert_eq!(missed(&schedule(text), at(since), at(now)), expected, "{text} at {now}");
    }
    assert!(missed(&schedule("59 23 31 2 *"), at(0), at(60)).is_err());
}

#[test]
fn next_plan_is_made_at_the_next_time() {
    const DAY: i64 = 24 * 60;
    for (text, since, now, expected) in [
        ("30 6-16/4 * * 1-5", 30, DAY + 31, 239),
        ("30 10,11,12 * * 1-5", 30, 30 * 60 + 30, 66 * 60),
        ("0 12 * * 4", 120, 19 * DAY + 90, 48 * 60 + 30),
        ("0 12 * * 5", 0, 360, 20 * 60),
    ] {
        let minutes = until_next(&schedule(text), at(since), at(now)).unwrap().as_secs() / 60;
        assert_eq!(minutes, expected, "{text} at {now}");
    }
}

#[test]
fn runs_older_than_the_deadline_are_skipped() {
    let due = |starting_deadline_seconds, now| {
        let spec = CronJobSpec { starting_deadline_seconds, ..CronJobSpec::default() };
        let cron_job = CronJob { spec, ..CronJob::default() };
        let mut plan = Plan::default();
        let time = time(&cron_job, &schedule("0 * * * *"), at(0), at(now), &mut plan).unwrap();
        let reasons: Vec<_> = plan.notes.iter().map(|note| note.reason).collect();
        (time, reasons)
    };
    assert_eq!(due(None, 90), (Some(at(60)), vec![]));
    assert_eq!(due(Some(600), 65), (Some(at(60)), vec![]));
    assert_eq!(due(Some(600), 90), (None, vec![]));
    assert_eq!(due(None, 60 * 101), (Some(at(60 * 101)), vec!["TooManyMissedTimes"]));
    assert_eq!(due(Some(7200), 60 * 101), (Some(at(60 * 101)), vec![]));
}
