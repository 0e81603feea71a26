//! The stages of `ci --full` that run the chaos suite.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};

use super::{downloads::product, full::Run};
use crate::environment::{run as run_command, say};

const REGRESSIONS: &str = "chaos/suite/regressions";
/// Deliberate bugs, each with its scenario and with words of the violation that it has to cause.
const MUTATIONS: [[&str; 3]; 7] = [
    ["blame-leader", "partial-paused-worker", "which had no fault"],
    ["ignore-heartbeats", "partial-paused-worker", "or the pool failed for"],
    ["keep-stale-address", "partial-stale-worker", "held an address of the pool"],
    ["keep-taint", "partial-stale-worker", "has the taint not-ready"],
    ["lose-log-tail", "partial-all-off", "linearizability, at"],
    ["pass-health-check", "partial-stale-worker", "passed the health check"],
    ["skip-taint", "partial-stale-worker", "got the new pod"],
];
/// A run can miss a bug that depends on a race.
const MUTATION_SEEDS: u32 = 3;

/// Runs the suite with the release's binary.
pub(super) fn scenarios(run: &Run<'_>, arguments: &str) -> Result<()> {
    run_command(command(run, &product(run))?.args(arguments.split(' ')))
}

/// Runs scenarios in which hosts begin with an earlier release, or stay at it.
pub(super) fn upgrades(run: &Run<'_>, earlier: &str, scenarios: &[&str]) -> Result<()> {
    let mut suite = command(run, &product(run))?;
    run_command(suite.args(scenarios).arg("--upgrade-from").arg(run.given(earlier)?))
}

pub(super) fn failpoints(run: &Run<'_>) -> Result<()> {
    run_command(with_failpoints(run)?.args(["failpoints", "--load=20"]))
}

pub(super) fn mutations(run: &Run<'_>) -> Result<()> {
    MUTATIONS.into_iter().try_for_each(|row| find_mutation(run, row))
}

pub(super) fn kept_regressions(run: &Run<'_>) -> Result<()> {
    let kept = regressions(&run.environment.root)?;
    kept.iter().try_for_each(|(file, seed)| scenarios(run, &format!("{file} --seed={seed}")))
}

fn command(run: &Run<'_>, binary: &Path) -> Result<Command> {
    let mut command = Command::new(run.test_program("kontiki-chaos")?);
    command.arg("run").arg("--binary").arg(binary).current_dir(&run.environment.root);
    Ok(command)
}

/// Only the debug build has failpoints and deliberate bugs.
fn with_failpoints(run: &Run<'_>) -> Result<Command> {
    command(run, &run.test_program("kontiki")?)
}

/// Fails unless a scenario reports the violation that a deliberate bug has to cause.
fn find_mutation(run: &Run<'_>, row: [&str; 3]) -> Result<()> {
    let [mutation, scenario, violation] = row;
    for seed in 1..=MUTATION_SEEDS {
        let mut command = with_failpoints(run)?;
        command.args([scenario, "--mutation", mutation, &format!("--seed={seed}")]);
        let output = command.stderr(Stdio::inherit()).output().context("start kontiki-chaos")?;
        let report = String::from_utf8_lossy(&output.stdout);
        say(&report);
        if output.status.code() == Some(1) && report.contains(violation) {
            return Ok(());
        }
    }
    bail!(
        "{scenario} has not reported {violation:?} for the mutation {mutation}; see chaos-reports"
    )
}

/// Returns the path of each chaos regression scenario, with the seed from its file name.
fn regressions(root: &Path) -> Result<Vec<(String, u32)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(REGRESSIONS))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let seed =
            name.strip_suffix(".yaml").and_then(|stem| stem.rsplit('-').next()?.parse().ok());
        let seed = seed.with_context(|| format!("{REGRESSIONS}/{name} is not NAME-SEED.yaml"))?;
        found.push((format!("{REGRESSIONS}/{name}"), seed));
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kept_regression_has_a_seed() {
        let found = regressions(&crate::environment::root().unwrap()).unwrap();
        assert!(found.contains(&(format!("{REGRESSIONS}/random-42.yaml"), 42)), "{found:?}");
    }
}
