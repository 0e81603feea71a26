//! Invariants of managed fields over random sequences of writes.

use std::collections::BTreeSet;

use kontiki_json::{Map, Value, json};

use super::*;
use crate::fieldpath::{Path, Set, TypeRef, merge, to_field_set, validate};

/// Random numbers from a seed (xorshift). Failures report the seed.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    fn one<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[usize::try_from(self.below(of.len() as u64)).expect("small")]
    }

    fn chance(&mut self) -> bool {
        self.below(2) == 0
    }

    /// A random subset in random order.
    fn some<'a>(&mut self, of: &[&'a str]) -> Vec<&'a str> {
        let mut some: Vec<&str> = of.iter().copied().filter(|_| self.chance()).collect();
        for at in (1..some.len()).rev() {
            some.swap(at, usize::try_from(self.below(at as u64 + 1)).expect("small"));
        }
        some
    }
}

/// A random pod with maps, nested associative lists, sets, atomic lists, atomic structs and keys
/// with defaults.
fn pod(random: &mut Random) -> Value {
    let containers: Vec<Value> =
        random.some(&["a", "b", "c"]).into_iter().map(|name| container(random, name)).collect();
    let mut spec = Map::new();
    if !containers.is_empty() {
        spec.insert("containers", containers.into());
    }
    if random.chance() {
        spec.insert("nodeName", (*random.one(&["m", "n"])).into());
    }
    if random.chance() {
        spec.insert("securityContext", json!({"runAsUser": random.below(3)}));
    }
    if random.chance() {
        let term =
            json!({"matchExpressions": [{"key": random.one(&["x", "y"]), "operator": "Exists"}]});
        spec.insert(
            "affinity".to_owned(),
            json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}),
        );
    }
    let labels: Map = random
        .some(&["l1", "l2", "l3"])
        .into_iter()
        .map(|key| (key.to_owned(), (*random.one(&["v", "w"])).into()))
        .collect();
    let finalizers = random.some(&["f/x", "f/y", "f/z"]);
    // Conflicts about empty values are not covered here.
    normalized(json!({"metadata": {"labels": labels, "finalizers": finalizers}, "spec": spec}))
}

fn container(random: &mut Random, name: &str) -> Value {
    let mut container = json!({"name": name, "image": random.one(&["i", "j"])});
    if random.chance() {
        container["args"] = json!(random.some(&["p", "q"]));
    }
    if random.chance() {
        let ports = random.some(&["TCP", "UDP"]).into_iter().map(|protocol| match protocol {
            "TCP" => json!({"containerPort": 80, "name": "t"}),
            _ => json!({"containerPort": 80, "protocol": "UDP"}),
        });
        container["ports"] = ports.collect();
    }
    if random.chance() {
        let names = random.some(&["e1", "e2"]).into_iter();
        container["env"] = names.map(|name| json!({"name": name, "value": "v"})).collect();
    }
    container
}

#[test]
fn invariants_hold_after_every_write() {
    for seed in 1..120 {
        let mut random = Random(seed * 7919);
        let mut scenario = Scenario::new("v1", "Pod");
        for _ in 0..12 {
            let manager = *random.one(&["x", "y", "z"]);
            let config = pod(&mut random);
            if scenario.live.is_none() || random.chance() {
                applies(&mut scenario, manager, &config, seed);
            } else {
                scenario.update(manager, config);
            }
            check_invariants(&scenario, seed);
        }
    }
}

fn applies(scenario: &mut Scenario, manager: &str, config: &Value, seed: u64) {
    let before = scenario.live.clone();
    let outcome = scenario.try_apply(manager, config.clone(), false);
    if let Err(ApplyError::Conflicts(conflicts)) = outcome {
        assert_eq!(scenario.live, before, "seed {seed}: a rejected apply changed the object");
        assert!(conflicts.iter().all(|conflict| conflict.manager.manager != manager
            || conflict.manager.operation == Operation::Update));
        scenario.force(manager, config.clone());
    } else {
        outcome.unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
    }
    let type_ref = type_ref(scenario);
    let live = scenario.live.clone().expect("an object");
    // The object contains the configuration.
    let merged = normalized(merge(type_ref, &live, config));
    assert_eq!(merged, live, "seed {seed}: {config}");
    // The applier owns exactly the fields of its configuration.
    let owned = ManagedFields::from_object(&live);
    let own = owned
        .entries
        .iter()
        .find(|entry| entry.id.manager == manager && entry.id.operation == Operation::Apply);
    let own = own.map_or(Set::default(), |entry| entry.fields.set());
    let named = to_field_set(type_ref, &scenario.with_identity(config.clone()));
    assert_eq!(own, update::strip_meta(&named), "seed {seed}");
    // The same apply again changes nothing.
    let written = scenario.live.clone();
    scenario.apply(manager, config.clone());
    assert_eq!(scenario.live, written, "seed {seed}: an apply is idempotent");
}

fn type_ref(scenario: &Scenario) -> TypeRef<'static> {
    let scope = scenario.scope("");
    TypeRef::root(scope.schema, scope.type_id)
}

