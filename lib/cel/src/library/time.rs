//! Parts of durations and moments.

use jiff::{
    civil::DateTime,
    tz::{Offset, TimeZone},
};

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{Outcome, Value, time::NANOS},
};

pub(super) const TABLE: &[Row] = &[
    row("getFullYear", "timestamp.() int", Rule::One, year),
    row("getFullYear", "timestamp.(string) int", Rule::One, year),
    row("getMonth", "timestamp.() int", Rule::One, month),
    row("getMonth", "timestamp.(string) int", Rule::One, month),
    row("getDayOfYear", "timestamp.() int", Rule::One, day_of_year),
    row("getDayOfYear", "timestamp.(string) int", Rule::One, day_of_year),
    row("getDayOfMonth", "timestamp.() int", Rule::One, day_of_month),
    row("getDayOfMonth", "timestamp.(string) int", Rule::One, day_of_month),
    row("getDate", "timestamp.() int", Rule::One, date),
    row("getDate", "timestamp.(string) int", Rule::One, date),
    row("getDayOfWeek", "timestamp.() int", Rule::One, day_of_week),
    row("getDayOfWeek", "timestamp.(string) int", Rule::One, day_of_week),
    row("getHours", "timestamp.() int", Rule::One, hours),
    row("getHours", "timestamp.(string) int", Rule::One, hours),
    row("getHours", "duration.() int", Rule::One, |args, _| whole(args, 3600 * NANOS)),
    row("getMinutes", "timestamp.() int", Rule::One, minutes),
    row("getMinutes", "timestamp.(string) int", Rule::One, minutes),
    row("getMinutes", "duration.() int", Rule::One, |args, _| whole(args, 60 * NANOS)),
    row("getSeconds", "timestamp.() int", Rule::One, seconds),
    row("getSeconds", "timestamp.(string) int", Rule::One, seconds),
    row("getSeconds", "duration.() int", Rule::One, |args, _| whole(args, NANOS)),
    row("getMilliseconds", "timestamp.() int", Rule::One, milliseconds),
    row("getMilliseconds", "timestamp.(string) int", Rule::One, milliseconds),
    row("getMilliseconds", "duration.() int", Rule::One, |args, _| whole(args, 1_000_000)),
];

fn whole<'a>(args: &[Value<'a>], unit: i64) -> Outcome<'a> {
    match args {
        [Value::Duration(nanos)] => Ok(Value::Int(nanos / unit)),
        _ => Err(Error::NoOverload),
    }
}

/// A part of a moment in UTC or in the zone of the second argument.
fn part<'a>(args: &[Value<'a>], part: fn(DateTime) -> i64) -> Outcome<'a> {
    let (moment, zone) = match args {
        [Value::Timestamp(moment)] => (moment, TimeZone::UTC),
        [Value::Timestamp(moment), Value::String(name)] => (moment, named_zone(name)?),
        _ => return Err(Error::NoOverload),
    };
    moment.civil(&zone).map(|at| Value::Int(part(at))).ok_or(Error::new("timestamp overflow"))
}

/// A zone by name, or an offset such as `-02:30`.
fn named_zone(name: &str) -> Result<TimeZone, Error> {
    let Some((hours, minutes)) = name.split_once(':') else {
        if matches!(name, "" | "UTC") {
            return Ok(TimeZone::UTC);
        }
        return TimeZone::get(name).map_err(|_| Error::new(format!("unknown time zone {name}")));
    };
    let number = |text: &str| {
        let invalid = || Error::new(format!("strconv.Atoi: parsing {text:?}: invalid syntax"));
        text.parse::<i32>().map_err(|_| invalid())
    };
    let (hours, minutes) = (number(hours)?, number(minutes)?);
    let minutes = if name.starts_with('-') { -minutes } else { minutes };
    let offset = hours.checked_mul(60).and_then(|hours| hours.checked_add(minutes));
    let seconds = offset.and_then(|minutes| minutes.checked_mul(60));
    let offset = seconds.and_then(|seconds| Offset::from_seconds(seconds).ok());
    offset.map(TimeZone::fixed).ok_or(Error::new(format!("time zone {name} is out of range")))
}

fn year<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.year().into())
}

fn month<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| i64::from(at.month()) - 1)
}

fn day_of_year<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| i64::from(at.day_of_year()) - 1)
}

fn day_of_month<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| i64::from(at.day()) - 1)
}

fn date<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.day().into())
}

fn day_of_week<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.weekday().to_sunday_zero_offset().into())
}

fn hours<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.hour().into())
}

fn minutes<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.minute().into())
}

fn seconds<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| at.second().into())
}

fn milliseconds<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    part(args, |at| i64::from(at.subsec_nanosecond() / 1_000_000))
}
