//! Tells the mount of the folder from a later mount of the same folder.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};

use crate::filesystem::mounts_below;

/// The mounts that are stacked at the well-known path.
#[derive(Debug, Serialize, Deserialize)]
pub struct Identity(Vec<Numbers>);

/// The kernel reuses both numbers, but not the peer group while a driver's container is in it.
#[derive(Debug, Serialize, Deserialize)]
struct Numbers {
    id: u32,
    peer_group: Option<u32>,
}

impl Identity {
    /// Returns nothing unless the node's folder is mounted at `well_known`.
    pub fn read(data_dir: &Path, well_known: &Path) -> Option<Self> {
        if !super::is_mounted(data_dir, well_known) {
            return None;
        }
        let real = fs::canonicalize(well_known).ok()?;
        let mounts = mounts_below(&real).ok()?;
        let stacked = mounts.iter().filter(|mount| mount.path == real);
        let numbers = stacked.map(|mount| Numbers { id: mount.id, peer_group: mount.peer_group });
        Some(Self(numbers.collect()))
    }

    /// Returns whether the folder is mounted, but not by the mount that running pods have.
    pub fn is_replaced(&self, data_dir: &Path, well_known: &Path) -> bool {
        Self::read(data_dir, well_known).is_some_and(|now| !self.has_become(&now))
    }

    /// A private mount may get a peer group, as `mount --make-rshared /` does for drivers.
    fn has_become(&self, now: &Self) -> bool {
        let is_same = |(before, now): (&Numbers, &Numbers)| {
            before.id == now.id
                && (before.peer_group.is_none() || before.peer_group == now.peer_group)
        };
        self.0.len() == now.0.len() && self.0.iter().zip(&now.0).all(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack(mounts: &[(u32, Option<u32>)]) -> Identity {
        Identity(mounts.iter().map(|&(id, peer_group)| Numbers { id, peer_group }).collect())
    }

    #[test]
    fn reused_id_is_another_mount_but_a_newly_shared_one_is_not() {
        let shared = stack(&[(40, Some(7))]);
        assert!(shared.has_become(&stack(&[(40, Some(7))])));
        assert!(!shared.has_become(&stack(&[(41, Some(7))])));
        assert!(!shared.has_become(&stack(&[(40, Some(1))])));
        assert!(!shared.has_become(&stack(&[(40, Some(7)), (41, Some(1))])));
        assert!(stack(&[(40, None)]).has_become(&shared));
    }
}
