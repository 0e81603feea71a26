//! The record as a PersistentVolume has it, and the labels that name the nodes of the copies.

use kontiki_api::{
    Object,
    replicated_volumes::{COPY_PREFIX, RECORD},
};
use serde::{Deserialize, Serialize};

use crate::{Record, Side, Standby};

/// The value of the annotation [`RECORD`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredRecord {
    #[serde(flatten)]
    pub record: Record,
    /// The generation of the cluster in which the record was last known to be right.
    pub generation: u64,
    /// The uid of the PersistentVolume for which it was right, once a node has written it.
    pub uid: Option<String>,
    /// Counts the writes, because the API server stores no write that changes nothing.
    pub serial: u64,
    /// The port of each copy. A node names it when it has made its files, before it uses them.
    pub ports: [Option<u16>; 2],
    /// Whether the volume has had a file system, so that it must never get a new one.
    pub is_formatted: bool,
}

impl StoredRecord {
    /// Returns the record of a new volume, whose first copy is on the node of its pod.
    pub fn new(generation: u64) -> StoredRecord {
        let standby = Standby::NotReady;
        let record = Record { writer: Side::First, standby, request: None, is_restored: false };
        StoredRecord {
            record,
            generation,
            uid: None,
            serial: 0,
            ports: [None; 2],
            is_formatted: false,
        }
    }

    /// Returns `None` for a volume that is not replicated, or whose record cannot be read.
    pub fn read(volume: &impl Object) -> Option<StoredRecord> {
        serde_json::from_str(volume.annotation(RECORD)?).ok()
    }

    /// Returns what the record is worth in this generation and this PersistentVolume.
    pub fn checked(self, generation: u64, uid: &str) -> StoredRecord {
        let is_current =
            self.generation == generation && self.uid.as_deref().is_none_or(|own| own == uid);
        let record = if is_current { self.record } else { self.record.restored() };
        StoredRecord { record, generation, uid: Some(uid.to_owned()), ..self }
    }

    /// Returns the annotation for the next write.
    pub fn encode_next(&self) -> String {
        let next = StoredRecord { serial: self.serial.wrapping_add(1), ..self.clone() };
        serde_json::to_string(&next).expect("a record has only plain fields")
    }
}

impl Side {
    /// Returns the value of the label of this copy's node.
    pub fn label(self) -> &'static str {
        match self {
            Side::First => "first",
            Side::Second => "second",
        }
    }

    /// Returns the name of the node that has this copy of a volume.
    pub fn node(self, volume: &impl Object) -> Option<&str> {
        let labels = volume.metadata().labels.iter().flatten();
        let mut named = labels.filter(|(_, value)| *value == self.label());
        named.find_map(|(key, _)| key.strip_prefix(COPY_PREFIX))
    }

    /// Returns the copy of a volume that a node has.
    pub fn on_node(volume: &impl Object, node: &str) -> Option<Side> {
        [Side::First, Side::Second].into_iter().find(|side| side.node(volume) == Some(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;

    const TEXT: &str = r#"{"writer":"second","standby":{"confirmedBy":"first"},"request":"takeover","isRestored":false,"generation":1,"uid":"a","serial":8,"ports":[7700,null],"isFormatted":true}"#;

    #[test]
    fn stored_form_is_fixed_and_each_write_differs() {
        let stored: StoredRecord = serde_json::from_str(TEXT).unwrap();
        assert_eq!(stored.record.standby, Standby::ConfirmedBy(Side::First));
        assert_eq!(stored.record.request, Some(Request::Takeover));
        assert_eq!(stored.encode_next(), TEXT.replace(r#""serial":8"#, r#""serial":9"#));
    }

    #[test]
    fn record_of_another_generation_or_object_counts_as_restored() {
        let stored: StoredRecord = serde_json::from_str(TEXT).unwrap();
        assert_eq!(stored.clone().checked(1, "a"), stored);
        for (generation, uid) in [(2, "a"), (1, "b")] {
            let checked = stored.clone().checked(generation, uid);
            assert_eq!(checked.record, stored.record.restored());
            assert_eq!(checked.clone().checked(generation, uid), checked);
        }
    }
}
