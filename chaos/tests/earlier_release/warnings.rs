//! The warnings and errors in the hosts' logs that the test's steps do not explain.

use std::{collections::BTreeMap, fs};

use anyhow::Result;

use super::{requests::Ports, stage::Stage};

/// Parts of the warnings that are expected.
const EXPECTED: &[&str] = &[
    // The leader says this of each server that restarts.
    "the member does not respond",
];
/// After a rollback, release 0.2.0 cannot take the ports over from the process that keeps them for
/// 5 seconds, as the manual says.
const PORT_IS_KEPT: &str = "cannot serve Ingress on port";

pub(super) struct Warnings<'a> {
    stage: &'a Stage,
    lines_checked: BTreeMap<&'a str, usize>,
}

impl<'a> Warnings<'a> {
    /// Skips what the earlier release has logged on its own.
    pub(super) fn from_now(stage: &'a Stage) -> Result<Warnings<'a>> {
        let mut warnings = Warnings { stage, lines_checked: BTreeMap::new() };
        warnings.unexpected(Ports::StayOpen)?;
        Ok(warnings)
    }

    /// Returns the unexpected warnings since the last call.
    pub(super) fn unexpected(&mut self, ports: Ports) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for (host, log) in logs(self.stage)? {
            let checked = self.lines_checked.insert(host, log.lines().count()).unwrap_or(0);
            let lines = log.lines().skip(checked).filter(|line| is_unexpected(line, ports));
            found.extend(lines.map(|line| format!("{host} logged {line}")));
        }
        Ok(found)
    }
}

/// Returns all errors and panics in the hosts' logs. Not even a lost host explains one.
pub(super) fn errors(stage: &Stage) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for (host, log) in logs(stage)? {
        let lines = log.lines().filter(|line| is_error(line));
        found.extend(lines.map(|line| format!("{host} logged {line}")));
    }
    Ok(found)
}

/// Returns the name and the log of each host whose service has been started.
fn logs(stage: &Stage) -> Result<Vec<(&str, String)>> {
    let mut logs = Vec::new();
    for host in stage.cluster.lab().hosts() {
        let file = host.disk().join("kontiki.log");
        if file.exists() {
            logs.push((host.name(), fs::read_to_string(file)?));
        }
    }
    Ok(logs)
}

fn is_error(line: &str) -> bool {
    line.contains(" ERROR ") || line.contains("panicked")
}

fn is_unexpected(line: &str, ports: Ports) -> bool {
    let is_severe = is_error(line) || line.contains(" WARN ");
    let is_kept_port = ports == Ports::MayClose && line.contains(PORT_IS_KEPT);
    is_severe && !is_kept_port && !EXPECTED.iter().any(|part| line.contains(part))
}
