//! Optional values.

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{Outcome, Value},
};

pub(super) const TABLE: &[Row] = &[
    row("optional.of", "(A) optional(A)", Rule::One, wrap),
    row("optional.ofNonZeroValue", "(A) optional(A)", Rule::One, wrap_non_zero),
    row("optional.none", "() optional(A)", Rule::One, |_, _| Ok(Value::Optional(None))),
    row("value", "optional(A).() A", Rule::One, value),
    row("hasValue", "optional(A).() bool", Rule::One, has_value),
    // The second argument is evaluated only if it is needed.
    row("or", "optional(A).(optional(A)) optional(A)", Rule::One, or),
    row("orValue", "optional(A).(A) A", Rule::One, or_value),
    row("first", "list(A).() optional(A)", Rule::One, |args, _| end(args, |_| 0)),
    row("last", "list(A).() optional(A)", Rule::One, |args, _| end(args, |length| length - 1)),
    row("optional.unwrap", "(list(optional(A))) list(A)", Rule::One, unwrap),
    row("unwrapOpt", "list(optional(A)).() list(A)", Rule::One, unwrap),
];

fn wrap<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    args.first().cloned().map(Value::some).ok_or(Error::NoOverload)
}

fn wrap_non_zero<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let Some(value) = args.first() else { return Err(Error::NoOverload) };
    let is_zero = match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) => true,
        Value::Duration(0) | Value::Optional(None) => true,
        Value::Double(value) => *value == 0.0,
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        _ => false,
    };
    if is_zero { Ok(Value::Optional(None)) } else { wrap(args, meter) }
}

fn value<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    match args {
        [Value::Optional(Some(value))] => Ok((**value).clone()),
        [Value::Optional(None)] => Err(Error::new("optional.none() dereference")),
        _ => Err(Error::NoOverload),
    }
}

fn has_value<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    match args {
        [Value::Optional(value)] => Ok(Value::Bool(value.is_some())),
        _ => Err(Error::NoOverload),
    }
}

fn or<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    match args {
        [value @ Value::Optional(Some(_)), _] | [Value::Optional(None), value] => Ok(value.clone()),
        _ => Err(Error::NoOverload),
    }
}

fn or_value<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    match args {
        [Value::Optional(Some(value)), _] => Ok((**value).clone()),
        [Value::Optional(None), other] => Ok(other.clone()),
        _ => Err(Error::NoOverload),
    }
}

fn end<'a>(args: &[Value<'a>], index: fn(usize) -> usize) -> Outcome<'a> {
    match args {
        [Value::List(list)] if list.is_empty() => Ok(Value::Optional(None)),
        [Value::List(list)] => {
            Ok(Value::Optional(list.get(index(list.len())).map(|item| item.into())))
        }
        _ => Err(Error::NoOverload),
    }
}

fn unwrap<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::List(list)] = args else { return Err(Error::NoOverload) };
    meter.output(list.len())?;
    let mut items = Vec::new();
    for item in list.iter() {
        match item {
            Value::Optional(value) => items.extend(value.map(|value| (*value).clone())),
            other => return Err(Error::new(format!("value {other} is not optional"))),
        }
    }
    Ok(Value::list(items))
}
