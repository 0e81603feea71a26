//! The result of a rehearsal, as Markdown.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    io::{Write, stdout},
    path::Path,
};

use anyhow::{Context, Result};

use super::{dashboards::Checked, rules::Rules, trial::Fault};
use crate::{history::Seconds, report::Verdict};

/// What a fault did to one of its alerts.
pub(super) struct Outcome {
    pub(super) alert: &'static str,
    pub(super) fault: &'static Fault,
    /// When it fired after the fault began, or why it did not.
    pub(super) fired: Result<Seconds, String>,
}

pub(super) struct Report {
    /// Alerts and broken rules of the healthy cluster, if the rehearsal got so far.
    pub(super) noise: Option<BTreeSet<String>>,
    pub(super) outcomes: Vec<Outcome>,
    pub(super) panels: Vec<Checked>,
    waits: BTreeMap<String, u64>,
    without_fault: Vec<String>,
}

impl Report {
    pub(super) fn new(rules: &Rules, faults: impl Iterator<Item = &'static Fault>) -> Report {
        let known: BTreeSet<&str> = faults.flat_map(|fault| fault.alerts.iter().copied()).collect();
        let others = rules.waits.keys().filter(|alert| !known.contains(alert.as_str()));
        Report {
            noise: None,
            outcomes: Vec::new(),
            panels: Vec::new(),
            waits: rules.waits.clone(),
            without_fault: others.cloned().collect(),
        }
    }

    pub(super) fn verdict(&self) -> Verdict {
        let passed = self.noise.as_ref().is_some_and(BTreeSet::is_empty)
            && self.outcomes.iter().all(|outcome| outcome.fired.is_ok())
            && self.panels.iter().all(|panel| panel.has_data() || panel.is_foreign);
        if passed { Verdict::Passed } else { Verdict::Failed }
    }

    /// Writes it to a file, and prints it.
    pub(super) fn save(&self, path: &Path) -> Result<()> {
        fs::write(path, self.to_string()).with_context(|| format!("write {}", path.display()))?;
        Ok(write!(stdout(), "{self}")?)
    }

    fn write_panels(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (foreign, own): (Vec<_>, Vec<_>) = self.panels.iter().partition(|one| one.is_foreign);
        let filled = own.iter().filter(|panel| panel.has_data()).count();
        writeln!(f, "\n## Panels\n\n{filled} of {} had data.", own.len())?;
        writeln!(f, "{} more need node-exporter or Windows.\n", foreign.len())?;
        for checked in own {
            let word = if checked.has_data() { "one query is empty" } else { "EMPTY" };
            for query in &checked.empty_queries {
                let query = Vec::from_iter(query.split_whitespace()).join(" ");
                writeln!(f, "- {}: {word}: `{query}`", checked.panel.name)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.noise {
            None => return writeln!(f, "The cluster did not become healthy."),
            Some(noise) if noise.is_empty() => writeln!(f, "The healthy cluster has no alert.")?,
            Some(noise) => writeln!(f, "The healthy cluster has ALERTS: {noise:?}")?,
        }
        writeln!(f, "\n## Alerts\n")?;
        writeln!(f, "| alert | fault | `for` of the rule | fired, with shortened times |")?;
        writeln!(f, "|---|---|---|---|")?;
        for Outcome { alert, fault, fired } in &self.outcomes {
            let fired = match fired {
                Ok(seconds) => format!("{seconds:.0} s"),
                Err(reason) => format!("NO: {}", reason.replace('\n', " ")),
            };
            let (name, minutes) = (fault.name, self.waits[*alert] / 60);
            writeln!(f, "| {alert} | {name}: {} | {minutes} min | {fired} |", fault.description)?;
        }
        if !self.without_fault.is_empty() {
            writeln!(f, "\nThere is no fault for {}.", self.without_fault.join(", "))?;
        }
        if self.panels.is_empty() { Ok(()) } else { self.write_panels(f) }
    }
}
