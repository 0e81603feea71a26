//! The result of a run, as text, JSON and HTML.

mod html;
mod summary;
mod timeline;

use std::{collections::BTreeMap, fmt, fs, path::Path};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

pub(crate) use self::summary::Summary;
use crate::{
    history::{Expect, History, Injected, Outage, Seconds},
    invariants::{self, Invariant, Violation},
    run::Plan,
};

/// The maximum number of violations reported per invariant. Later ones mostly follow from the
/// first.
const VIOLATIONS_MAX: usize = 5;
/// The maximum in a run with partial faults, whose steps are judged one by one.
const PARTIAL_VIOLATIONS_MAX: usize = 500;

/// The values are exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Verdict {
    Passed = 0,
    Failed = 1,
    /// It ended early, without a violation.
    Incomplete = 2,
}

#[derive(Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) verdict: Verdict,
    /// Why the run ended early.
    error: Option<String>,
    replay: String,
    plan: &'a Plan,
    operations: usize,
    invariants: Vec<Checked>,
    faults: &'a [Injected],
    /// The outages of the faults that have an expectation.
    outages: Vec<Outage>,
    /// Seconds by fault.
    recovery: BTreeMap<&'a str, Percentiles>,
}

#[derive(Serialize)]
struct Checked {
    name: &'static str,
    description: &'static str,
    observations: usize,
    violation_count: usize,
    violations: Vec<Violation>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Percentiles {
    count: usize,
    p50: Seconds,
    p99: Seconds,
    max: Seconds,
}

impl Percentiles {
    /// By the nearest rank.
    fn new(values: impl Iterator<Item = Seconds>) -> Option<Percentiles> {
        let mut values: Vec<Seconds> = values.collect();
        values.sort_by(f64::total_cmp);
        let (count, max) = (values.len(), *values.last()?);
        let rank = |percent: usize| values[(count * percent).div_ceil(100) - 1];
        Some(Percentiles { count, p50: rank(50), p99: rank(99), max })
    }
}

impl<'a> Report<'a> {
    /// Checks the history.
    pub(crate) fn new(
        plan: &'a Plan,
        history: &'a History,
        error: Option<anyhow::Error>,
        replay: String,
    ) -> Report<'a> {
        let violations_max =
            if history.has_partial_faults { PARTIAL_VIOLATIONS_MAX } else { VIOLATIONS_MAX };
        let check = |Invariant { name, description, observations, check }: &Invariant| {
            let mut violations = check(history);
            let violation_count = violations.len();
            violations.sort_by(|a, b| a.at.total_cmp(&b.at));
            violations.truncate(violations_max);
            Checked {
                name,
                description,
                observations: observations(history),
                violation_count,
                violations,
            }
        };
        let invariants: Vec<Checked> = invariants::ALL.iter().map(check).collect();
        let verdict = match (invariants.iter().any(|checked| checked.violation_count > 0), &error) {
            (true, _) => Verdict::Failed,
            (false, Some(_)) => Verdict::Incomplete,
            (false, None) => Verdict::Passed,
        };
        let faults = &history.faults;
        let recovery = faults.iter().filter_map(|Injected { fault, .. }| {
            let times = faults
                .iter()
                .filter(|other| other.fault == *fault)
                .filter_map(|other| other.recovery);
            Some((fault.as_str(), Percentiles::new(times)?))
        });
        let contained = history.contained_steps();
        let measured = faults
            .iter()
            .filter(|fault| fault.expect.is_some_and(|expect| expect != Expect::Contained))
            .chain(&contained);
        let (error, operations) =
            (error.map(|error| format!("{error:#}")), history.operations.len());
        Report {
            verdict,
            error,
            replay,
            plan,
            operations,
            invariants,
            faults,
            outages: measured.map(|fault| Outage::new(history, fault)).collect(),
            recovery: recovery.collect(),
        }
    }

    pub(crate) fn save(&self, history: &History, directory: &Path) -> Result<()> {
        let files = [
            ("report.json", serde_json::to_string_pretty(self)?),
            ("report.html", html::render(self, history)),
            ("history.json", serde_json::to_string(history)?),
        ];
        files.into_iter().try_for_each(|(name, text)| {
            fs::write(directory.join(name), text)
                .with_context(|| format!("write {name} in {}", directory.display()))
        })
    }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { verdict, plan: Plan { name, seed, .. }, faults, operations, .. } = self;
        writeln!(
            f,
            "{verdict:?}: {name}, seed {seed} (faults: {}, operations: {operations})",
            faults.len()
        )?;
        self.outages.iter().try_for_each(|outage| writeln!(f, "  {outage}"))?;
        let shown = if self.plan.scenario.layout().has_partial_faults { usize::MAX } else { 1 };
        for Checked { name, violation_count, violations, .. } in &self.invariants {
            for (number, Violation { at, message, evidence }) in (1..).zip(violations).take(shown) {
                writeln!(f, "  {name}, at {at:.1} s ({number} of {violation_count}): {message}")?;
                evidence.iter().try_for_each(|line| writeln!(f, "    {line}"))?;
            }
        }
        self.error.iter().try_for_each(|error| writeln!(f, "  ended early: {error}"))
    }
}

/// The plan of a saved report.
pub(crate) fn load_plan(directory: &Path) -> Result<Plan> {
    #[derive(Deserialize)]
    struct Saved {
        plan: Plan,
    }
    let path = directory.join("report.json");
    let load = || anyhow::Ok(serde_json::from_slice::<Saved>(&fs::read(&path)?)?.plan);
    load().with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::text::parse, scenario::Scenario};

    #[test]
    fn a_run_passes_only_if_it_is_complete_and_without_violations() {
        let plan =
            Plan { name: "a".into(), seed: 1, mutation: None, scenario: Scenario::default() };
        for (history, error, expected) in [
            ("put a 7 -> 2", None, Verdict::Passed),
            ("put a 7 -> 2", Some("<b>"), Verdict::Incomplete),
            ("put <b> 7 -> 2; get <b> ->", Some("interrupted"), Verdict::Failed),
        ] {
            let history = parse(history);
            let report = Report::new(&plan, &history, error.map(anyhow::Error::msg), String::new());
            assert_eq!(report.verdict, expected);
            assert!(!html::render(&report, &history).contains("<b>"), "text is escaped");
        }
    }

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let of = |count: u8| Percentiles::new((1..=count).rev().map(f64::from));
        assert_eq!(of(0), None);
        assert_eq!(of(1), Some(Percentiles { count: 1, p50: 1.0, p99: 1.0, max: 1.0 }));
        assert_eq!(of(200), Some(Percentiles { count: 200, p50: 100.0, p99: 198.0, max: 200.0 }));
    }
}
