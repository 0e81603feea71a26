//! Finds the newest saved data of each volume in the catalogs of a line.
//!
//! Normally the newest catalog has it, because each catalog inherits from the one before. But later
//! catalogs lack the data of one that was lost for a while, and then the user has to choose. Only
//! the order of backups decides, never a time, because a clock may have been wrong.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_transfer::state::{Catalog, Entry};

use super::Item;
use crate::server::{catalog, name::Name};

#[derive(Default)]
pub(super) struct NewestData {
    /// The best entry so far, by volume.
    candidates: BTreeMap<String, Candidate>,
    /// The folders with the repositories of the generations so far.
    generations: BTreeSet<String>,
}

struct Candidate {
    entry: Entry,
    /// The backup that the data was saved for, if that is known.
    saved_for: Option<Name>,
    /// The backup that may have newer data.
    rival: Option<Name>,
}

impl Candidate {
    fn new(entry: &Entry) -> Candidate {
        let saved_for = entry.saved_for.as_deref().and_then(Name::parse);
        Candidate { entry: entry.clone(), saved_for, rival: None }
    }

    /// Takes `backup` as the rival, unless the data is known to be at least as new.
    fn doubt(&mut self, backup: Name) {
        if self.saved_for.is_none_or(|own| own < backup) {
            self.rival = self.rival.max(Some(backup));
        }
    }
}

impl NewestData {
    /// Adds the next older catalog.
    pub(super) fn add(&mut self, name: Name, catalog: &Catalog) {
        let generation = catalog::repositories(name);
        for entry in catalog.entries() {
            let known = self.candidates.entry(entry.volume.clone());
            let known = known.or_insert_with(|| Candidate::new(entry));
            let Some(data) = &known.entry.saved else {
                *known = Candidate::new(entry);
                continue;
            };
            let mut later = self.generations.iter().filter(|folder| **folder != generation);
            let is_of_later_generation = later.any(|folder| data.repository.starts_with(folder));
            let differs = entry.saved.as_ref().is_some_and(|other| other.snapshot != data.snapshot);
            if differs && !is_of_later_generation {
                known.doubt(name);
            }
        }
        // Below cluster version 6, only the backup that has saved the data tells its age.
        for entry in catalog.claims.iter().filter(|entry| entry.error.is_none()) {
            if let Some(known) = self.candidates.get_mut(&entry.volume)
                && known.entry.saved == entry.saved
            {
                known.saved_for.get_or_insert(name);
            }
        }
        self.generations.insert(generation);
    }

    pub(super) fn has_data(&self) -> bool {
        self.candidates.values().any(|known| known.entry.saved.is_some())
    }

    /// Adds a backup whose catalog cannot be read. Call this after all readable ones were added.
    pub(super) fn add_unknown(&mut self, name: Name) {
        self.candidates.values_mut().for_each(|known| known.doubt(name));
    }

    pub(super) fn into_items(self) -> Vec<Item> {
        let mut items = Vec::new();
        for (volume, Candidate { mut entry, rival, .. }) in self.candidates {
            if let Some(rival) = rival {
                entry.saved = None;
                items.push(Item::Rival { volume, backup: rival.to_string() });
            }
            items.push(Item::Claim(Box::new(entry)));
        }
        items
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    /// Returns a backup whose generation is the tens of `number`.
    fn name(number: u64) -> Name {
        Name { cluster: 1, generation: number / 10, time: Timestamp::UNIX_EPOCH, revision: number }
    }

    /// Returns the catalog of `backup`, with the data of `source`. Its clock runs backwards.
    fn catalog_of(backup: u64, source: u64, names_source: bool) -> Catalog {
        let saved = json!({
            "repository": catalog::repositories(name(source)), "snapshot": source.to_string(),
            "size": 1, "time": format!("{}-01-01T00:00:00Z", 2100 - source),
        });
        let entry = json!({
            "namespace": "", "claim": "", "volume": "v", "saved": saved,
            "error": (backup != source).then_some("failed"),
            "saved_for": names_source.then(|| name(source).to_string()),
        });
        serde_json::from_value(json!({"format": 1, "complete": false, "claims": [entry]})).unwrap()
    }

    #[test]
    fn data_has_a_rival_only_if_it_may_have_been_inherited_past_a_backup() {
        for (case, catalogs, lost, rival, rival_without_names) in [
            ("inherited past it", &[(3, 1), (2, 2), (1, 1)][..], None, Some(2), Some(2)),
            ("inherited from it", &[(3, 2), (2, 2), (1, 1)], None, None, None),
            ("inherited from an expired one", &[(3, 2), (1, 1)], None, None, Some(1)),
            ("saved by a later generation", &[(13, 12), (1, 1)], None, None, None),
            ("the last one is lost", &[(1, 1)], Some(2), Some(2), Some(2)),
            ("inherited past a lost one", &[(3, 1), (1, 1)], Some(2), Some(2), Some(2)),
            ("inherited from a lost one", &[(3, 2), (1, 1)], Some(2), None, Some(2)),
            ("saved after a lost one", &[(4, 3), (3, 3), (1, 1)], Some(2), None, None),
        ] {
            for (has_names, expected) in [(true, rival), (false, rival_without_names)] {
                let mut search = NewestData::default();
                for &(backup, source) in catalogs {
                    search.add(name(backup), &catalog_of(backup, source, has_names));
                }
                if let Some(lost) = lost {
                    search.add_unknown(name(lost));
                }
                assert_eq!(search.candidates["v"].rival, expected.map(name), "{case}");
                let Some(Item::Claim(entry)) = search.into_items().pop() else { panic!("{case}") };
                assert_eq!(entry.saved.is_some(), expected.is_none(), "{case}");
            }
        }
    }
}
