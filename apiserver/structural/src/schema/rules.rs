//! What a schema demands of a value besides its type.

use std::sync::OnceLock;

use kontiki_json::Value;
use regex::Regex;

use super::{Format, Schema, Type};

/// The rules of one schema. Most schemas have none.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    pub(crate) format: Option<Format>,
    pub(crate) minimum: Option<Bound>,
    pub(crate) maximum: Option<Bound>,
    pub(crate) multiple_of: Option<f64>,
    /// Characters, items or properties, by the type of the value.
    pub(crate) lengths: Lengths,
    pub(crate) pattern: Option<Pattern>,
    pub(crate) supported: Box<[Value]>,
    pub(crate) required: Box<[Box<str>]>,
    pub(crate) all_of: Box<[Schema]>,
    pub(crate) any_of: Box<[Schema]>,
    pub(crate) one_of: Box<[Schema]>,
    pub(crate) not: Option<Box<Schema>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub(crate) value: f64,
    pub(crate) is_exclusive: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Lengths {
    pub(crate) characters: Range,
    pub(crate) items: Range,
    pub(crate) properties: Range,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Range {
    pub(crate) min: Option<usize>,
    pub(crate) max: Option<usize>,
}

impl Range {
    fn new(source: &Value, min: &str, max: &str) -> Range {
        let length = |name: &str| {
            source[name].as_i64().map(|length| usize::try_from(length).unwrap_or_default())
        };
        Range { min: length(min), max: length(max) }
    }

    fn is_set(self) -> bool {
        self.min.is_some() || self.max.is_some()
    }
}

/// A pattern, compiled when it is first used.
#[derive(Debug)]
pub(crate) struct Pattern {
    source: Box<str>,
    compiled: OnceLock<Result<Regex, String>>,
}

impl Rules {
    /// Reads the rules of a schema; `None` if it has none.
    pub(crate) fn new(source: &Value, value_type: Type) -> Option<Rules> {
        let bound = |name: &str, exclusive: &str| {
            let value = source[name].as_f64()?;
            Some(Bound { value, is_exclusive: source[exclusive] == true })
        };
        let list = |name: &str| source[name].as_array().map_or(&[][..], Vec::as_slice);
        let schemas = |name: &str| list(name).iter().map(Schema::new).collect();
        let pattern = source["pattern"].as_str().filter(|pattern| !pattern.is_empty());
        let rules = Rules {
            format: Format::find(source["format"].as_str().unwrap_or_default(), value_type),
            minimum: bound("minimum", "exclusiveMinimum"),
            maximum: bound("maximum", "exclusiveMaximum"),
            multiple_of: source["multipleOf"].as_f64(),
            lengths: Lengths {
                characters: Range::new(source, "minLength", "maxLength"),
                items: Range::new(source, "minItems", "maxItems"),
                properties: Range::new(source, "minProperties", "maxProperties"),
            },
            pattern: pattern
                .map(|source| Pattern { source: source.into(), compiled: OnceLock::new() }),
            supported: list("enum").into(),
            required: list("required").iter().filter_map(Value::as_str).map(Box::from).collect(),
            all_of: schemas("allOf"),
            any_of: schemas("anyOf"),
            one_of: schemas("oneOf"),
            not: source["not"].is_object().then(|| Schema::new(&source["not"]).into()),
        };
        (!rules.is_empty()).then_some(rules)
    }

    fn is_empty(&self) -> bool {
        let lengths = &self.lengths;
        self.format.is_none()
            && self.minimum.is_none()
            && self.maximum.is_none()
            && self.multiple_of.is_none()
            && ![lengths.characters, lengths.items, lengths.properties].iter().any(|l| l.is_set())
            && self.pattern.is_none()
            && self.supported.is_empty()
            && self.required.is_empty()
            && self.all_of.is_empty()
            && self.any_of.is_empty()
            && self.one_of.is_empty()
            && self.not.is_none()
    }
}

impl Pattern {
    /// The pattern as messages show it, if the text does not match.
    pub(crate) fn check(&self, text: &str) -> Option<String> {
        let compiled = self.compiled.get_or_init(|| kontiki_cel::compile_pattern(&self.source));
        match compiled {
            Ok(pattern) => (!pattern.is_match(text)).then(|| self.source.to_string()),
            Err(error) => Some(format!("{}, but pattern is invalid: {error}", self.source)),
        }
    }
}
