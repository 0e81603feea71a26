//! Durations and moments: parsing and text.

use std::{cmp::Ordering, fmt};

use jiff::{
    Timestamp,
    civil::DateTime,
    tz::{Offset, TimeZone},
};

use crate::meter::Error;

/// Nanoseconds of a second.
pub(crate) const NANOS: i64 = 1_000_000_000;

/// A moment, with the offset in which it was written.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    seconds: i64,
    nanos: i32,
    /// Seconds east of UTC.
    offset: i32,
}

impl Moment {
    /// The moment of a number of seconds since 1970.
    pub(crate) fn from_seconds(seconds: i64) -> Result<Moment, Error> {
        // The years 1 to 9999.
        if (-62_135_596_800..=253_402_300_799).contains(&seconds) {
            return Ok(Moment { seconds, nanos: 0, offset: 0 });
        }
        Err(Error::new("timestamp overflow"))
    }

    /// Parses a time such as `2026-01-02T03:04:05.6+01:00`.
    pub(crate) fn parse(text: &str) -> Option<Moment> {
        let (date, rest) = text.split_once('T')?;
        let (time, offset) = match rest.strip_suffix('Z') {
            Some(time) => (time, 0),
            None => {
                let (time, zone) = rest.split_at_checked(rest.len().checked_sub(6)?)?;
                (time, offset(zone)?)
            }
        };
        let has_form = |text: &str, form: &str| {
            text.len() >= form.len()
                && text.bytes().zip(form.bytes()).all(|(byte, form)| match form {
                    b'0' => byte.is_ascii_digit(),
                    form => byte == form,
                })
        };
        if date.len() != 10 || !has_form(date, "0000-00-00") || !has_form(time, "00:00:00") {
            return None;
        }
        let civil: DateTime = format!("{date}T{time}").parse().ok()?;
        let zone = Offset::from_seconds(offset).ok()?;
        let at = zone.to_timestamp(civil).ok()?;
        let moment = Moment::from_seconds(at.as_second()).ok()?;
        // Before 1970, jiff counts fractions backwards.
        let nanos = at.subsec_nanosecond();
        let (seconds, nanos) = if nanos < 0 {
            (moment.seconds - 1, nanos + NANOS as i32)
        } else {
            (moment.seconds, nanos)
        };
        Some(Moment { seconds, nanos, offset })
    }

    /// Parses a time or a date without one.
    pub(crate) fn parse_date(text: &str) -> Option<Moment> {
        Moment::parse(text).or_else(|| Moment::parse(&format!("{text}T00:00:00Z")))
    }

    pub(crate) fn seconds(self) -> i64 {
        self.seconds
    }

    /// Nanoseconds since 1970.
    pub(crate) fn nanos(self) -> i128 {
        i128::from(self.seconds) * i128::from(NANOS) + i128::from(self.nanos)
    }

    /// The moment a number of nanoseconds later.
    pub(crate) fn plus(self, nanos: i128) -> Result<Moment, Error> {
        let total = self.nanos() + nanos;
        let seconds = i64::try_from(total.div_euclid(i128::from(NANOS)));
        let seconds = seconds.map_err(|_| Error::new("timestamp overflow"))?;
        let nanos = total.rem_euclid(i128::from(NANOS)) as i32;
        Ok(Moment { nanos, offset: self.offset, ..Moment::from_seconds(seconds)? })
    }

    pub(crate) fn civil(self, zone: &TimeZone) -> Option<DateTime> {
        let at = Timestamp::from_nanosecond(self.nanos()).ok()?;
        Some(zone.to_datetime(at))
    }
}

fn offset(text: &str) -> Option<i32> {
    let (sign, rest) = match text.split_at_checked(1)? {
        ("+", rest) => (1, rest),
        ("-", rest) => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = rest.split_once(':')?;
    let number = |text: &str, max: i32| {
        let is_plain = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|number: &i32| is_plain && *number <= max)
    };
    Some(sign * (number(hours, 23)? * 3600 + number(minutes, 59)? * 60))
}

impl PartialEq for Moment {
    fn eq(&self, other: &Moment) -> bool {
        self.nanos() == other.nanos()
    }
}

impl Eq for Moment {}

impl PartialOrd for Moment {
    fn partial_cmp(&self, other: &Moment) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Moment {
    fn cmp(&self, other: &Moment) -> Ordering {
        self.nanos().cmp(&other.nanos())
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shifted = Moment { seconds: self.seconds + i64::from(self.offset), ..*self };
        let Some(at) = shifted.civil(&TimeZone::UTC) else { return Err(fmt::Error) };
        write!(f, "{}", at.strftime("%Y-%m-%dT%H:%M:%S"))?;
        if self.nanos > 0 {
            write!(f, ".{}", format!("{:09}", self.nanos).trim_end_matches('0'))?;
        }
        if self.offset == 0 {
            return f.write_str("Z");
        }
        let minutes = self.offset.abs() / 60;
        let sign = if self.offset < 0 { '-' } else { '+' };
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

/// Parses a duration such as `1h30m` or `-1.5s` to nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Option<i64> {
    kontiki_api::duration::parse(text).ok()?.as_nanos().try_into().ok()
}

/// A duration in seconds, such as `90.5s`: CEL has protobuf's format, not Go's.
pub(crate) fn duration_text(nanos: i64) -> String {
    let seconds = (nanos / NANOS) as f64 + (nanos % NANOS) as f64 / NANOS as f64;
    format!("{seconds}s")
}
