//! What a volume's record means for its two nodes, as commands show it.

use kontiki_api::Object;

use crate::{CatchUp, Record, Standby, StoredRecord};

/// The nodes of a volume's copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies<'a> {
    pub writer: &'a str,
    pub standby: &'a str,
    pub record: Record,
    pub catch_up: Option<CatchUp>,
}

/// Why a volume would not outlast the loss of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// Only the writer's copy is current.
    Behind,
    /// The record is from a backup, and the copies have not met since.
    Unknown,
}

impl Copies<'_> {
    /// Returns `None` for a volume that is not replicated, or whose record or labels are damaged.
    pub fn of(volume: &impl Object) -> Option<Copies<'_>> {
        let StoredRecord { record, catch_up, .. } = StoredRecord::read(volume)?;
        let writer = record.writer.node(volume)?;
        let standby = record.writer.other().node(volume)?;
        Some(Copies { writer, standby, record, catch_up })
    }

    pub fn risk(&self) -> Option<Risk> {
        match self.record {
            Record { is_restored: true, .. } => Some(Risk::Unknown),
            Record { standby: Standby::Ready, .. } => None,
            _ => Some(Risk::Behind),
        }
    }

    /// Returns whether this node may have writes that the other lacks.
    pub fn needs(&self, node: &str) -> bool {
        match self.risk() {
            Some(Risk::Behind) => self.writer == node,
            Some(Risk::Unknown) => self.writer == node || self.standby == node,
            None => false,
        }
    }

    /// Describes the risk in words that follow the volume's name and a colon.
    pub fn problem(&self) -> Option<String> {
        let Copies { writer, standby, .. } = self;
        self.risk().map(|risk| match risk {
            Risk::Behind if self.record.request.is_some() => {
                format!("the copy on {standby} is not current, and is to take over by force")
            }
            Risk::Behind => {
                let progress = match self.catch_up {
                    Some(CatchUp::Lacks(bytes)) => {
                        format!(", and has {} MiB to go", bytes.div_ceil(1 << 20))
                    }
                    Some(CatchUp::Overdue) => {
                        ", and waits for another node to take its place".to_owned()
                    }
                    None => String::new(),
                };
                format!("the copy on {standby} is not current{progress}")
            }
            Risk::Unknown => {
                format!("the copies on {writer} and {standby} have not met since a restore")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::{
        k8s_openapi::api::core::v1::PersistentVolume,
        replicated_volumes::{RECORD, copy_key},
    };

    use super::*;
    use crate::Side;

    #[test]
    fn node_is_needed_while_it_may_have_the_only_current_copy() {
        for (standby, is_restored, needed) in [
            (Standby::Ready, false, [false, false, false]),
            (Standby::NotReady, false, [false, true, false]),
            (Standby::ConfirmedBy(Side::First), false, [false, true, false]),
            (Standby::NotReady, true, [true, true, false]),
        ] {
            let record =
                Record { writer: Side::Second, standby, request: None, is_restored, pair: 0 };
            let stored = StoredRecord { record, ..StoredRecord::new(0) };
            let mut volume = PersistentVolume::default();
            volume.metadata.annotations = Some([(RECORD.to_owned(), stored.encode_next())].into());
            assert_eq!(Copies::of(&volume), None);
            let labels = [("a", "first"), ("b", "second")];
            volume.metadata.labels =
                Some(labels.map(|(node, side)| (copy_key(node), side.to_owned())).into());
            let copies = Copies::of(&volume).unwrap();
            assert_eq!(["a", "b", "c"].map(|node| copies.needs(node)), needed, "{record:?}");
        }
    }
}
