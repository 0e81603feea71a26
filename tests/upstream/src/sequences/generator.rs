//! Makes the steps of a sequence from a seed.

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    edit::{Edit, Segment},
    kinds::{Kind, Version},
    schema::Schema,
    step::{Step, Twist, Verb},
    values::{self, pick},
};
use crate::server::items;

const STEPS: usize = 12;
/// Kinds whose status is written by Kontiki's API server, but by a controller in Kubernetes. They
/// are compared only with dry runs.
const RECONCILED: &[&str] = &["ResourceQuota", "ValidatingAdmissionPolicy"];
const MANAGERS: &[&str] = &["ann", "bob", "cat"];
const CHANGES: &[Verb] = &[
    Verb::Update,
    Verb::Update,
    Verb::MergePatch,
    Verb::StrategicPatch,
    Verb::JsonPatch,
    Verb::Apply { whole: true, force: false },
    Verb::Apply { whole: true, force: true },
    Verb::Apply { whole: false, force: false },
    Verb::Apply { whole: false, force: true },
];
const TWISTS: &[Twist] =
    &[Twist::DryRun, Twist::OldVersion, Twist::NoVersion, Twist::OtherUid, Twist::NoManagers];

/// Generates a sequence. The same kind and seed give the same steps.
pub(super) fn sequence(kind: &Kind, seed: u64) -> Vec<Step> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut steps: Vec<Step> = Vec::new();
    if RECONCILED.contains(&kind.name.as_str()) {
        let twist = Some(Twist::DryRun);
        return (0..STEPS)
            .map(|_| Step { twist, ..step(random, &kind.versions[0], true) })
            .collect();
    }
    while steps.len() < STEPS {
        let version = random.random_range(0..kind.versions.len());
        let may_be_absent =
            steps.last().is_none_or(|last| matches!(last.verb, Verb::Delete | Verb::Evict));
        let mut step = step(random, &kind.versions[version], may_be_absent);
        step.version = version;
        // The first step is repeated without edits, because it may be rejected and later steps need
        // an object.
        if steps.is_empty() {
            let plain = Step { edits: Vec::new(), twist: None, ..step };
            steps.extend([step, plain]);
        } else {
            steps.push(step);
        }
    }
    steps
}

fn step(random: &mut StdRng, version: &Version, may_be_absent: bool) -> Step {
    let (verb, subresource) = match random.random_range(0..100) {
        _ if may_be_absent => {
            (pick(random, &[Verb::Create, Verb::Apply { whole: true, force: false }]), "")
        }
        0..6 => (Verb::Delete, ""),
        6..10 if version.has("eviction") => (Verb::Evict, "eviction"),
        10..16 if version.has("binding") => (Verb::Bind, "binding"),
        16..28 if version.has("scale") => (pick(random, CHANGES), "scale"),
        28..50 if version.has("status") => (pick(random, CHANGES), "status"),
        50..54 if version.has("resize") => (pick(random, CHANGES), "resize"),
        54..56 if version.has("ephemeralcontainers") => {
            (pick(random, CHANGES), "ephemeralcontainers")
        }
        _ => (pick(random, CHANGES), ""),
    };
    let count = pick(random, &[0, 1, 1, 1, 1, 2, 2, 3]);
    let edits = (0..count).map(|_| edit(random, version, verb, subresource)).collect();
    Step {
        verb,
        subresource,
        edits,
        version: 0,
        manager: pick(random, MANAGERS),
        protobuf: !version.is_custom() && random.random_bool(0.3),
        twist: random.random_bool(0.12).then(|| pick(random, TWISTS)),
    }
}

fn edit(random: &mut StdRng, version: &Version, verb: Verb, subresource: &str) -> Edit {
    let set = |path: &[&str], value: Value| Edit {
        path: path.iter().map(|name| Segment::Field((*name).to_owned())).collect(),
        value: Some(value),
    };
    match verb {
        Verb::Delete | Verb::Evict => {
            let policy = pick(random, &["Foreground", "Background", "Orphan"]);
            let seconds = pick(random, &[0, 1, 60, -1]);
            let (name, value) = pick(
                random,
                &[("propagationPolicy", json!(policy)), ("gracePeriodSeconds", json!(seconds))],
            );
            set(&[name], value)
        }
        Verb::Bind => set(&["metadata", pick(random, &["labels", "annotations"]), "a"], "b".into()),
        _ if subresource == "scale" => {
            set(&["spec", "replicas"], random.random_range(-20..500).into())
        }
        _ => {
            let schema = version.schemas.for_object(&version.object);
            let mut content = values::writable(&schema);
            let has_status = content.contains(&"status");
            content.retain(|name| !["apiVersion", "kind", "metadata", "status"].contains(name));
            let status_share = if subresource == "status" { 0.75 } else { 0.05 };
            let name = if has_status && random.random_bool(status_share) {
                "status"
            } else if content.is_empty() || random.random_bool(0.2) {
                "metadata"
            } else {
                pick(random, &content)
            };
            let mut path = vec![Segment::Field(name.to_owned())];
            let value =
                descend(random, name, &schema.field(name), &version.object[name], &mut path);
            Edit { path, value }
        }
    }
}

/// Extends `path` to a random field, and returns the field's new value, or `None` to remove it.
/// Fields present in `example` are preferred, because changing them is more often valid.
fn descend(
    random: &mut StdRng,
    name: &str,
    schema: &Schema<'_>,
    example: &Value,
    path: &mut Vec<Segment>,
) -> Option<Value> {
    let is_deep = path.len() > 1 || !["metadata", "spec", "status"].contains(&name);
    let is_key = matches!(&path[..], [.., Segment::Item { keys, .. }, _] if keys.iter().any(|key| key == name));
    if is_deep && !is_key && !example.is_null() && random.random_bool(0.1) {
        return None;
    }
    if is_deep && random.random_bool(if example.is_null() { 0.5 } else { 0.05 }) {
        return Some(values::value(random, name, schema));
    }
    if let Some(item) = schema.item() {
        let keys = schema.keys();
        let mut new = match items(example) {
            [] => values::value(random, name, &item),
            known => pick(random, known),
        };
        if let Some(key) = keys.first().filter(|_| new.is_object())
            && (new[*key].is_null() || random.random_bool(0.3))
        {
            new[*key] = values::value(random, key, &item.field(key));
        }
        let keys = keys.into_iter().map(str::to_owned).collect();
        path.push(Segment::Item { keys, new: new.clone() });
        return descend(random, name, &item, &new, path);
    }
    let mut choices = match schema.entry() {
        Some(values) => vec![values::key(random, &values)],
        None => values::writable(schema),
    };
    if choices.is_empty() {
        return Some(values::value(random, name, schema));
    }
    let present = example.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    let present: Vec<&str> =
        present.filter(|name| schema.entry().is_some() || choices.contains(name)).collect();
    if !present.is_empty() && random.random_bool(0.5) {
        choices = present;
    }
    let name = pick(random, &choices);
    path.push(Segment::Field(name.to_owned()));
    let inner = schema.entry().unwrap_or_else(|| schema.field(name));
    descend(random, name, &inner, &example[name], path)
}
