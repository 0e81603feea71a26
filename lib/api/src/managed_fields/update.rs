//! Managed fields after an update (every write except apply).
//!
//! This is on the hot path of all writes, so the cost depends on the size of the change: the fields
//! of a manager are decoded only if the change affects them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kontiki_json::Value;

use super::{
    MANAGER_BYTES_MAX, RequestScope,
    entries::{ManagedFields, ManagedFieldsEntry, ManagerId, Operation, OwnedFields},
};
use crate::{
    fieldpath::{self, Diff, PathElement, Set, TypeRef},
    meta,
};

/// The largest number of managers with the operation `Update`.
const UPDATE_MANAGERS_MAX: usize = 10;
/// The manager that the oldest ones are merged into.
const ANCIENT_CHANGES: &str = "ancient-changes";

/// Fields that identify the object and have no owner.
const IDENTITY: &[&str] = &["apiVersion", "kind", "metadata"];
/// Metadata that identifies the object or is set by the server, and has no owner.
const SERVER_METADATA: &[&str] = &[
    "clusterName",
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Updates `managedFields` of an object before it is written. `live` is the stored object, `None`
/// for a create.
pub fn update(
    scope: &RequestScope<'_>,
    live: Option<&Value>,
    new: &mut Value,
    manager: &str,
    now: Timestamp,
) {
    let sent = meta::metadata_mut(new).shift_remove("managedFields");
    let Some(mut managed) = previous_managed_fields(scope, live, sent.as_ref()) else {
        return;
    };
    if live.is_none() && managed.entries.is_empty() {
        managed.entries.extend(entry_for_create(scope, new, manager, now));
    } else if !managed.entries.is_empty() || live.is_none() {
        let empty = Value::Object(kontiki_json::Map::new());
        record_changes(scope, &mut managed, live.unwrap_or(&empty), new, manager, now);
    }
    meta::set(new, "managedFields", managed.encode());
}

/// The only entry of a created object: the result of [`record_changes`] for an empty old object, at
/// a lower cost.
fn entry_for_create(
    scope: &RequestScope<'_>,
    new: &Value,
    manager: &str,
    now: Timestamp,
) -> Option<ManagedFieldsEntry> {
    let mut own = fieldpath::compare_with_empty(scope.type_ref(), new);
    scope.filter.apply_in_place(&mut own);
    own.remove_subtree(&["metadata", "managedFields"]);
    IDENTITY.iter().for_each(|name| own.remove_member(&[name]));
    SERVER_METADATA.iter().for_each(|name| own.remove_member(&["metadata", name]));
    (!own.is_empty()).then(|| ManagedFieldsEntry {
        api_version: scope.api_version.to_owned(),
        id: ManagerId::new(manager, Operation::Update, scope.api_version, scope.subresource),
        time: Some(meta::time(now)),
        fields: OwnedFields::Decoded(own),
    })
}

/// The managers before the write. Clients may change managed fields; if they send none, the stored
/// ones are kept. `None` means that the client cleared them.
fn previous_managed_fields(
    scope: &RequestScope<'_>,
    live: Option<&Value>,
    sent: Option<&Value>,
) -> Option<ManagedFields> {
    let of_live = || live.map(ManagedFields::from_object).unwrap_or_default();
    let Some(sent) = sent.filter(|_| scope.subresource.is_empty()) else {
        return Some(of_live());
    };
    if live.is_some_and(|live| live["metadata"]["managedFields"] == *sent) {
        return Some(of_live());
    }
    if is_reset(sent) {
        // Changes are not tracked again until the next apply.
        return live.is_none().then(ManagedFields::default);
    }
    match ManagedFields::decode(sent) {
        Ok(managed) if !managed.entries.is_empty() => Some(managed),
        _ => Some(of_live()),
    }
}

/// A list with one empty entry clears managed fields. An empty list does not, so that clients
/// without support for managed fields do not clear them by accident.
fn is_reset(sent: &Value) -> bool {
    let [only] = sent.as_array().map_or(&[][..], Vec::as_slice) else { return false };
    only.as_object().is_some_and(|entry| entry.values().all(|value| value == ""))
}

/// Makes `manager` the owner of all changed fields.
pub(super) fn record_changes(
    scope: &RequestScope<'_>,
    managed: &mut ManagedFields,
    old: &Value,
    new: &Value,
    manager: &str,
    now: Timestamp,
) {
    let changes = ChangesByVersion::new(scope, managed, old, new);
    remove_changed_fields(managed, &changes, None);
    let changed = changes.get(scope.api_version).map(|change| &change.set);
    let own = changed.map(strip_meta).unwrap_or_default();
    if !own.is_empty() {
        let id = ManagerId::new(manager, Operation::Update, scope.api_version, scope.subresource);
        let time = Some(meta::time(now));
        match managed.get_mut(&id) {
            Some(entry) => {
                if !entry.fields.contains_all(&own) {
                    entry.fields = OwnedFields::Decoded(entry.fields.set().union(&own));
                }
                entry.time = time;
            }
            None => managed.entries.push(ManagedFieldsEntry {
                api_version: scope.api_version.to_owned(),
                id,
                time,
                fields: OwnedFields::Decoded(own),
            }),
        }
    }
    managed.remove_empty();
    cap_update_managers(managed);
}

/// The changed fields that can be owned, in one API version.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// Added and modified fields.
    pub(super) set: Set,
    removed: Set,
}

/// The changed fields in the API versions of all managers.
pub(super) struct ChangesByVersion(BTreeMap<String, Change>);

