//! The warnings and errors in the hosts' logs that the test's steps do not explain.

use std::{collections::BTreeMap, fs};

use anyhow::Result;

use super::stage::{NODES, Stage};

/// Parts of the warnings that are expected.
const EXPECTED: &[&str] = &[
    // The leader says this of each server that restarts.
    "the member does not respond",
];

pub(super) struct Warnings<'a> {
    stage: &'a Stage,
    lines_checked: BTreeMap<&'static str, usize>,
}

impl<'a> Warnings<'a> {
    /// Skips what the earlier release has logged on its own.
    pub(super) fn from_now(stage: &'a Stage) -> Result<Warnings<'a>> {
        let mut warnings = Warnings { stage, lines_checked: BTreeMap::new() };
        warnings.unexpected()?;
        Ok(warnings)
    }

    /// Returns the unexpected warnings since the last call.
    pub(super) fn unexpected(&mut self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for host in NODES {
            let log = fs::read_to_string(self.stage.host(host)?.disk().join("kontiki.log"))?;
            let checked = self.lines_checked.insert(host, log.lines().count()).unwrap_or(0);
            let lines = log.lines().skip(checked).filter(|line| is_unexpected(line));
            found.extend(lines.map(|line| format!("{host} logged {line}")));
        }
        Ok(found)
    }
}

fn is_unexpected(line: &str) -> bool {
    let is_severe = [" WARN ", " ERROR ", "panicked"].iter().any(|mark| line.contains(mark));
    is_severe && !EXPECTED.iter().any(|part| line.contains(part))
}
