//! The status of a definition: which of its names it gets, and whether it is served.
//!
//! Names are unique in a group. A definition keeps the names that it has; another one that asks for
//! them gets them when they are free.

use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_json::{Map, Value, json};

/// Whether a condition of a definition is true.
pub fn is_true(definition: &Value, condition: &str) -> bool {
    find(&definition["status"], condition).is_some_and(|found| found["status"] == "True")
}

fn find<'a>(status: &'a Value, condition: &str) -> Option<&'a Value> {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.find(|found| found["type"] == condition)
}

/// The names that a definition has, which no other one of its group can get.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedNames {
    resources: Vec<String>,
    kinds: Vec<String>,
}

impl AcceptedNames {
    /// Reads `status.acceptedNames` of a definition.
    pub fn from_definition(definition: &Value) -> AcceptedNames {
        let names = &definition["status"]["acceptedNames"];
        let short = names["shortNames"].as_array().into_iter().flatten();
        let resources = [&names["plural"], &names["singular"]].into_iter().chain(short);
        let kinds = [&names["kind"], &names["listKind"]].into_iter();
        AcceptedNames { resources: texts(resources), kinds: texts(kinds) }
    }
}

fn texts<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The status that a definition should have, if it differs. `others` are the names of the other
/// definitions of its group.
pub fn next<'a>(
    definition: &Value,
    others: impl Iterator<Item = &'a AcceptedNames>,
    now: Timestamp,
) -> Option<Value> {
    let (names, conflict) = accept(definition, &others.collect::<Vec<_>>());
    let mut status = definition["status"].clone();
    status["acceptedNames"] = names;
    let is_accepted = conflict.is_none();
    let (reason, message) = conflict.unwrap_or(("NoConflicts", "no conflicts found".to_owned()));
    set(&mut status, "NamesAccepted", is_accepted, reason, &message, now);
    // Once served, a definition stays served under the names that it has.
    if !is_true(definition, "Established") {
        let (reason, message) = if is_accepted {
            ("InitialNamesAccepted", "the initial names have been accepted")
        } else {
            ("NotAccepted", "not all names are accepted")
        };
        set(&mut status, "Established", is_accepted, reason, message, now);
    }
    (status != definition["status"]).then_some(status)
}

/// The finalizer that keeps a definition until its custom resources are deleted.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
const EMPTIED: &str = "InstanceDeletionCompleted";

/// Whether the objects of a definition in deletion are gone.
pub fn is_emptied(definition: &Value) -> bool {
    let found = find(&definition["status"], "Terminating");
    found.is_some_and(|condition| condition["reason"] == EMPTIED)
}

/// Marks a definition whose deletion has begun.
pub fn begin_deletion(definition: &mut Value, now: Timestamp) {
    if find(&definition["status"], "Terminating").is_some() {
        return;
    }
    let mut finalizers: Vec<String> =
        meta::finalizers(definition).into_iter().map(str::to_owned).collect();
    if !finalizers.iter().any(|name| name == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
    meta::set(definition, "finalizers", Some(finalizers.into()));
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin \
                   soon";
    set(&mut definition["status"], "Terminating", true, "InstanceDeletionPending", message, now);
}

/// Removes the cleanup finalizer from a terminating definition whose objects are all deleted.
pub fn finish_deletion(definition: &mut Value, now: Timestamp) {
    let finalizers: Vec<Value> = meta::finalizers(definition)
        .into_iter()
        .filter(|name| *name != FINALIZER)
        .map(Value::from)
        .collect();
    let finalizers = (!finalizers.is_empty()).then(|| finalizers.into());
    meta::set(definition, "finalizers", finalizers);
    let message = "removed all instances";
    set(&mut definition["status"], "Terminating", false, EMPTIED, message, now);
}

type Conflict = (&'static str, String);

/// The accepted names in the order of the Go type, and the last conflict.
fn accept(definition: &Value, others: &[&AcceptedNames]) -> (Value, Option<Conflict>) {
    let (asked, present) = (&definition["spec"]["names"], &definition["status"]["acceptedNames"]);
    type Names = fn(&AcceptedNames) -> &[String];
    let in_use = |name: &Value, names: Names| {
        let name = name.as_str()?;
        let is_taken = others.iter().any(|other| names(other).iter().any(|taken| taken == name));
        is_taken.then(|| format!("{name:?} is already in use"))
    };
    let (resources, kinds): (Names, Names) = (|names| &names.resources, |names| &names.kinds);
    let (mut names, mut conflict) = (Map::new(), None);
    let mut choose = |field: &str, wrong: Option<String>, reason| {
        let chosen = if wrong.is_some() { &present[field] } else { &asked[field] };
        if !chosen.is_null() {
            names.insert(field.to_owned(), chosen.clone());
        }
        if let Some(message) = wrong {
            conflict = Some((reason, message));
        }
    };
    let single = |field: &str, names| {
        (asked[field] != present[field]).then(|| in_use(&asked[field], names)).flatten()
    };
    choose("plural", single("plural", resources), "PluralConflict");
    choose("singular", single("singular", resources), "SingularConflict");
    let own = present["shortNames"].as_array().map_or(&[][..], Vec::as_slice);
    let short = asked["shortNames"].as_array().map_or(&[][..], Vec::as_slice);
    let wrong: Vec<String> = short
        .iter()
        .filter(|name| !own.contains(name))
        .filter_map(|name| in_use(name, resources))
        .collect();
    let wrong = match wrong.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        many => Some(format!("[{}]", many.join(", "))),
    };
    choose("shortNames", wrong, "ShortNamesConflict");
    choose("kind", single("kind", kinds), "KindConflict");
    choose("listKind", single("listKind", kinds), "ListKindConflict");
    choose("categories", None, "");
    (Value::Object(names), conflict)
}

/// Sets a condition. The time changes only with its status.
fn set(status: &mut Value, name: &str, is: bool, reason: &str, message: &str, now: Timestamp) {
    let value = if is { "True" } else { "False" };
    let before = find(status, name).filter(|before| before["status"] == value);
    let since = before.map_or_else(|| meta::time(now).into(), |b| b["lastTransitionTime"].clone());
    let mut condition = json!({
        "type": name, "status": value, "lastTransitionTime": since, "reason": reason,
        "message": message,
    });
    // As in Kubernetes, only clients write this field.
    if let Some(generation) = find(status, name).and_then(|known| known.get("observedGeneration")) {
        condition["observedGeneration"] = generation.clone();
    }
    if !status["conditions"].is_array() {
        status["conditions"] = json!([]);
    }
    let Some(conditions) = status["conditions"].as_array_mut() else { return };
    match conditions.iter_mut().find(|known| known["type"] == name) {
        Some(known) if *known == condition => {}
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}
