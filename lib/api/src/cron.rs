//! Cron schedules of CronJobs.
//!
//! Syntax, error messages and times are those of robfig/cron, which Kubernetes uses. That includes
//! what happens when clocks change: a time that does not exist is skipped, and one that exists
//! twice matches twice. `tests/` has the library's answers.

mod field;
mod search;

use jiff::{SignedDuration, Timestamp, tz::TimeZone};

use self::field::Fields;
use crate::duration;

/// When a CronJob runs.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    times: Times,
    zone: TimeZone,
}

#[derive(Clone, Debug, PartialEq)]
enum Times {
    /// `@every`, in whole seconds.
    Every(SignedDuration),
    Matching(Fields),
}

impl Schedule {
    /// Parses a schedule: five fields, or a descriptor such as `@hourly`. It is in `zone` unless it
    /// names one itself, with `TZ=` or `CRON_TZ=`.
    pub fn parse(text: &str, zone: &TimeZone) -> Result<Schedule, String> {
        if text.is_empty() {
            return Err("empty spec string".to_owned());
        }
        let Some(rest) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
            return Ok(Schedule { times: Times::parse(text)?, zone: zone.clone() });
        };
        let Some((name, rest)) = rest.split_once(' ') else {
            // The library panics, and this is what Kubernetes reports then.
            let panic = "runtime error: slice bounds out of range [:-1]";
            return Err(format!("invalid schedule format: {panic}"));
        };
        let zone = match name {
            "Local" => zone.clone(),
            _ => time_zone(name)
                .ok_or_else(|| format!("provided bad location {name}: unknown time zone {name}"))?,
        };
        Ok(Schedule { times: Times::parse(rest.trim())?, zone })
    }

    /// The first time after `after`; `None` if there is none within five years.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.times {
            Times::Every(delay) => {
                Timestamp::from_second(after.as_second()).ok()?.checked_add(*delay).ok()
            }
            Times::Matching(fields) => search::next(fields, after, &self.zone),
        }
    }
}

impl Times {
    fn parse(text: &str) -> Result<Times, String> {
        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.starts_with('@') => return Times::every(text),
            _ => text,
        };
        Fields::parse(fields).map(Times::Matching)
    }

    fn every(text: &str) -> Result<Times, String> {
        let Some(duration) = text.strip_prefix("@every ") else {
            return Err(format!("unrecognized descriptor: {text}"));
        };
        let duration = duration::parse(duration)
            .map_err(|error| format!("failed to parse duration {text}: {error}"))?;
        Ok(Times::Every(SignedDuration::from_secs(duration.as_secs().max(1))))
    }
}

/// The time zone with this name in the IANA database. Names are case-sensitive; an empty one is UTC.
pub fn time_zone(name: &str) -> Option<TimeZone> {
    if name.is_empty() {
        return Some(TimeZone::UTC);
    }
    let zone = TimeZone::get(name).ok()?;
    let matches_case =
        zone.iana_name().is_none_or(|own| own == name || !own.eq_ignore_ascii_case(name));
    matches_case.then_some(zone)
}

/// The host's time zone, for schedules that name none. A host without one has UTC.
pub fn host_time_zone() -> TimeZone {
    TimeZone::try_system().unwrap_or(TimeZone::UTC)
}

#[cfg(test)]
mod tests;