fn check_invariants(scenario: &Scenario, seed: u64) {
    let live = scenario.live.clone().expect("an object");
    validate(type_ref(scenario), &live).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let stored = &live["metadata"]["managedFields"];
    let managed = ManagedFields::from_object(&live);
    assert_eq!(managed.clone().encode().unwrap_or_default(), *stored, "seed {seed}");
    let mut updated = Set::default();
    for entry in managed.entries {
        let set = entry.fields.set();
        assert!(!set.is_empty(), "seed {seed}: a manager without fields");
        assert_eq!(
            ManagedFields::decode(stored).expect("valid").get(&entry.id).map(|e| e.fields.set()),
            Some(set.clone())
        );
        if entry.id.operation == Operation::Update {
            // Update managers never share a field: the last one to change it owns it.
            assert!(updated.intersection(&set).is_empty(), "seed {seed}: {}", scenario.managers());
            updated = updated.union(&set);
        }
    }
}

/// Compares the set operations with those of `BTreeSet<Path>`.
#[test]
fn set_operations_equal_those_of_btree_sets() {
    let schema = Schema::builtin();
    let type_ref = TypeRef::root(schema, schema.kind("", "v1", "Pod").expect("a kind"));
    let paths = |set: &Set| -> BTreeSet<Path> { set.paths().into_iter().collect() };
    for seed in 1..200 {
        let mut random = Random(seed * 104_729);
        let (a, b) =
            (to_field_set(type_ref, &pod(&mut random)), to_field_set(type_ref, &pod(&mut random)));
        let (x, y) = (paths(&a), paths(&b));
        assert_eq!(paths(&a.union(&b)), x.union(&y).cloned().collect());
        assert_eq!(paths(&a.intersection(&b)), x.intersection(&y).cloned().collect());
        assert_eq!(paths(&a.difference(&b)), x.difference(&y).cloned().collect());
        assert_eq!(Set::from_paths(x.iter().cloned()), a);
        let encoded = fieldpath::encode(&a);
        assert_eq!(fieldpath::decode(&encoded), Ok(a.clone()));
        assert_eq!(fieldpath::contains_all(&encoded, &b), y.is_subset(&x));
        assert_eq!(fieldpath::contains_any(&encoded, &b), !x.is_disjoint(&y));
        let below =
            |path: &Path| (1..=path.0.len()).any(|to| y.contains(&Path(path.0[..to].to_vec())));
        assert_eq!(
            paths(&a.recursive_difference(&b)),
            x.iter().filter(|p| !below(p)).cloned().collect()
        );
        assert_eq!(
            paths(&a.recursive_intersection(&b)),
            x.iter().filter(|p| below(p)).cloned().collect()
        );
    }
}

/// Inserts values that do not match the schema: nulls, empty values, duplicates, unknown fields.
fn insert_invalid_values(random: &mut Random, object: &mut Value) {
    let invalid = [
        Value::Null,
        json!({}),
        json!([]),
        json!(""),
        json!(0),
        json!({"x": null, "y": {"z": {}}}),
        json!([{"name": "t"}, {"name": "t"}, {"name": null}, {}, 3]),
        json!(["f/x", "f/x", null, "f/y"]),
    ];
    let paths = [
        "/metadata/labels",
        "/metadata/creationTimestamp",
        "/metadata/finalizers",
        "/spec/containers",
        "/spec/unknown",
        "/spec/nodeSelector",
        "/status/phase",
        "/status",
        "/spec",
        "/unknown",
    ];
    for path in random.some(&paths) {
        let (parent, key) = path.rsplit_once('/').expect("a path");
        if let Some(map) = object.pointer_mut(parent).and_then(Value::as_object_mut) {
            map.insert(key, random.one(&invalid).clone());
        }
    }
}

#[test]
fn the_fast_path_for_creates_gives_the_same_managed_fields() {
    let services = json!({"metadata": {"name": "s"}, "spec": {
        "ports": [{"port": 80, "targetPort": 80}, {"port": 80, "protocol": "UDP"}],
        "clusterIPs": ["None"], "selector": {"a": ""}, "type": "",
    }, "status": {"loadBalancer": {"ingress": []}}});
    for seed in 1..3_000 {
        let mut random = Random(seed);
        let kind = *random.one(&["Pod", "Service"]);
        let mut object = if kind == "Pod" { pod(&mut random) } else { services.clone() };
        object["status"] = json!({"phase": "Pending"});
        insert_invalid_values(&mut random, &mut object);
        let scenario = Scenario::new("v1", kind);
        let now = jiff::Timestamp::UNIX_EPOCH;
        for subresource in ["", "status"] {
            let scope = scenario.scope(subresource);
            let mut slow = ManagedFields::default();
            update::record_changes(&scope, &mut slow, &json!({}), &object, "m", now);
            let mut fast = object.clone();
            update(&scope, None, &mut fast, "m", now);
            let fast = fast["metadata"].get("managedFields").cloned();
            assert_eq!(fast, slow.encode(), "seed {seed}: {object}");
        }
    }
}
