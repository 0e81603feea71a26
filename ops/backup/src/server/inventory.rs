//! A listing of a destination: backups, their catalogs and their pins.

use std::collections::BTreeSet;

use anyhow::Result;
use kontiki_repository::Objects;

use super::{
    catalog,
    destination::Destination,
    line::Line,
    name::{Name, PREFIX, Stored},
};

const PIN_SUFFIX: &str = ".pin";
const EXTRA_SUFFIX: &str = ".extra";
const CATALOGED_SUFFIX: &str = ".cataloged";

/// The files of all clusters at a destination.
#[derive(Default)]
pub(crate) struct Inventory {
    /// The backups, sorted by name.
    pub(crate) backups: Vec<Stored>,
    pub(crate) catalogs: BTreeSet<Name>,
    /// The backups for which a catalog was written, whether or not it is still there.
    pub(crate) cataloged: BTreeSet<Name>,
    pub(crate) pins: BTreeSet<Name>,
    /// The backups that were taken because a repository was damaged, or a volume was filled.
    pub(crate) extras: BTreeSet<Name>,
}

impl Inventory {
    pub(crate) async fn read(destination: &Destination) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        for (key, bytes) in Objects::list(destination, PREFIX).await? {
            let name_before = |suffix: &str| Name::parse(key.strip_suffix(suffix)?);
            inventory.backups.extend(Name::parse(&key).map(|name| Stored { name, bytes }));
            inventory.catalogs.extend(name_before(catalog::SUFFIX));
            inventory.cataloged.extend(name_before(CATALOGED_SUFFIX));
            inventory.pins.extend(name_before(PIN_SUFFIX));
            inventory.extras.extend(name_before(EXTRA_SUFFIX));
        }
        inventory.backups.sort();
        Ok(inventory)
    }

    pub(crate) fn has_backup(&self, name: Name) -> bool {
        self.backups.binary_search_by_key(&name, |stored| stored.name).is_ok()
    }

    pub(crate) fn has_lost_catalog(&self, backup: Name) -> bool {
        self.cataloged.contains(&backup)
            && !self.catalogs.contains(&backup)
            && self.has_backup(backup)
    }

    /// Returns the backups that have lost their catalogs, newest first.
    pub(crate) fn lost_catalogs(&self) -> impl Iterator<Item = Name> {
        self.cataloged.iter().rev().copied().filter(|backup| self.has_lost_catalog(*backup))
    }

    /// Returns the catalogs in which to look for each volume's last backup, newest first.
    pub(crate) fn catalogs_to_continue(&self, line: &Line) -> Vec<Name> {
        let is_cut_off = line.has_lost_origin(&self.backups);
        let counts = |name: &Name| line.is_own(name) || (line.contains(name) && !is_cut_off);
        self.catalogs.iter().rev().copied().filter(counts).collect()
    }

    /// Returns the catalog that describes a backup's volumes. This is an earlier backup's catalog
    /// if the leader changed before the backup's own catalog was written.
    pub(crate) fn catalog_of(&self, line: &Line, backup: Name) -> Option<Name> {
        self.catalogs.range(..=backup).rev().find(|name| line.contains(name)).copied()
    }
}

/// Returns the key of the marker file for an extra backup, which does not count against the
/// retention of regular backups.
pub(crate) fn extra_key(backup: Name) -> String {
    format!("{backup}{EXTRA_SUFFIX}")
}

/// Returns the key of the marker file that tells a lost catalog from one that was never written.
pub(crate) fn cataloged_key(backup: Name) -> String {
    format!("{backup}{CATALOGED_SUFFIX}")
}

/// Returns the key of the marker file that pins a backup.
pub(crate) fn pin_key(backup: Name) -> String {
    format!("{backup}{PIN_SUFFIX}")
}
