//! Targets for what users extend the API with: expressions, and schemas with rules.
//!
//! Both are code of others that runs in the server, so each case has bounds: the cost of an
//! evaluation, and the time that all targets share.

use kontiki_api::field::Path;
use kontiki_cel::{CALL_COST_MAX, Declared, Environment, Error, Expression, Value as Read};
use kontiki_json::{Map, Value, json};
use kontiki_structural::{self as structural, Schema, Source, Validations, definition};

use super::{Target, generator::Generator};

pub(crate) const TARGETS: &[Target] = &[
    Target { name: "custom-objects", run: custom_objects },
    Target { name: "expressions", run: expressions },
];

/// Names of fields, so that objects have the fields of the schemas.
const FIELDS: [&str; 5] = ["text", "number", "list", "map", "in"];

/// Expressions without others in them.
const LEAVES: &[&str] = &[
    "self",
    "self.text",
    "self.number",
    "self.list",
    "self.map",
    "self.__in__",
    "x",
    "0",
    "-1",
    "9223372036854775807",
    "1.5",
    "'a'",
    "'(a*)*$'",
    "b'\\377'",
    "true",
    "null",
    "[]",
    "{}",
    "[1, 2]",
    "{'a': 1}",
    "duration('1h')",
    "quantity('1Gi')",
    "ip('::1')",
];
/// Between two expressions.
const OPERATORS: &[&str] =
    &["+", "-", "*", "/", "%", "==", "<", ">=", "&&", "||", "in", "? 1 :", "."];
const CALLS: &[&str] = &[
    "all",
    "exists",
    "exists_one",
    "filter",
    "map",
    "matches",
    "contains",
    "startsWith",
    "split",
    "replace",
    "join",
    "size",
    "sum",
    "sort",
    "indexOf",
    "find",
    "findAll",
    "format",
    "string",
    "type",
    "dyn",
    "has",
    "lowerAscii",
    "isSorted",
    "url",
    "cidr",
    "reverse",
    "substring",
];

/// A schema with a field of each type that expressions can see.
fn known_schema() -> Value {
    json!({"type": "object", "properties": {
        "text": {"type": "string"},
        "number": {"type": "integer"},
        "list": {"type": "array", "items": {"type": "string"}},
        "map": {"type": "object", "additionalProperties": {"type": "integer"}},
        "in": {"x-kubernetes-int-or-string": true},
    }})
}

/// An object that fits [`known_schema`]. Some are large.
fn known_object(generator: &mut Generator) -> Value {
    let size = if generator.once_in(4) { 3_000 } else { generator.below(12) };
    let text = generator.word().repeat(size);
    let list: Vec<String> = (0..size).map(|_| generator.word()).collect();
    let map: Map = list.iter().map(|word| (word.clone(), generator.below(9).into())).collect();
    json!({"text": text, "number": generator.number(), "list": list, "map": map, "in": "80%"})
}

/// A text in the grammar of expressions, mostly with the right types.
fn expression(generator: &mut Generator, depth: usize) -> String {
    let mut inner = |depth: usize| expression(generator, depth);
    let leaf = depth == 0;
    let (one, two) = if leaf { Default::default() } else { (inner(depth - 1), inner(depth - 1)) };
    if leaf || generator.once_in(5) {
        return generator.one_of(LEAVES).to_owned();
    }
    if generator.once_in(3) {
        return format!("({one} {} {two})", generator.one_of(OPERATORS));
    }
    let call = generator.one_of(CALLS);
    match generator.below(6) {
        0 => format!("{one}.{call}(x, {two})"),
        1 => format!("{one}.{call}({two})"),
        2 => format!("{call}({one})"),
        3 => format!("{one}.{call}()"),
        _ => {
            let list = generator.one_of(&["self.list", "self.map", "[1, 2, 3]"]);
            let fold = generator.one_of(&["all", "exists_one", "filter", "map"]);
            format!("{list}.{fold}(x, dyn({one}) != dyn({two}))")
        }
    }
}

