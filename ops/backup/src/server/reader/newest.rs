//! Finds the newest saved data of each volume in the catalogs of a line.
//!
//! Normally the newest catalog has it, because each catalog inherits from the one before. But later
//! catalogs lack the data of one that was lost for a while. An earlier catalog with a later time
//! shows either that or a wrong clock, so the user has to choose.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_transfer::state::{Catalog, Entry};

use crate::server::{catalog, name::Name};

#[derive(Default)]
pub(super) struct NewestData {
    /// The best entry so far, by volume.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The earlier backup that may have newer data than the entry, by volume.
    pub(super) rivals: BTreeMap<String, Name>,
    /// The volumes that one of the backups so far has saved itself.
    settled: BTreeSet<String>,
    /// The folders with the repositories of the generations so far.
    generations: BTreeSet<String>,
}

impl NewestData {
    /// Adds the next older catalog.
    pub(super) fn add(&mut self, name: Name, catalog: &Catalog) {
        let generation = catalog::repositories(name);
        for entry in catalog.entries() {
            let known = self.entries.get(&entry.volume).and_then(|known| known.saved.as_ref());
            let Some(known) = known else {
                self.entries.insert(entry.volume.clone(), entry.clone());
                continue;
            };
            let mut later = self.generations.iter().filter(|folder| **folder != generation);
            if !self.settled.contains(&entry.volume)
                && !later.any(|folder| known.repository.starts_with(folder))
                && entry.saved.as_ref().is_some_and(|saved| saved.time > known.time)
            {
                self.rivals.entry(entry.volume.clone()).or_insert(name);
            }
        }
        let saved = catalog.claims.iter().filter(|entry| entry.error.is_none());
        self.settled.extend(saved.map(|entry| entry.volume.clone()));
        self.generations.insert(generation);
    }

    /// Forgets the data that no backup so far has saved itself. Returns whether there was any.
    pub(super) fn drop_inherited(&mut self) -> bool {
        let mut has_dropped = false;
        for (volume, entry) in &mut self.entries {
            if !self.settled.contains(volume) {
                has_dropped |= entry.saved.take().is_some();
            }
        }
        has_dropped
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    fn name(generation: u64) -> Name {
        Name { cluster: 1, generation, time: Timestamp::UNIX_EPOCH, revision: 1 }
    }

    fn catalog_with(generation: u64, second: i64, error: Option<&str>) -> Catalog {
        let saved = json!({
            "repository": catalog::repositories(name(generation)), "snapshot": "", "size": 1,
            "time": Timestamp::from_second(second).unwrap(),
        });
        let entry =
            json!({"namespace": "", "claim": "", "volume": "v", "saved": saved, "error": error});
        serde_json::from_value(json!({"format": 1, "complete": false, "claims": [entry]})).unwrap()
    }

    #[test]
    fn only_inherited_data_is_dropped_before_an_unreadable_catalog() {
        for error in [None, Some("failed")] {
            let mut search = NewestData::default();
            search.add(name(1), &catalog_with(1, 10, error));
            assert_eq!(search.drop_inherited(), error.is_some());
            assert_eq!(search.entries["v"].saved.is_none(), error.is_some());
        }
    }

    #[test]
    fn an_earlier_catalog_rivals_only_data_that_may_have_been_inherited_past_it() {
        for (case, generation, second, error, expected) in [
            ("inherited past it", 1, 10, Some("failed"), true),
            ("inherited from it", 1, 20, Some("failed"), false),
            ("saved again with a wrong clock", 1, 10, None, false),
            ("saved by a later generation", 2, 10, Some("failed"), false),
        ] {
            let mut search = NewestData::default();
            search.add(name(2), &catalog_with(generation, second, error));
            search.add(name(1), &catalog_with(1, 20, None));
            assert_eq!(search.rivals.contains_key("v"), expected, "{case}");
        }
    }
}
