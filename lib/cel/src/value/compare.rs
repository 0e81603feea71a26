//! Equality and order of values.

use std::cmp::Ordering;

use super::{List, Map, Object, Value};
use crate::meter::{Error, Meter};

impl Value<'_> {
    /// Whether two values are equal. Numbers are compared by value, whatever their types; values of
    /// other different types are not equal.
    pub(crate) fn equals(&self, other: &Value<'_>, meter: &Meter) -> Result<bool, Error> {
        meter.work(1)?;
        Ok(match (self, other) {
            (Value::Null, Value::Null) => true,
            (Value::Bool(one), Value::Bool(other)) => one == other,
            (Value::String(one), Value::String(other)) => {
                meter.work(one.len().min(other.len()))?;
                **one == **other
            }
            (Value::Bytes(one), Value::Bytes(other)) => one == other,
            (Value::Duration(one), Value::Duration(other)) => one == other,
            (Value::Timestamp(one), Value::Timestamp(other)) => one == other,
            (Value::Type(one), Value::Type(other)) => one.name() == other.name(),
            (Value::List(one), Value::List(other)) => return lists_equal(one, other, meter),
            (Value::Map(one), Value::Map(other)) => return maps_equal(one, other, meter),
            (Value::Object(one), Value::Object(other)) => {
                return objects_equal(one, other, meter);
            }
            (Value::Optional(one), Value::Optional(other)) => match (one, other) {
                (Some(one), Some(other)) => return one.equals(other, meter),
                (one, other) => one.is_none() && other.is_none(),
            },
            (Value::Url(one), Value::Url(other)) => one.text == other.text,
            (Value::Quantity(one), Value::Quantity(other)) => one == other,
            (Value::Semver(one), Value::Semver(other)) => one.cmp_precedence(other).is_eq(),
            (Value::Format(one), Value::Format(other)) => one.name == other.name,
            (Value::Ip(one), Value::Ip(other)) => one == other,
            (Value::Cidr(one), Value::Cidr(other)) => one == other,
            _ => compare_numbers(self, other) == Some(Ordering::Equal),
        })
    }

    /// The order of two values; `None` if their types have none.
    pub(crate) fn compare(&self, other: &Value<'_>) -> Option<Ordering> {
        match (self, other) {
            (Value::Bool(one), Value::Bool(other)) => Some(one.cmp(other)),
            (Value::String(one), Value::String(other)) => Some((**one).cmp(&**other)),
            (Value::Bytes(one), Value::Bytes(other)) => Some(one.cmp(other)),
            (Value::Duration(one), Value::Duration(other)) => Some(one.cmp(other)),
            (Value::Timestamp(one), Value::Timestamp(other)) => Some(one.cmp(other)),
            _ => compare_numbers(self, other),
        }
    }
}

fn lists_equal(one: &List<'_>, other: &List<'_>, meter: &Meter) -> Result<bool, Error> {
    if one.len() != other.len() {
        return Ok(false);
    }
    for (item, at_same_place) in one.iter().zip(other.iter()) {
        if item.equals(&at_same_place, meter)? {
            continue;
        }
        if !one.is_unordered() || !contains(other, &item, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn contains(list: &List<'_>, wanted: &Value<'_>, meter: &Meter) -> Result<bool, Error> {
    for item in list.iter() {
        if wanted.equals(&item, meter)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn maps_equal(one: &Map<'_>, other: &Map<'_>, meter: &Meter) -> Result<bool, Error> {
    if one.len() != other.len() {
        return Ok(false);
    }
    for key in one.keys() {
        let (Some(one), Some(other)) = (one.get(&key), other.get(&key)) else { return Ok(false) };
        if !one.equals(&other, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn objects_equal(one: &Object<'_>, other: &Object<'_>, meter: &Meter) -> Result<bool, Error> {
    if one.name != other.name || one.fields.len() != other.fields.len() {
        return Ok(false);
    }
    for (name, one) in &one.fields {
        let Some(other) = other.fields.get(name) else { return Ok(false) };
        if !one.equals(other, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn compare_numbers(one: &Value<'_>, other: &Value<'_>) -> Option<Ordering> {
    match (one, other) {
        (Value::Double(one), Value::Double(other)) => one.partial_cmp(other),
        (Value::Double(one), _) => compare_double(*one, whole(other)?),
        (_, Value::Double(other)) => compare_double(*other, whole(one)?).map(Ordering::reverse),
        _ => Some(whole(one)?.cmp(&whole(other)?)),
    }
}

fn whole(value: &Value<'_>) -> Option<i128> {
    match value {
        Value::Int(value) => Some(i128::from(*value)),
        Value::Uint(value) => Some(i128::from(*value)),
        _ => None,
    }
}

/// Compares exactly: integers above 2^53 are not rounded.
fn compare_double(double: f64, whole: i128) -> Option<Ordering> {
    if double.is_nan() {
        return None;
    }
    let floor = double.floor() as i128;
    Some(floor.cmp(&whole).then(if double.fract() == 0.0 {
        Ordering::Equal
    } else {
        Ordering::Greater
    }))
}
