//! Finds the newest saved data of each volume in the catalogs of a line.
//!
//! Normally the newest catalog has it, because each catalog inherits from the one before. But later
//! catalogs lack the data of one that was lost for a while. Clocks can be wrong, so times decide only
//! where neither the order of backups nor that of generations does.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_transfer::state::{Catalog, Entry};

use crate::server::{catalog, name::Name};

#[derive(Default)]
pub(super) struct NewestData {
    /// The best entry so far, by volume.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The volumes that one of the backups so far has saved itself.
    settled: BTreeSet<String>,
    /// The folders with the repositories of the generations so far.
    generations: BTreeSet<String>,
}

impl NewestData {
    /// Adds the next older catalog. `may_be_skipped` means that later ones may not have seen it.
    pub(super) fn add(&mut self, name: Name, catalog: &Catalog, may_be_skipped: bool) {
        let generation = catalog::repositories(name);
        for entry in catalog.entries() {
            let known = self.entries.get(&entry.volume).and_then(|known| known.saved.as_ref());
            let is_better = known.is_none_or(|known| {
                let mut later = self.generations.iter().filter(|folder| **folder != generation);
                may_be_skipped
                    && !self.settled.contains(&entry.volume)
                    && !later.any(|folder| known.repository.starts_with(folder))
                    && entry.saved.as_ref().is_some_and(|saved| saved.time > known.time)
            });
            if is_better {
                self.entries.insert(entry.volume.clone(), entry.clone());
            }
        }
        let saved = catalog.claims.iter().filter(|entry| entry.error.is_none());
        self.settled.extend(saved.map(|entry| entry.volume.clone()));
        self.generations.insert(generation);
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
    fn an_older_catalog_beats_only_data_that_was_inherited_past_it() {
        for (case, generation, error, may_be_skipped, expected) in [
            ("inherited past it", 1, Some("failed"), true, 20),
            ("never lost", 1, Some("failed"), false, 10),
            ("saved again with a wrong clock", 1, None, true, 10),
            ("saved by a later generation", 2, Some("failed"), true, 10),
        ] {
            let mut search = NewestData::default();
            search.add(name(2), &catalog_with(generation, 10, error), false);
            search.add(name(1), &catalog_with(1, 20, None), may_be_skipped);
            let saved = search.entries["v"].saved.as_ref().unwrap();
            assert_eq!(saved.time.as_second(), expected, "{case}");
        }
    }
}