impl ChangesByVersion {
    pub(super) fn new(
        scope: &RequestScope<'_>,
        managed: &ManagedFields,
        old: &Value,
        new: &Value,
    ) -> ChangesByVersion {
        let mut versions = BTreeMap::new();
        let own = Change::between(scope, scope.type_ref(), old, new);
        versions.insert(scope.api_version.to_owned(), own);
        for entry in &managed.entries {
            let version = entry.api_version.as_str();
            if versions.contains_key(version) {
                continue;
            }
            // Versions that are no longer served cannot be compared.
            let converted = |object: &Value| (scope.convert)(object, scope.api_version, version);
            if let (Some(type_ref), Some(old), Some(new)) =
                (scope.type_ref_in(version), converted(old), converted(new))
            {
                let change = Change::between(scope, type_ref, &old, &new);
                versions.insert(version.to_owned(), change);
            }
        }
        ChangesByVersion(versions)
    }

    pub(super) fn get(&self, api_version: &str) -> Option<&Change> {
        self.0.get(api_version)
    }
}

impl Change {
    fn between(
        scope: &RequestScope<'_>,
        type_ref: TypeRef<'_>,
        old: &Value,
        new: &Value,
    ) -> Change {
        let excluded = Set::from_field_names(&[&["metadata", "managedFields"]]);
        let Diff { added, modified, removed } = fieldpath::compare(type_ref, old, new)
            .map(|set| scope.filter.apply(set).recursive_difference(&excluded));
        Change { set: modified.union(&added), removed }
    }
}

/// Removes changed and deleted fields from all managers except one.
pub(super) fn remove_changed_fields(
    managed: &mut ManagedFields,
    changes: &ChangesByVersion,
    except: Option<&ManagerId>,
) {
    managed.entries.retain(|entry| changes.get(&entry.api_version).is_some());
    for entry in managed.entries.iter_mut().filter(|entry| Some(&entry.id) != except) {
        let Some(Change { set, removed }) = changes.get(&entry.api_version) else { continue };
        if entry.fields.contains_any(set) || entry.fields.contains_any(removed) {
            let left = entry.fields.set().difference(set).difference(removed);
            entry.fields = OwnedFields::Decoded(left);
        }
    }
}

/// The set without fields that have no owner.
pub(super) fn strip_meta(set: &Set) -> Set {
    let field = |name: &str| PathElement::Field(name.into());
    let mut stripped = Set::default();
    for name in IDENTITY {
        stripped.insert(&[field(name)]);
    }
    for name in SERVER_METADATA {
        stripped.insert(&[field("metadata"), field(name)]);
    }
    set.difference(&stripped)
}

/// Merges the oldest update managers of each version until their number is within the limit.
pub(super) fn cap_update_managers(managed: &mut ManagedFields) {
    let mut managers: Vec<(Option<String>, ManagerId)> = managed
        .entries
        .iter()
        .filter(|entry| entry.id.operation == Operation::Update)
        .map(|entry| (entry.time.clone(), entry.id.clone()))
        .collect();
    let mut excess = managers.len().saturating_sub(UPDATE_MANAGERS_MAX);
    if excess == 0 {
        return;
    }
    managers.sort();
    let mut first_of_version: BTreeMap<String, ManagerId> = BTreeMap::new();
    for (time, id) in managers {
        if excess == 0 {
            return;
        }
        let Some(first) = first_of_version.get(&id.api_version).cloned() else {
            first_of_version.insert(id.api_version.clone(), id);
            continue;
        };
        let bucket = ManagerId::new(ANCIENT_CHANGES, Operation::Update, &id.api_version, "");
        if managed.get(&bucket).is_none()
            && let Some(mut entry) = managed.remove(&first)
        {
            entry.id = bucket.clone();
            managed.insert(entry);
        }
        if id == bucket {
            continue;
        }
        if let Some(merged) = managed.remove(&id)
            && let Some(entry) = managed.get_mut(&bucket)
        {
            entry.fields = OwnedFields::Decoded(merged.fields.set().union(&entry.fields.set()));
            entry.time = time;
            excess -= 1;
        }
    }
}

/// Restores the old timestamps if nothing else has changed, so that the write is a no-op. Call it
/// when the new object is otherwise complete.
pub fn keep_timestamps_if_unchanged(new: &mut Value, old: &Value) {
    let managed = &new["metadata"]["managedFields"];
    let before = &old["metadata"]["managedFields"];
    if managed == before || !differs_only_in_timestamps(managed, before) {
        return;
    }
    let before = before.clone();
    let managed = std::mem::replace(&mut new["metadata"]["managedFields"], before);
    if *new != *old {
        new["metadata"]["managedFields"] = managed;
    }
}

fn differs_only_in_timestamps(a: &Value, b: &Value) -> bool {
    let (Some(a), Some(b)) = (a.as_array(), b.as_array()) else { return false };
    let identity = |entry: &Value| {
        ["manager", "operation", "apiVersion", "subresource"]
            .map(|field| entry[field].as_str().unwrap_or_default().to_owned())
    };
    a.len() == b.len()
        && a.iter().all(|entry| {
            let found = b.iter().find(|other| identity(entry) == identity(other));
            found.is_some_and(|other| entry["fieldsV1"] == other["fieldsV1"])
        })
}

/// The default field manager of a client: the first part of its user agent.
pub fn manager_of_user_agent(user_agent: &str) -> String {
    let first = user_agent.split('/').next().unwrap_or_default();
    let mut name = String::new();
    for character in first.chars().filter(|character| !character.is_control()) {
        if name.len() + character.len_utf8() > MANAGER_BYTES_MAX {
            break;
        }
        name.push(character);
    }
    name
}
