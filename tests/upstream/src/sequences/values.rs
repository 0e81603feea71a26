//! Values for fields. They come from small pools, so that writes often collide, and most of them
//! are valid.

use kontiki_json::{Value, json};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::schema::Schema;
use crate::server::{items, text};

/// Fields that are never generated, because they have random effects or affect other sequences.
const LEFT_OUT: &[&str] = &["automountServiceAccountToken", "globalDefault"];
/// The metadata fields that clients may write.
const METADATA: &[&str] = &["annotations", "finalizers", "labels", "ownerReferences"];
/// Candidate values for string fields, by the lower-case suffix of the field name.
const BY_NAME: &[(&[&str], &[&str])] = &[
    (&["apiversion"], &["v1", "apps/v1"]),
    (&["cidr", "cidrs", "except", "ranges"], &["192.0.2.0/24", "192.0.2.0/25", "2001:db8::/64"]),
    (&["ip", "ips", "addresses", "nameservers"], &["192.0.2.1", "192.0.2.2", "2001:db8::1"]),
    (&["expression"], &["true", "'a'", "1 +"]),
    (&["finalizers"], &["example.com/a", "example.com/b", "orphan"]),
    (&["operator"], &["In", "NotIn", "Exists", "Equal"]),
    (&["path"], &["/a", "/b", "a"]),
    (&["schedule"], &["0 * * * *", "@daily"]),
    (&["status"], &["True", "False"]),
    (&["url"], &["https://a.example", "https://b.example/b"]),
];
const TIMES: &[&str] = &["2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z"];
const MICRO_TIMES: &[&str] = &["2020-01-01T00:00:00.000001Z", "2020-01-02T00:00:00.000000Z"];

/// Picks one of the choices at random.
pub(super) fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).expect("there is a choice").clone()
}

/// Returns the fields of an object that may be written.
pub(super) fn writable<'a>(schema: &Schema<'a>) -> Vec<&'a str> {
    let mut names = schema.field_names();
    let is_metadata = schema.name == "ObjectMeta";
    names.retain(|name| !LEFT_OUT.contains(name) && (!is_metadata || METADATA.contains(name)));
    names
}

/// Picks a key for a map whose values have this schema.
pub(super) fn key(random: &mut StdRng, values: &Schema<'_>) -> &'static str {
    match values.name {
        "Quantity" => pick(random, &["cpu", "memory", "storage", "example.com/a"]),
        _ => pick(random, &["a", "b", "example.com/c"]),
    }
}

/// Returns a value for the field with this name.
pub(super) fn value(random: &mut StdRng, name: &str, schema: &Schema<'_>) -> Value {
    if let Some(item) = schema.item() {
        // Merged lists get at most one item, because two items would often have the same merge key.
        let count = pick(random, &[0, 1, 1, 1, if schema.is_merged() { 1 } else { 2 }]);
        return (0..count).map(|_| value(random, name, &item)).collect();
    }
    if let Some(values) = schema.entry() {
        let count = pick(random, &[0, 1, 1, 2]);
        return (0..count).map(|_| (key(random, &values), value(random, "", &values))).collect();
    }
    let fields = writable(schema);
    if fields.is_empty() {
        return scalar(random, name, schema);
    }
    let mut chosen: Vec<&str> = schema.required().collect();
    // Fewer than one field is added on average, so that objects stay small.
    if random.random_bool(0.7) {
        chosen.push(pick(random, &fields));
    }
    chosen.into_iter().map(|name| (name, value(random, name, &schema.field(name)))).collect()
}

fn scalar(random: &mut StdRng, name: &str, schema: &Schema<'_>) -> Value {
    let allowed = items(&schema.own["enum"]);
    if !allowed.is_empty() && random.random_bool(0.95) {
        return pick(random, allowed);
    }
    let is_either = schema.own["x-kubernetes-int-or-string"] == true;
    match (schema.name, text(&schema.own["type"]), text(&schema.own["format"])) {
        ("Quantity", ..) => pick(random, &["1", "2", "500m", "1Gi", "1.5", "0", "0.0001"]).into(),
        ("Time", ..) => pick(random, TIMES).into(),
        ("MicroTime", ..) => pick(random, MICRO_TIMES).into(),
        (kind, ..) if kind == "IntOrString" || is_either => {
            pick(random, &[json!(0), json!(1), json!(80), json!("50%"), json!("http")])
        }
        (_, "boolean", _) => random.random_bool(0.5).into(),
        (_, "integer", _) => pick(random, &[0, 1, 1, 2, 2, 80, 3600, -1]).into(),
        (_, "number", _) => pick(random, &[json!(0), json!(1.5), json!(2)]),
        (_, "string", "byte") => pick(random, &["YQ==", "Yg==", ""]).into(),
        (_, "string", _) => string(random, name).into(),
        _ => pick(random, &[json!({}), json!({"a": 1}), json!({"b": {"c": ["d"]}})]),
    }
}

fn string(random: &mut StdRng, name: &str) -> &'static str {
    if random.random_bool(0.12) {
        return pick(random, &["", "", "Not Valid!"]);
    }
    let name = name.to_lowercase();
    let pool = BY_NAME.iter().find(|(ends, _)| ends.iter().any(|end| name.ends_with(end)));
    pick(random, pool.map_or(&["a", "b"], |(_, values)| values))
}
