//! Decides which copy of a replicated volume may be written.
//!
//! DRBD keeps two copies equal, and one [`Record`] in the store arbitrates between them. This crate
//! has the decisions, without I/O: a node reads the record, looks at its [`Device`], and asks
//! [`next_step`] or [`answer_handler`] what to do. `docs/dev/architecture/replication.md` has the
//! protocol, and says why each rule is needed.

mod copies;
mod device;
mod moves;
mod node;
mod record;
#[cfg(test)]
mod sim;
mod stored;
mod unpaired;

pub use copies::{Copies, Risk};
pub use device::{Access, Connection, Device, Disk, Hold, Peer};
pub use moves::Move;
pub use node::{Action, Answer, Step, answer_handler, next_step};
pub use record::{Record, Request, Side, Standby};
pub use stored::{CatchUp, Settings, StoredRecord};
pub use unpaired::Unpaired;

/// The value of `kontiki.dev/replicate` for a clone that was to be replicated from the start.
pub const OF_CLONE: &str = "clone";
