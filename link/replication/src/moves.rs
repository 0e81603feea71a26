//! What an administrator asks of the leader, to get a volume's copies onto other nodes.

use kontiki_api::Object;
use serde::{Deserialize, Serialize};

use crate::Copies;

/// The value of the annotation [`Move::ANNOTATION`], which the leader removes at the end. Nodes
/// must not write it, so it is no part of the record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Move {
    /// This node is to take the standby's place. The value stays until the command goes on.
    Standby(String),
    /// This node has the standby, which is to become the writer once no pod uses the volume.
    Writer(String),
    /// This node is to give its copy to any other, while it is cordoned.
    Off(String),
    /// The move has ended for this reason.
    Failed(String),
}

impl Move {
    pub const ANNOTATION: &str = "kontiki.dev/replication-move";

    pub fn read(volume: &impl Object) -> Option<Move> {
        serde_json::from_str(volume.annotation(Move::ANNOTATION)?).ok()
    }

    pub fn is_under_way(volume: &impl Object) -> bool {
        Move::read(volume).is_some_and(|wanted| !matches!(wanted, Move::Failed(_)))
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("a move has only text")
    }

    /// Returns whether a move waits for the writer's pods to end. New pods belong on the standby.
    pub fn awaits_handover(volume: &impl Object) -> bool {
        let Some(copies) = Copies::of(volume).filter(|copies| copies.risk().is_none()) else {
            return false;
        };
        match Move::read(volume) {
            Some(Move::Writer(node)) => node == copies.standby,
            Some(Move::Off(node)) => node == copies.writer,
            _ => false,
        }
    }
}
