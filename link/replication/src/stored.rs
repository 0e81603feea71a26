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
    /// What the writer last reported of a standby that is not ready.
    #[serde(default)]
    pub catch_up: Option<CatchUp>,
    /// When the last comparison of the copies ended, in seconds since 1970.
    #[serde(default)]
    pub compared_at: Option<i64>,
    #[serde(default)]
    pub settings: Settings,
    /// The bytes of the writer's copy, if it is larger than the PersistentVolume. That is so after
    /// the restore of a backup from before the volume grew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grown_to: Option<u64>,
    /// For each copy, a number that its node raises while the copy is used: first on its disk, and
    /// then here. So a disk with a lower one was set back, as to a virtual machine's snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub marks: [u64; 2],
    /// The copies whose nodes have found that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_back: [bool; 2],
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CatchUp {
    /// The standby is being resynchronised, and lacks this many bytes.
    Lacks(u64),
    /// The standby has made no progress for the set time, although the writer's copy works.
    Overdue,
}

/// The parameters of the volume's class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    pub replace_after_seconds: u32,
    pub compare_every_seconds: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { replace_after_seconds: 10 * 60, compare_every_seconds: 7 * 24 * 3600 }
    }
}

impl StoredRecord {
    /// Returns the record of a new volume, whose first copy is on the node of its pod.
    pub fn new(generation: u64) -> StoredRecord {
        let standby = Standby::NotReady;
        let record =
            Record { writer: Side::First, standby, request: None, is_restored: false, pair: 0 };
        StoredRecord {
            record,
            generation,
            uid: None,
            serial: 0,
            ports: [None; 2],
            is_formatted: false,
            catch_up: None,
            compared_at: None,
            settings: Settings::default(),
            grown_to: None,
            marks: [0; 2],
            set_back: [false; 2],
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
        let stored = if is_current {
            self
        } else {
            // The disks may have been restored as well.
            let record = self.record.restored();
            StoredRecord { marks: [0; 2], set_back: [false; 2], ..self.with_record(record) }
        };
        StoredRecord { generation, uid: Some(uid.to_owned()), ..stored }
    }

    /// Replaces the arbiter's part. A report is dropped if it is no longer about the standby.
    pub fn with_record(mut self, record: Record) -> StoredRecord {
        if record.pair != self.record.pair {
            let standby = record.writer.other() as usize;
            self.marks[standby] = 0;
            self.set_back[standby] = false;
        }
        let is_same_standby =
            record.pair == self.record.pair && record.is_writer(self.record.writer);
        let catch_up =
            self.catch_up.filter(|_| is_same_standby && record.standby != Standby::Ready);
        StoredRecord { record, catch_up, ..self }
    }

    /// Makes a copy that was set back the writer. The other one then counts as set back, because
    /// DRBD does not know in which blocks it is newer.
    pub fn with_older_writer(self, writer: Side) -> StoredRecord {
        /// More than any disk can be ahead of the record.
        const LEAP: u64 = 1 << 32;
        let record =
            Record { writer, is_restored: false, ..self.record.with_standby(Standby::NotReady) };
        let mut stored = StoredRecord { set_back: [false; 2], ..self.with_record(record) };
        stored.marks[writer as usize] = 0;
        stored.marks[writer.other() as usize] += LEAP;
        stored
    }

    /// Returns the bytes that each copy needs, if the PersistentVolume has this capacity.
    pub fn size(&self, capacity: u64) -> u64 {
        capacity.max(self.grown_to.unwrap_or_default())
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

    const TEXT: &str = r#"{"writer":"second","standby":{"confirmedBy":"first"},"request":"takeover","isRestored":false,"pair":5,"generation":1,"uid":"a","serial":8,"ports":[7700,null],"isFormatted":true,"catchUp":{"lacks":4096},"comparedAt":9,"settings":{"replaceAfterSeconds":60,"compareEverySeconds":600}}"#;

    #[test]
    fn stored_form_is_fixed_and_each_write_differs() {
        let stored: StoredRecord = serde_json::from_str(TEXT).unwrap();
        assert_eq!(stored.record.standby, Standby::ConfirmedBy(Side::First));
        assert_eq!(stored.record.request, Some(Request::Takeover));
        assert_eq!(stored.encode_next(), TEXT.replace(r#""serial":8"#, r#""serial":9"#));
    }

    #[test]
    fn report_ends_with_its_standby() {
        let stored: StoredRecord = serde_json::from_str(TEXT).unwrap();
        let old = stored.record;
        for (record, expected) in [
            (old.with_standby(Standby::NotReady), Some(CatchUp::Lacks(4096))),
            (old.with_standby(Standby::Ready), None),
            (Record { writer: Side::First, ..old }, None),
            (Record { pair: 6, ..old }, None),
            (old.restored(), None),
        ] {
            assert_eq!(stored.clone().with_record(record).catch_up, expected, "{record:?}");
        }
    }

    #[test]
    fn marks_hold_only_for_their_disks() {
        let stored: StoredRecord = serde_json::from_str(TEXT).unwrap();
        let stored = StoredRecord { marks: [3, 4], set_back: [true, false], ..stored };
        assert!(stored.encode_next().ends_with(r#""marks":[3,4],"setBack":[true,false]}"#));
        let old = stored.record;
        for (changed, marks) in [
            (stored.clone().with_record(Record { writer: Side::First, ..old }), [3, 4]),
            (stored.clone().with_record(Record { pair: 6, ..old }), [0, 4]),
            (stored.clone().checked(2, "a"), [0, 0]),
            (stored.with_older_writer(Side::First), [0, 4 + (1 << 32)]),
        ] {
            assert_eq!((changed.marks, changed.set_back[0]), (marks, marks[0] != 0));
        }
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
