//! Compares answers with those of robfig/cron v3, which the files in `tests/` contain.

use super::*;

/// A schedule as a JSON string, then its error or `valid`.
const ERRORS: &str = include_str!("tests/errors.txt");
/// A time, a schedule, and the four times that follow; or `never`.
const TIMES: &str = include_str!("tests/times.txt");

#[test]
fn errors_are_those_of_upstream() {
    for line in ERRORS.lines() {
        let mut json = serde_json::Deserializer::from_str(line).into_iter::<String>();
        let schedule = json.next().unwrap().unwrap();
        let expected = &line[json.byte_offset() + 1..];
        let error = Schedule::parse(&schedule, &TimeZone::UTC)
            .map_or_else(|error| error, |_| "valid".to_owned());
        assert_eq!(error, expected, "{schedule:?}");
    }
}

#[test]
fn times_are_those_of_upstream() {
    for line in TIMES.lines() {
        let [after, text, expected] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let schedule = Schedule::parse(text, &TimeZone::UTC).unwrap();
        let mut after: Timestamp = after.parse().unwrap();
        let mut times = Vec::new();
        for _ in 0..4 {
            let Some(next) = schedule.next(after) else {
                times.push("never".to_owned());
                break;
            };
            times.push(next.to_string());
            after = next;
        }
        assert_eq!(times.join(" "), expected, "{text}");
    }
}

/// Samoa had no 30 December 2011. Upstream searches for it without end.
#[test]
fn search_for_a_day_that_a_zone_skipped_ends() {
    let schedule = Schedule::parse("TZ=Pacific/Apia 0 12 30 12 *", &TimeZone::UTC).unwrap();
    let after = "2011-12-29T00:00:00Z".parse().unwrap();
    assert_eq!(schedule.next(after), None);
}

#[test]
fn schedule_without_a_zone_uses_that_of_the_caller() {
    let zone = time_zone("Europe/Berlin").unwrap();
    let after = "2025-07-01T00:00:00Z".parse().unwrap();
    for (text, expected) in [
        ("0 6 * * *", "2025-07-01T04:00:00Z"),
        ("TZ=Local 0 6 * * *", "2025-07-01T04:00:00Z"),
        ("TZ=UTC 0 6 * * *", "2025-07-01T06:00:00Z"),
    ] {
        let next = Schedule::parse(text, &zone).unwrap().next(after).unwrap();
        assert_eq!(next.to_string(), expected, "{text}");
    }
}

#[test]
fn time_zones_must_exist_and_match_case() {
    for name in ["", "UTC", "Etc/UTC", "Europe/Berlin", "US/Pacific", "GMT", "Etc/GMT+5"] {
        assert!(time_zone(name).is_some(), "{name}");
    }
    for name in ["europe/berlin", "Europe/Berln", "+01:00", "../UTC", "Europe//Berlin"] {
        assert!(time_zone(name).is_none(), "{name}");
    }
}
