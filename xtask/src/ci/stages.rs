//! The stages of `ci --full`. Each is meant to take less than an hour on two cores.

use std::{path::PathBuf, process::Command, time::SystemTime};

use anyhow::{Context, Result};

use super::{
    chaos,
    downloads::{self, product},
    full::{Run, Stage},
    guests, linting, suites,
};
use crate::{
    arch::Arch, build::Profile, conda, deny, environment::run as run_command, fuzz, s3_servers,
    setup, skip::Requirement,
};

/// The tests that start `kontiki`, without those that need its failpoints.
const BLACK_BOX: &str =
    "binary(/^(black_box|faults|lab|suite)$/) - test(deliberate_bug) - test(/^loops::/)";
const VOLUME_DATA: &str =
    "binary(faults) & test(/^volume_data::.*::/) - test(upstreams_controller)";
const FUZZ_SECONDS: u64 = 10;

#[rustfmt::skip]
pub(super) const STAGES: &[Stage] = &[
    Stage { reads_documents: true, ..Stage::new("merge", |run| super::for_merge(run.environment, run.skipped)) },
    Stage { needs: Some(Requirement::Advisories), ..Stage::new("advisories", |run| deny::check_advisories(run.environment)) },
    Stage::new("rustdoc", rustdoc),
    Stage::new("fuzzing", fuzzing),
    Stage::new("build", downloads::build).makes(downloads::COMPILED),
    Stage::new("files", downloads::files).after("build").makes(downloads::unpacked(Arch::HOST)),
    on_release("black-box", |run| run_command(&mut run.tests(BLACK_BOX)?)),
    on_release("installations", downloads::installations),
    on_release("bundled-programs", downloads::bundled_programs),
    on_release("replacements", replacements),
    Stage { needs: Some(Requirement::Python), ..on_release("s3", other_s3_servers) },
    on_release("acme", |run| run.slow_tests("binary(lab) & test(/^acme::/)")),
    on_release("recovery", |run| bench(run, &["store failover --check", "addresses"])),
    on_release("slow-clients", |run| bench(run, &["crowd"])),
    on_release("volume-data", |run| run.slow_tests(VOLUME_DATA)),
    on_release("volume-pauses", |run| bench(run, &["volumes"])),
    // Scenarios mostly wait, so two run at once. More clusters would compete for two cores.
    on_release("chaos-1", |run| chaos::scenarios(run, "--all --part=1/3 --jobs=2 --load=30")),
    on_release("chaos-2", |run| chaos::scenarios(run, "--all --part=2/3 --jobs=2 --load=30")),
    on_release("chaos-3", |run| chaos::scenarios(run, "--all --part=3/3 --jobs=2 --load=30")),
    on_release("partial-1", |run| chaos::scenarios(run, "--partial --part=1/4")),
    on_release("partial-2", |run| chaos::scenarios(run, "--partial --part=2/4")),
    on_release("partial-3", |run| chaos::scenarios(run, "--partial --part=3/4")),
    on_release("partial-4", |run| chaos::scenarios(run, "--partial --part=4/4")),
    on_release("pairs", |run| chaos::scenarios(run, "--pairs=10m --seed=1")),
    on_release("regressions", chaos::kept_regressions),
    Stage::new("failpoints", chaos::failpoints),
    Stage::new("mutations", chaos::mutations),
    on_release("from-0.2.0", downloads::from_release_0_2).given(&["0.2.0/kontiki", "0.2.0/kontiki.deb"]),
    on_release("from-0.3.0", downloads::from_release_0_3).given(&["0.3.0/kontiki"]),
    on_release("conformance", suites::conformance).given(&["e2e/programs", "e2e/images"]),
    on_release("gateway-api", suites::gateway).given(&["gateway/program", "gateway/definitions", "gateway/images"]),
    on_release("kube-apiserver", suites::api_server).given(&["reference.kubeconfig"]),
    on_release("snapshotter", suites::snapshotter).given(&["snapshotter"]),
    on_release("moving", suites::moving).given(&["kubeadm"]),
    Stage::new("moving-kills", suites::kills).given(&["kubeadm"]),
    on_release("vm-install", |run| guests::run(run, "vm-install")),
    on_release("vm-restarts", |run| guests::run(run, "vm-restarts")),
    on_release("vm-fencing", |run| guests::run(run, "vm-fencing")),
    on_release("vm-faults-1", |run| guests::run(run, "vm-faults-1")),
    on_release("vm-faults-2", |run| guests::run(run, "vm-faults-2")),
    on_release("vm-faults-3", |run| guests::run(run, "vm-faults-3")),
    on_release("vm-faults-4", |run| guests::run(run, "vm-faults-4")),
    on_release("vm-volumes-1", |run| guests::run(run, "vm-volumes-1")),
    on_release("vm-volumes-2", |run| guests::run(run, "vm-volumes-2")),
    on_release("vm-volumes-3", |run| guests::run(run, "vm-volumes-3")),
    on_release("vm-volumes-4", |run| guests::run(run, "vm-volumes-4")),
    Stage::new("arm64-build", downloads::arm64_build).makes(downloads::COMPILED_FOR_ARM64),
    Stage::new("arm64-files", downloads::arm64_files).after("arm64-build").makes(downloads::unpacked(Arch::Arm64)),
    Stage::new("arm64-api", downloads::arm64_api).after("arm64-files"),
];

