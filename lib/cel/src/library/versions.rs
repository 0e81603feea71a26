//! Semantic versions.

use std::cmp::Ordering;

use semver::Version;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{Outcome, Value},
};

pub(super) const TABLE: &[Row] = &[
    row("semver", "(string) semver", Rule::Read, parse),
    row("semver", "(string, bool) semver", Rule::Read, parse),
    row("isSemver", "(string) bool", Rule::Read, is_version),
    row("isSemver", "(string, bool) bool", Rule::Read, is_version),
    row("isGreaterThan", "semver.(semver) bool", Rule::Accessor, |args, _| {
        Ok(Value::Bool(compare(args)?.is_gt()))
    }),
    row("isLessThan", "semver.(semver) bool", Rule::Accessor, |args, _| {
        Ok(Value::Bool(compare(args)?.is_lt()))
    }),
    row("compareTo", "semver.(semver) int", Rule::Accessor, |args, _| {
        Ok(Value::Int(compare(args)? as i64))
    }),
    row("major", "semver.() int", Rule::Accessor, |args, _| part(args, |own| own.major)),
    row("minor", "semver.() int", Rule::Accessor, |args, _| part(args, |own| own.minor)),
    row("patch", "semver.() int", Rule::Accessor, |args, _| part(args, |own| own.patch)),
];

fn version(args: &[Value<'_>]) -> Result<Result<Version, String>, Error> {
    let (text, normalizes) = match args {
        [Value::String(text)] => (text, false),
        [Value::String(text), Value::Bool(normalizes)] => (text, *normalizes),
        _ => return Err(Error::NoOverload),
    };
    let parsed = if normalizes {
        normalize(text).and_then(|text| Version::parse(&text).map_err(|error| error.to_string()))
    } else {
        Version::parse(text).map_err(|error| error.to_string())
    };
    Ok(parsed)
}

/// Allows a leading `v`, leading zeros and missing parts.
fn normalize(text: &str) -> Result<String, String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text.splitn(3, '.').map(without_zeros).collect();
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err("short version cannot contain PreRelease/Build meta data".to_owned());
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

fn without_zeros(part: &str) -> String {
    if part.len() < 2 {
        return part.to_owned();
    }
    let rest = part.trim_start_matches('0');
    if rest.starts_with(|c: char| c.is_ascii_digit()) {
        rest.to_owned()
    } else {
        format!("0{rest}")
    }
}

fn parse<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    version(args)?.map(|version| Value::Semver(version.into())).map_err(Error::new)
}

fn is_version<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    Ok(Value::Bool(version(args)?.is_ok()))
}

fn compare(args: &[Value<'_>]) -> Result<Ordering, Error> {
    match args {
        [Value::Semver(one), Value::Semver(other)] => Ok(one.cmp_precedence(other)),
        _ => Err(Error::NoOverload),
    }
}

fn part<'a>(args: &[Value<'a>], read: fn(&Version) -> u64) -> Outcome<'a> {
    match args {
        [Value::Semver(version)] => Ok(Value::Int(read(version) as i64)),
        _ => Err(Error::NoOverload),
    }
}
