//! The additional checks of `ci --full`: the slow checks, and all black-box tests against the
//! release binary.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::SystemTime,
};

use anyhow::{Context, Result, bail, ensure};

use super::{downloads, linting, tests, timings::Timings};
use crate::{
    build::{self, Profile},
    deny,
    environment::{Environment, run as run_command, say},
    fuzz, pgo, release, s3_servers,
    skip::{Requirement, Skipped},
    test_host,
};

/// The tests that start `kontiki`, without those that need its failpoints.
const BLACK_BOX: &str =
    "binary(/^(black_box|faults|lab|suite)$/) - test(deliberate_bug) - test(/^loops::/)";
const OTHER_S3_SERVERS: &str = "binary(black_box) & test(/^backups::s3::servers::(minio|rclone)/)";
const REGRESSIONS: &str = "chaos/suite/regressions";
const FUZZ_SECONDS: u64 = 10;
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

/// Runs the release checks. They reuse the test binaries, chaos suite and load generators that the
/// merge checks have built.
pub(super) fn run(
    environment: &Environment,
    skipped: &Skipped,
    pgo: bool,
    timings: &mut Timings,
) -> Result<()> {
    ensure!(
        !skipped.has(Requirement::Root),
        "--full runs clusters, which needs root; drop `--skip root`"
    );
    if !skipped.has(Requirement::Advisories) {
        timings.step("advisories", || deny::check_advisories(environment))?;
    }
    timings.step("rustdoc", || rustdoc(environment))?;
    timings.step("fuzzing", || {
        let seed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() * 1_000;
        let mut fuzz = fuzz::command(environment, "", FUZZ_SECONDS, u64::try_from(seed)?);
        run_command(linting(environment, &mut fuzz))
    })?;
    let build = if pgo { pgo::build } else { build::release };
    let product = timings.step("optimised build", || build(environment))?;
    timings.step("black-box tests", || {
        run_command(tests(environment, skipped, BLACK_BOX).env("KONTIKI_BIN", &product))
    })?;
    downloads::run(environment, skipped, &product, timings)?;
    timings.step("replaced components", || replacements(environment, skipped, &product))?;
    if !skipped.has(Requirement::Python) {
        timings.step("S3 servers", || other_s3_servers(environment, skipped, &product))?;
    }
    timings.step("certificates by ACME", || {
        let mut tests = tests(environment, skipped, "binary(lab) & test(/^acme::/)");
        run_command(tests.arg("--ignore-default-filter").env("KONTIKI_BIN", &product))
    })?;
    let bench = || Command::new(Profile::Dev.binary(environment, "kontiki-bench"));
    timings.step("times to recover", || {
        run_command(bench().args(["store", "failover", "--check", "--kontiki"]).arg(&product))?;
        run_command(bench().args(["addresses", "--kontiki"]).arg(&product))
    })?;
    timings
        .step("slow clients", || run_command(bench().args(["crowd", "--kontiki"]).arg(&product)))?;
    timings.step("data of volumes", || {
        volume_data(environment, skipped, &product)?;
        run_command(bench().args(["volumes", "--kontiki"]).arg(&product))
    })?;
    timings.step("chaos scenarios", || {
        // Scenarios mostly wait, so running them serially would take three times as long.
        run_command(chaos(environment, &product).args(["--all", "--jobs=3", "--load=30"]))?;
        if let Some(old) = std::env::var_os("KONTIKI_OLD_BIN") {
            let mixed = ["mixed-releases", "--upgrade-from"];
            run_command(chaos(environment, &product).args(mixed).arg(old))?;
        }
        // `--all` skips this scenario, because the release binary has no failpoints.
        let debug = Profile::Dev.binary(environment, "kontiki");
        run_command(chaos(environment, &debug).args(["failpoints", "--load=20"]))
    })?;
    timings
        .step("partial faults", || run_command(chaos(environment, &product).arg("--partial")))?;
    timings.step("pairs of faults", || {
        run_command(chaos(environment, &product).args(["--pairs=10m", "--seed=1"]))
    })?;
    timings.step("chaos mutations", || {
        MUTATIONS.into_iter().try_for_each(|row| find_mutation(environment, row))
    })?;
    timings.step("chaos regressions", || {
        for (file, seed) in regressions(&environment.root)? {
            run_command(chaos(environment, &product).arg(file).arg(format!("--seed={seed}")))?;
        }
        Ok(())
    })?;
    timings.step("Debian 13 in QEMU", || {
        let files = release::default_output(environment);
        run_command(test_host::command(environment)?.arg("--release").arg(files))
    })
}

/// Tests clusters with another pod network, proxy, DNS server or containerd.
fn replacements(environment: &Environment, skipped: &Skipped, product: &Path) -> Result<()> {
    crate::conda::install(environment, "kube-proxy", "kubernetes-node=1.34.3")?
        .context("kube-proxy comes from conda-forge; install micromamba")?;
    let mut tests = tests(environment, skipped, "binary(faults) & test(/^replacements::/)");
    run_command(tests.arg("--ignore-default-filter").env("KONTIKI_BIN", product))
}

/// Tests backups to MinIO and rclone. The black-box tests already cover Garage.
fn other_s3_servers(environment: &Environment, skipped: &Skipped, product: &Path) -> Result<()> {
    s3_servers::ensure_others(environment)?;
    let mut tests = tests(environment, skipped, OTHER_S3_SERVERS);
    run_command(tests.arg("--ignore-default-filter").env("KONTIKI_BIN", product))
}

/// Tests volume snapshots, backups and moves with large volumes and under faults.
fn volume_data(environment: &Environment, skipped: &Skipped, product: &Path) -> Result<()> {
    let mut filter = "binary(faults) & test(/^volume_data::.*::/)".to_owned();
    if std::env::var_os("KONTIKI_SNAPSHOTTER").is_none() {
        say("leaving out upstream's snapshot-controller, because KONTIKI_SNAPSHOTTER is not set");
        filter.push_str(" - test(upstreams_controller)");
    }
    let mut tests = tests(environment, skipped, &filter);
    run_command(tests.arg("--ignore-default-filter").env("KONTIKI_BIN", product))
}

fn rustdoc(environment: &Environment) -> Result<()> {
    run_command(
        environment
            .cargo(["doc", "--workspace", "--no-deps", "--document-private-items", "--locked"])
            // Private items are documented here too, so that links to them lead somewhere.
            .env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private_intra_doc_links"),
    )
}

fn chaos(environment: &Environment, product: &Path) -> Command {
    let mut command = Command::new(Profile::Dev.binary(environment, "kontiki-chaos"));
    command.arg("run").arg("--binary").arg(product).current_dir(&environment.root);
    command
}

/// Fails unless a scenario reports the violation that a deliberate bug has to cause.
fn find_mutation(environment: &Environment, row: [&str; 3]) -> Result<()> {
    let [mutation, scenario, violation] = row;
    let debug = Profile::Dev.binary(environment, "kontiki");
    for seed in 1..=MUTATION_SEEDS {
        let mut command = chaos(environment, &debug);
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
