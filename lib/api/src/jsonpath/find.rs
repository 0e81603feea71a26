//! From a value to what a path leads to.

use std::cmp::Ordering;

use kontiki_json::Value;

use super::{Filter, JsonPath, Operator, PathError, Slice, Step};

type Found<'a> = Result<Vec<&'a Value>, PathError>;

impl JsonPath {
    pub(super) fn walk<'a>(&'a self, from: Vec<&'a Value>) -> Found<'a> {
        self.0.iter().try_fold(from, |values, step| step.walk(values))
    }
}

impl Step {
    fn walk<'a>(&'a self, values: Vec<&'a Value>) -> Found<'a> {
        match self {
            Step::Field(name) => {
                Ok(values.into_iter().filter_map(|value| value.get(name)).collect())
            }
            Step::Wildcard => Ok(values.into_iter().flat_map(children).collect()),
            Step::Descend => {
                let mut found = Vec::new();
                values.into_iter().for_each(|value| descend(value, &mut found));
                Ok(found)
            }
            Step::Slice(slice) => {
                let mut found = Vec::new();
                for value in values.into_iter().filter(|value| !value.is_null()) {
                    let items = value.as_array();
                    let items = items.ok_or_else(|| mismatch(value, "is not array or slice"))?;
                    found.extend(slice.select(items)?);
                }
                Ok(found)
            }
            Step::Union(paths) => {
                let mut found = Vec::new();
                for path in paths {
                    found.extend(path.walk(values.clone())?);
                }
                Ok(found)
            }
            Step::Filter(filter) => {
                let mut found = Vec::new();
                for value in values {
                    let items = value.as_array();
                    let what = "is not array or slice and cannot be filtered";
                    for item in items.ok_or_else(|| mismatch(value, what))? {
                        if filter.admits(item)? {
                            found.push(item);
                        }
                    }
                }
                Ok(found)
            }
            Step::Literal(value) => Ok(vec![value]),
        }
    }
}

fn mismatch(value: &Value, what: &str) -> PathError {
    PathError(format!("{value} {what}"))
}

fn children(value: &Value) -> Vec<&Value> {
    match value {
        Value::Object(entries) => entries.values().collect(),
        Value::Array(items) => items.iter().collect(),
        _ => Vec::new(),
    }
}

/// Objects and lists with all objects and lists in them. The JSON parser limits the depth.
fn descend<'a>(value: &'a Value, found: &mut Vec<&'a Value>) {
    let children = children(value);
    if !children.is_empty() {
        found.push(value);
        children.into_iter().for_each(|child| descend(child, found));
    }
}

impl Slice {
    fn select(self, items: &[Value]) -> Result<impl Iterator<Item = &Value>, PathError> {
        let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
        let from_end = |place: i64| if place < 0 { place + length } else { place };
        let start = from_end(self.start.unwrap_or(0));
        let end = if self.is_index { start + 1 } else { from_end(self.end.unwrap_or(length)) };
        let step = match self.step {
            Some(step) if step <= 0 => return Err(PathError("step must be > 0".to_owned())),
            step => usize::try_from(step.unwrap_or(1)).unwrap_or(usize::MAX),
        };
        let outside = |place: i64| {
            PathError(format!("array index out of bounds: index {place}, length {length}"))
        };
        if start == end {
            return Ok(items[..0].iter().step_by(step));
        }
        if !(0..length).contains(&start) {
            return Err(outside(start));
        }
        if !(0..=length).contains(&end) {
            return Err(outside(end - 1));
        }
        if start > end {
            let what = format!("starting index {start} is greater than ending index {end}");
            return Err(PathError(what));
        }
        let place = |place: i64| usize::try_from(place).unwrap_or_default();
        Ok(items[place(start)..place(end)].iter().step_by(step))
    }
}

impl Filter {
    fn admits(&self, item: &Value) -> Result<bool, PathError> {
        let Some((operator, right)) = &self.comparison else {
            return Ok(self.left.walk(vec![item]).is_ok_and(|found| !found.is_empty()));
        };
        let left = self.left.walk(vec![item])?;
        let Some(left) = only(&left)? else { return Ok(false) };
        let right = right.walk(vec![item])?;
        let Some(right) = only(&right)? else { return Ok(false) };
        compare(left, *operator, right)
    }
}

fn only<'a>(found: &[&'a Value]) -> Result<Option<&'a Value>, PathError> {
    match found {
        [] => Ok(None),
        [one] => Ok(Some(one)),
        _ => Err(PathError("can only compare one element at a time".to_owned())),
    }
}

/// Compares two values of the same type; whole numbers and others are different types.
fn compare(left: &Value, operator: Operator, right: &Value) -> Result<bool, PathError> {
    let is_equality = matches!(operator, Operator::Equal | Operator::NotEqual);
    let ordering = match (left, right) {
        (Value::String(left), Value::String(right)) => left.cmp(right),
        (Value::Bool(left), Value::Bool(right)) if is_equality => left.cmp(right),
        (Value::Number(one), Value::Number(other)) if one.is_f64() == other.is_f64() => {
            match (one.as_i64(), other.as_i64()) {
                (Some(one), Some(other)) => one.cmp(&other),
                _ => one.as_f64().partial_cmp(&other.as_f64()).unwrap_or(Ordering::Equal),
            }
        }
        _ => return Err(PathError("incompatible types for comparison".to_owned())),
    };
    Ok(match operator {
        Operator::Less => ordering.is_lt(),
        Operator::LessOrEqual => ordering.is_le(),
        Operator::Equal => ordering.is_eq(),
        Operator::NotEqual => ordering.is_ne(),
        Operator::GreaterOrEqual => ordering.is_ge(),
        Operator::Greater => ordering.is_gt(),
    })
}
