//! What the store knows about a volume, and the changes that the leader makes.

use serde::{Deserialize, Serialize};

/// One of a volume's two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Side {
    First,
    Second,
}

impl Side {
    pub fn other(self) -> Side {
        match self {
            Side::First => Side::Second,
            Side::Second => Side::First,
        }
    }
}

/// What is known about the copy that is not the writer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standby {
    /// The copy may lack acknowledged writes.
    NotReady,
    /// This copy has found both in sync, but the other may have left the connection by then.
    ConfirmedBy(Side),
    /// The copy has every acknowledged write.
    Ready,
}

/// A wish that the standby becomes the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// The writer steps down once no pod uses the volume, and then requests the takeover.
    Handover,
    /// The writer cannot go on, so the standby takes the volume.
    Takeover,
}

/// The arbiter of a volume. Every write to it is conditional on the version that was read, and
/// makes a new version even if no field changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub writer: Side,
    pub standby: Standby,
    pub request: Option<Request>,
    /// Whether the record is from a backup, so that it may name the wrong writer.
    pub is_restored: bool,
    /// Names the two nodes as a pair. It is 0 at first, and gets a new value with each new standby.
    #[serde(default)]
    pub pair: u64,
}

impl Record {
    /// Returns the record with a request, unless it has that already or no copy could follow it.
    /// A wrong or late request costs time, but no data.
    pub fn with_request(self, request: Request) -> Option<Record> {
        let is_useful = self.standby == Standby::Ready && self.request != Some(request);
        is_useful.then_some(Record { request: Some(request), ..self })
    }

    /// Returns the record for a standby on another node, unless the present one may be needed.
    pub fn with_new_standby(self, pair: u64) -> Option<Record> {
        let is_dispensable = !self.is_restored && self.request.is_none();
        is_dispensable.then_some(Record { pair, ..self.with_standby(Standby::NotReady) })
    }

    /// Returns what a record from a backup is worth.
    pub fn restored(self) -> Record {
        Record { is_restored: true, ..self.with_standby(Standby::NotReady) }
    }

    /// Returns whether this copy is certainly the writer.
    pub fn is_writer(&self, side: Side) -> bool {
        !self.is_restored && self.writer == side
    }

    /// Returns whether this copy is certainly not the writer.
    pub fn is_standby(&self, side: Side) -> bool {
        self.is_writer(side.other())
    }

    /// Returns the record with news about the standby, which end any request.
    pub(crate) fn with_standby(self, standby: Standby) -> Record {
        Record { standby, request: None, ..self }
    }
}
