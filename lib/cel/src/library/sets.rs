//! Lists as sets.

use super::{Row, operators::contains, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{List, Outcome, Value},
};

pub(super) const TABLE: &[Row] = &[
    row("sets.contains", "(list(A), list(A)) bool", Rule::Sets(1), |args, meter| {
        let (set, part) = two(args)?;
        Ok(Value::Bool(contains_all(set, part, meter)?))
    }),
    row("sets.equivalent", "(list(A), list(A)) bool", Rule::Sets(2), |args, meter| {
        let (one, other) = two(args)?;
        let equivalent = contains_all(one, other, meter)? && contains_all(other, one, meter)?;
        Ok(Value::Bool(equivalent))
    }),
    row("sets.intersects", "(list(A), list(A)) bool", Rule::Sets(1), intersects),
];

fn two<'s, 'a>(args: &'s [Value<'a>]) -> Result<(&'s List<'a>, &'s List<'a>), Error> {
    match args {
        [Value::List(one), Value::List(other)] => Ok((one, other)),
        _ => Err(Error::NoOverload),
    }
}

fn contains_all(set: &List<'_>, part: &List<'_>, meter: &Meter) -> Result<bool, Error> {
    for item in part.iter() {
        if !contains(set, &item, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn intersects<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (one, other) = two(args)?;
    for item in one.iter() {
        if contains(other, &item, meter)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}
