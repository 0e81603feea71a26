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
        Self::stacked_at(well_known)
    }

    fn stacked_at(path: &Path) -> Option<Self> {
        let real = fs::canonicalize(path).ok()?;
        let mounts = mounts_below(&real).ok()?;
        let stacked = mounts.iter().filter(|mount| mount.path == real);
        let numbers = stacked.map(|mount| Numbers { id: mount.id, peer_group: mount.peer_group });
        Some(Self(numbers.collect()))
    }

    /// Returns whether the mount is still there, below one of something else.
    pub fn is_covered(&self, data_dir: &Path, well_known: &Path) -> bool {
        !super::is_mounted(data_dir, well_known)
            && Self::stacked_at(well_known).is_some_and(|now| self.is_among(&now))
    }

    /// Returns whether the folder is mounted, and by this mount.
    pub fn is_current(&self, data_dir: &Path, well_known: &Path) -> bool {
        Self::read(data_dir, well_known).is_some_and(|now| self.has_become(&now))
    }

    fn has_become(&self, now: &Self) -> bool {
        self.0.len() == now.0.len() && self.is_among(now)
    }

    /// A private mount may get a peer group, as `mount --make-rshared /` does for drivers.
    fn is_among(&self, now: &Self) -> bool {
        self.0.iter().all(|own| {
            let has_group =
                |other: &Numbers| own.peer_group.is_none_or(|_| own.peer_group == other.peer_group);
            now.0.iter().any(|other| own.id == other.id && has_group(other))
        })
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