/// An expression, now and then damaged.
fn source(generator: &mut Generator) -> String {
    let depth = 1 + generator.below(5);
    let mut text = expression(generator, depth).into_bytes();
    if generator.once_in(6) {
        generator.damage(&mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

fn expressions(generator: &mut Generator) {
    let declared =
        Declared::from_schema(&known_schema(), "selfType", false).expect("it has a type");
    let environment = Environment::new().with("self", declared.as_type()).with_bindings();
    let source = source(generator);
    let Ok(expression) = Expression::new(&environment, &source) else { return };
    let estimate = expression.estimate(&declared);
    assert!(estimate.min <= estimate.max, "{source}: {estimate:?}");
    let Ok(program) = expression.program() else { return };
    let object = known_object(generator);
    let variables = vec![("self", Read::from_json(&object, Some(&declared)))];
    let first = program.evaluate(&variables, CALL_COST_MAX);
    let is_over = matches!(first.result, Err(Error::CostExceeded));
    assert!(is_over || first.cost <= CALL_COST_MAX, "{source} cost {}", first.cost);
    let second = program.evaluate(&variables, CALL_COST_MAX);
    assert_eq!(first.cost, second.cost, "{source} costs the same each time");
}

/// A schema as a definition has it, mostly valid.
fn schema(generator: &mut Generator, depth: usize) -> Value {
    let types = ["string", "integer", "number", "boolean", "array", "object", "object"];
    let kind = if depth == 0 { generator.one_of(&types[..4]) } else { generator.one_of(&types) };
    let mut schema = Map::from_iter([("type".to_owned(), json!(kind))]);
    match kind {
        "array" => drop(schema.insert("items".to_owned(), self::schema(generator, depth - 1))),
        "object" if generator.once_in(4) => {
            schema.insert("additionalProperties".to_owned(), self::schema(generator, depth - 1));
        }
        "object" => {
            let mut properties = Map::new();
            for name in FIELDS {
                if generator.once_in(2) {
                    properties.insert(name.to_owned(), self::schema(generator, depth - 1));
                }
            }
            schema.insert("properties".to_owned(), properties.into());
        }
        _ => {}
    }
    for _ in 0..generator.below(3) {
        let (name, value) = keyword(generator);
        schema.insert(name.to_owned(), value);
    }
    schema.into()
}

fn keyword(generator: &mut Generator) -> (&'static str, Value) {
    let small = generator.below(5);
    match generator.below(14) {
        0 => ("nullable", true.into()),
        1 => ("default", generator.json(2)),
        2 => ("enum", json!([generator.json(0), generator.json(0)])),
        3 => ("maxLength", small.into()),
        4 => ("pattern", generator.one_of(&["^a*$", "(a*)*", "[", "\\d{1,900}"]).into()),
        5 => ("maxItems", small.into()),
        6 => ("required", json!([generator.one_of(&FIELDS)])),
        7 => ("x-kubernetes-preserve-unknown-fields", true.into()),
        8 => ("x-kubernetes-list-type", generator.one_of(&["set", "map", "atomic"]).into()),
        9 => ("x-kubernetes-embedded-resource", true.into()),
        10 => ("format", generator.one_of(&["date-time", "int32", "ipv4", "byte", "x"]).into()),
        11 => ("anyOf", json!([{"minLength": small}, {"required": ["text"]}])),
        12 => ("maximum", generator.number()),
        _ => {
            let depth = generator.below(3);
            let rule = format!("dyn(self) != dyn({})", expression(generator, depth));
            let mut rules = json!([{ "rule": rule }]);
            if generator.once_in(3) {
                rules[0]["messageExpression"] = format!("string({})", source(generator)).into();
            }
            ("x-kubernetes-validations", rules)
        }
    }
}

/// An object for these schemas.
fn value(generator: &mut Generator, schema: &Value, depth: usize) -> Value {
    if depth == 0 || generator.once_in(12) {
        return generator.json(2);
    }
    match schema["type"].as_str() {
        Some("array") => {
            (0..generator.below(5)).map(|_| value(generator, &schema["items"], depth - 1)).collect()
        }
        Some("object") => {
            let mut map = Map::new();
            for name in FIELDS {
                let properties = [&schema["properties"][name], &schema["additionalProperties"]];
                let inner = properties.into_iter().find(|inner| inner.is_object());
                if let Some(inner) = inner.filter(|_| !generator.once_in(4)) {
                    map.insert(name.to_owned(), value(generator, inner, depth - 1));
                }
            }
            map.into()
        }
        Some("integer" | "number") => generator.number(),
        Some("boolean") => generator.once_in(2).into(),
        _ => generator.word().into(),
    }
}

fn custom_objects(generator: &mut Generator) {
    let spec = schema(generator, 4);
    let source = json!({"type": "object", "properties": {"spec": spec}});
    if !definition::validate_schema(&source, generator.once_in(2), &Path::root()).is_empty() {
        return;
    }
    let (schema, rules) = (Schema::new(&source), Validations::new(&source, true));
    let mut made = || {
        let mut object = value(generator, &source, 6);
        object.as_object_mut()?.insert("metadata".to_owned(), json!({"name": "a"}));
        structural::normalize(&mut object, &schema, Source::Request).ok()?;
        Some(object)
    };
    let (Some(old), Some(new)) = (made(), made()) else { return };
    let mut again = new.clone();
    let unknown = structural::normalize(&mut again, &schema, Source::Store);
    assert_eq!(unknown.map_err(|error| error.to_string()), Ok(Vec::new()), "{source}");
    assert_eq!(again, new, "what was normalized stays as it is: {source}");
    let errors = structural::validate(&new, &schema, &Path::root());
    let _ = structural::validate_lists(&new, &schema);
    let _ = structural::validate_update(&new, &old, &schema, &Path::root());
    if let Some(rules) = rules.filter(|_| errors.is_empty()) {
        let _ = rules.validate(&new).aggregate();
        let _ = rules.validate_update(&new, &old, &schema).aggregate();
    }
}
