//! Decoding and encoding `metadata.managedFields`.

use kontiki_json::{Map, Value};

use crate::fieldpath::{self, Set};

const FIELDS_TYPE: &str = "FieldsV1";

/// The operation by which a manager owns its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Apply,
    /// Any other write.
    Update,
}

impl Operation {
    /// The value of the field `operation`.
    pub fn as_str(self) -> &'static str {
        match self {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        }
    }
}

/// Identifies the entry of a manager. An applier has the same entry in all versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManagerId {
    pub manager: String,
    pub operation: Operation,
    /// The API version of its updates; empty for an applier.
    pub api_version: String,
    /// The subresource; empty for the object itself.
    pub subresource: String,
}

impl ManagerId {
    /// The identity of a manager.
    pub fn new(
        manager: &str,
        operation: Operation,
        api_version: &str,
        subresource: &str,
    ) -> ManagerId {
        let manager = if manager.is_empty() { "unknown" } else { manager };
        let applies = operation == Operation::Apply;
        ManagerId {
            manager: manager.to_owned(),
            operation,
            api_version: if applies { String::new() } else { api_version.to_owned() },
            subresource: subresource.to_owned(),
        }
    }
}

/// The fields of a manager, decoded only when necessary.
#[derive(Clone, Debug)]
pub enum OwnedFields {
    /// FieldsV1.
    Encoded(Value),
    Decoded(Set),
}

impl OwnedFields {
    /// The decoded set. Encoded fields were checked when they were read.
    pub fn set(&self) -> Set {
        match self {
            OwnedFields::Encoded(encoded) => fieldpath::decode(encoded).unwrap_or_default(),
            OwnedFields::Decoded(set) => set.clone(),
        }
    }

    /// Whether it contains all members of a set.
    pub fn contains_all(&self, set: &Set) -> bool {
        match self {
            OwnedFields::Encoded(encoded) => fieldpath::contains_all(encoded, set),
            OwnedFields::Decoded(own) => set.difference(own).is_empty(),
        }
    }

    /// Whether it contains any member of a set.
    pub fn contains_any(&self, set: &Set) -> bool {
        match self {
            OwnedFields::Encoded(encoded) => fieldpath::contains_any(encoded, set),
            OwnedFields::Decoded(own) => !set.intersection(own).is_empty(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            OwnedFields::Encoded(encoded) => encoded.as_object().is_none_or(Map::is_empty),
            OwnedFields::Decoded(set) => set.is_empty(),
        }
    }

    fn into_value(self) -> Value {
        match self {
            OwnedFields::Encoded(encoded) => encoded,
            OwnedFields::Decoded(set) => fieldpath::encode(&set),
        }
    }
}

/// The entry of one manager.
#[derive(Clone, Debug)]
pub struct ManagedFieldsEntry {
    pub id: ManagerId,
    /// The API version of its field names.
    pub api_version: String,
    /// The time of its last change.
    pub time: Option<String>,
    /// The fields that it owns.
    pub fields: OwnedFields,
}

/// The managers of an object.
#[derive(Clone, Debug, Default)]
pub struct ManagedFields {
    /// One entry per manager.
    pub entries: Vec<ManagedFieldsEntry>,
}

impl ManagedFields {
    /// Decodes `managedFields`.
    pub fn decode(list: &Value) -> Result<ManagedFields, String> {
        let mut managed = ManagedFields::default();
        for (index, entry) in list.as_array().into_iter().flatten().enumerate() {
            let entry = decode_entry(entry, index)?;
            managed.insert(entry);
        }
        Ok(managed)
    }

    /// Decodes `managedFields` of a stored object; empty if they are invalid.
    pub fn from_object(object: &Value) -> ManagedFields {
        ManagedFields::decode(&object["metadata"]["managedFields"]).unwrap_or_default()
    }

    pub fn get(&self, id: &ManagerId) -> Option<&ManagedFieldsEntry> {
        self.entries.iter().find(|entry| entry.id == *id)
    }

    pub fn get_mut(&mut self, id: &ManagerId) -> Option<&mut ManagedFieldsEntry> {
        self.entries.iter_mut().find(|entry| entry.id == *id)
    }

    /// Adds an entry, or replaces the one of the same manager.
    pub fn insert(&mut self, entry: ManagedFieldsEntry) {
        match self.get_mut(&entry.id) {
            Some(known) => *known = entry,
            None => self.entries.push(entry),
        }
    }

    pub fn remove(&mut self, id: &ManagerId) -> Option<ManagedFieldsEntry> {
        let at = self.entries.iter().position(|entry| entry.id == *id)?;
        Some(self.entries.remove(at))
    }

    /// Removes managers that own no fields.
    pub fn remove_empty(&mut self) {
        self.entries.retain(|entry| !entry.fields.is_empty());
    }

    /// Encodes `managedFields`: appliers first, then by time. `None` if there are no managers.
    pub fn encode(mut self) -> Option<Value> {
        if self.entries.is_empty() {
            return None;
        }
        self.entries.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        Some(self.entries.into_iter().map(encode_entry).collect())
    }
}

/// All times have the same format, so they are ordered as strings.
fn sort_key(entry: &ManagedFieldsEntry) -> (Operation, &str, &str, &str, &str) {
    let ManagedFieldsEntry { id, api_version, time, .. } = entry;
    let time = time.as_deref().unwrap_or_default();
    (id.operation, time, &id.manager, api_version, &id.subresource)
}

fn decode_entry(entry: &Value, index: usize) -> Result<ManagedFieldsEntry, String> {
    let text = |field: &str| entry[field].as_str().unwrap_or_default();
    let operation = match text("operation") {
        "Apply" => Operation::Apply,
        "Update" => Operation::Update,
        _ => return Err("operation must be `Apply` or `Update`".to_owned()),
    };
    let api_version = text("apiVersion");
    if api_version.is_empty() {
        return Err("apiVersion must not be empty".to_owned());
    }
    match text("fieldsType") {
        FIELDS_TYPE => {}
        "" => return Err(format!("missing fieldsType in managed fields entry {index}")),
        other => {
            return Err(format!("invalid fieldsType {other:?} in managed fields entry {index}"));
        }
    }
    let fields = entry.get("fieldsV1").cloned().unwrap_or_else(|| Value::Object(Map::new()));
    fieldpath::check_encoding(&fields).map_err(|error| format!("error decoding set: {error}"))?;
    Ok(ManagedFieldsEntry {
        id: ManagerId {
            manager: text("manager").to_owned(),
            operation,
            api_version: match operation {
                Operation::Apply => String::new(),
                Operation::Update => api_version.to_owned(),
            },
            subresource: text("subresource").to_owned(),
        },
        api_version: api_version.to_owned(),
        time: entry["time"].as_str().map(str::to_owned),
        fields: OwnedFields::Encoded(fields),
    })
}

fn encode_entry(entry: ManagedFieldsEntry) -> Value {
    let mut map = Map::with_capacity(7);
    let mut put = |key: &str, value: Value| map.insert(key, value);
    put("apiVersion", entry.api_version.into());
    put("fieldsType", FIELDS_TYPE.into());
    put("fieldsV1", entry.fields.into_value());
    put("manager", entry.id.manager.into());
    put("operation", entry.id.operation.as_str().into());
    if !entry.id.subresource.is_empty() {
        put("subresource", entry.id.subresource.into());
    }
    if let Some(time) = entry.time {
        put("time", time.into());
    }
    Value::Object(map)
}
