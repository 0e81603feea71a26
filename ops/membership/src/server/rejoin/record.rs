//! `member.json`: this server's member ID and the progress of a rejoin.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

pub(super) const FILE: &str = "member.json";
/// The maximum number of rejoins per day. A disk that damages this many stores would damage the
/// next store too.
const REJOINS_MAX: usize = 3;
const DAY_SECONDS: u64 = 24 * 3600;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Phase {
    /// The server has never been ready, except perhaps with a release that did not write this file.
    #[default]
    New,
    Member,
    /// The server's store was set aside. If the former member is gone, an operator has removed it.
    SetAside,
    /// The server is joining again, and may have removed the former member itself.
    Adding,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The server's member id when it was last ready.
    pub(super) id: String,
    pub(super) phase: Phase,
    /// The times at which the server gave up a store, in Unix seconds.
    rejoins: Vec<i64>,
    /// The former members that this server has removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) replaced: Vec<String>,
    /// The store's folders that were mount points when the server was last ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) mounts: Vec<String>,
}

impl Record {
    pub(super) fn load(directory: &Path) -> Result<Record> {
        let path = directory.join(FILE);
        let Some(text) = kontiki_files::read_if_exists(&path)? else {
            return Ok(Record::default());
        };
        serde_json::from_str(&text)
            .with_context(|| format!("{} is damaged; delete it", path.display()))
    }

    pub(super) fn save(&self, directory: &Path) -> Result<()> {
        kontiki_files::write_private(
            &directory.join(FILE),
            &format!("{}\n", serde_json::to_string(self)?),
        )
    }

    /// Applies `change` to the record, and writes the file only if the record has changed.
    pub(super) fn update(directory: &Path, change: impl FnOnce(&mut Record)) -> Result<()> {
        let before = Record::load(directory)?;
        let mut record = before.clone();
        change(&mut record);
        if record == before { Ok(()) } else { record.save(directory) }
    }

    pub(super) fn set_aside(&mut self) {
        if self.phase != Phase::Adding {
            self.phase = Phase::SetAside;
        }
    }

    /// Records a rejoin, or fails if there were too many recent rejoins.
    pub(super) fn count_rejoin(&mut self, now: i64) -> Result<()> {
        self.rejoins.retain(|at| at.abs_diff(now) < DAY_SECONDS);
        ensure!(
            self.rejoins.len() < REJOINS_MAX,
            "this server has joined again {REJOINS_MAX} times within a day; replace its disk or \
             memory, then delete {FILE} in its data folder"
        );
        self.rejoins.push(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_joins_again_three_times_a_day() {
        let mut record = Record::default();
        let allowed =
            [0, 1, 2, 3, 23, 24, 24, 99].map(|hour| record.count_rejoin(hour * 3600).is_ok());
        assert_eq!(allowed, [true, true, true, false, false, true, false, true]);
    }
}
