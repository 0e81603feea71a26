//! JSONPath as kubectl and CustomResourceDefinitions write it: `.spec.replicas`,
//! `.status.conditions[?(@.type=="Ready")].status`.
//!
//! This is upstream's dialect, with its answers to paths that lead nowhere. Templates with text,
//! `range` and `end` are not part of it.

mod find;
mod parse;

use kontiki_json::Value;

/// A path that was parsed.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<Step>);

/// A path leads through a value that it does not fit, such as an index of an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PathError(String);

/// One step from the values found so far to the next ones.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    /// An entry of an object.
    Field(String),
    /// All entries or items.
    Wildcard,
    /// The values and all values in them.
    Descend,
    /// Some items of a list.
    Slice(Slice),
    /// What several paths lead to.
    Union(Vec<JsonPath>),
    /// The items that fulfil a condition.
    Filter(Box<Filter>),
    /// A value that the path itself contains.
    Literal(Value),
}

/// `[start:end:step]`, or `[start]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Slice {
    start: Option<i64>,
    end: Option<i64>,
    step: Option<i64>,
    is_index: bool,
}

/// `?(left operator right)`.
#[derive(Clone, Debug, PartialEq)]
struct Filter {
    left: JsonPath,
    comparison: Option<(Operator, JsonPath)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Less,
    LessOrEqual,
    Equal,
    NotEqual,
    GreaterOrEqual,
    Greater,
}

impl JsonPath {
    /// Parses a path without the braces around it.
    pub fn parse(text: &str) -> Result<JsonPath, PathError> {
        parse::path(text)
    }

    /// The values that the path leads to. Missing fields lead to none.
    pub fn find<'a>(&'a self, root: &'a Value) -> Result<Vec<&'a Value>, PathError> {
        self.walk(vec![root])
    }
}

#[cfg(test)]
mod tests;