const fn on_release(name: &'static str, run: fn(&Run<'_>) -> Result<()>) -> Stage {
    Stage::new(name, run).after("files")
}

impl Run<'_> {
    /// Returns a program of the debug build. After the stage `merge`, nothing is left to compile.
    pub(super) fn test_program(&self, name: &str) -> Result<PathBuf> {
        setup::for_tests(self.environment, self.skipped)?;
        super::build_tests(self.environment)?;
        Ok(Profile::Dev.binary(self.environment, name))
    }

    /// Returns the command that runs these tests with the release's binary.
    pub(super) fn tests(&self, filter: &str) -> Result<Command> {
        self.test_program("kontiki")?;
        let mut tests = super::tests(self.environment, self.skipped, filter);
        tests.env("KONTIKI_BIN", product(self));
        Ok(tests)
    }

    /// Runs tests that an ordinary run leaves out.
    fn slow_tests(&self, filter: &str) -> Result<()> {
        run_command(self.tests(filter)?.arg("--ignore-default-filter"))
    }
}

fn rustdoc(run: &Run<'_>) -> Result<()> {
    setup::for_builds(run.environment, &[])?;
    run_command(
        run.environment
            .cargo(["doc", "--workspace", "--no-deps", "--document-private-items", "--locked"])
            .arg("--keep-going")
            // Private items are documented here too, so that links to them lead somewhere.
            .env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private_intra_doc_links"),
    )
}

fn fuzzing(run: &Run<'_>) -> Result<()> {
    setup::for_tests(run.environment, run.skipped)?;
    let seed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() * 1_000;
    let mut fuzz = fuzz::command(run.environment, "", FUZZ_SECONDS, u64::try_from(seed)?);
    run_command(linting(run.environment, &mut fuzz))
}

/// Tests clusters with another pod network, proxy, DNS server or containerd.
fn replacements(run: &Run<'_>) -> Result<()> {
    conda::install(run.environment, "kube-proxy", "kubernetes-node=1.34.3")?
        .context("kube-proxy comes from conda-forge; install micromamba")?;
    run.slow_tests("binary(faults) & test(/^replacements::/)")
}

/// Tests backups to MinIO and rclone. The black-box tests already cover Garage.
fn other_s3_servers(run: &Run<'_>) -> Result<()> {
    s3_servers::ensure_others(run.environment)?;
    run.slow_tests("binary(black_box) & test(/^backups::s3::servers::(minio|rclone)/)")
}

/// Runs benchmarks that fail if they miss a limit.
fn bench(run: &Run<'_>, benchmarks: &[&str]) -> Result<()> {
    let program = run.test_program("kontiki-bench")?;
    benchmarks.iter().try_for_each(|line| {
        run_command(Command::new(&program).args(line.split(' ')).arg("--kontiki").arg(product(run)))
    })
}
