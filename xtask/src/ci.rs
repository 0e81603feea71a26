//! All checks that a merge needs, cheapest first; and automatic fixes.

mod chaos;
mod downloads;
mod failures;
mod full;
mod guests;
mod ledger;
mod stages;
mod suites;
mod timings;
mod workflows;

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use timings::Timings;

use crate::{
    book, deny,
    environment::{Environment, run as run_command, say},
    lint, setup,
    skip::{Requirement, Skipped},
    testing, tidy,
};

/// The test report of the `ci` profile in `.config/nextest.toml`, relative to the clone.
const TEST_REPORT: &str = "target/nextest/ci/junit.xml";

/// `cargo xtask ci [--skip NEED] [--full ...]`: changes no file of the repository.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let (skipped, rest) = Skipped::take(arguments)?;
    if rest.iter().any(|word| word == "--full") {
        return full::run(environment, &skipped, &rest);
    }
    ensure!(rest.is_empty(), full::USAGE);
    for_merge(environment, &skipped)?;
    match skipped.names().as_str() {
        "" => say("ci: all checks passed"),
        names => say(&format!("ci: the checks that ran passed; skipped as asked: {names}")),
    }
    Ok(())
}

fn for_merge(environment: &Environment, skipped: &Skipped) -> Result<()> {
    let mut timings = Timings::default();
    let outcome = run_steps(environment, skipped, &mut timings);
    say(&format!("\n{timings}"));
    outcome
}

fn run_steps(environment: &Environment, skipped: &Skipped, timings: &mut Timings) -> Result<()> {
    timings.step("format", || run_command(&mut environment.cargo(["fmt", "--all", "--check"])))?;
    timings.step("project rules", || tidy::run(environment, &[]))?;
    timings.step("set-up", || setup::for_tests(environment, skipped))?;
    timings.step("scripts", || lint::run(environment, &[]))?;
    if !skipped.has(Requirement::Workflows) {
        timings.step("workflows", || workflows::check(environment))?;
    }
    if !skipped.has(Requirement::Book) {
        timings.step("manual", || book::run(environment, &[]))?;
    }
    timings.step("licences", || deny::check_manifests(environment))?;
    timings.step("build with clippy", || build_tests(environment))?;
    let report = environment.root.join(TEST_REPORT);
    // A run that ends early must not show the times of the previous run.
    let _ = fs::remove_file(&report);
    let outcome = timings.step("tests", || run_command(&mut tests(environment, skipped, "all()")));
    let report = fs::read_to_string(report).unwrap_or_default();
    timings.read_tests(&report);
    say(&failures::describe(&report));
    outcome
}

fn build_tests(environment: &Environment) -> Result<()> {
    let mut build = testing::build_all(environment);
    run_command(linting(environment, &mut build).args(["--tests", "--examples", "--keep-going"]))
}

/// Returns the nextest command that runs the tests matching `filter`.
fn tests(environment: &Environment, skipped: &Skipped, filter: &str) -> Command {
    let mut nextest = testing::nextest(environment);
    linting(environment, &mut nextest).args(["--workspace", "--tests", "--profile=ci"]);
    nextest.arg("--filterset").arg(skipped.filter(filter));
    nextest
}

/// Makes cargo compile the workspace's crates with clippy instead of rustc, which saves a separate
/// clippy pass.
fn linting<'a>(environment: &Environment, cargo: &'a mut Command) -> &'a mut Command {
    cargo.env("RUSTC_WORKSPACE_WRAPPER", environment.root.join("xtask/clippy-rustc"))
}

/// `cargo xtask fix`: formats the code and applies clippy's suggestions.
pub(crate) fn fix(environment: &Environment, _arguments: &[String]) -> Result<()> {
    setup::for_builds(environment, &[])?;
    run_command(&mut environment.cargo([
        "clippy",
        "--workspace",
        "--all-targets",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
    ]))?;
    run_command(&mut environment.cargo(["fmt", "--all"]))
}
