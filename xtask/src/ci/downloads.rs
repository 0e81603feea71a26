//! The stages of `ci --full` that build the files of a release, and that install them.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};

use super::{chaos, full::Run, ledger};
use crate::{
    arch::{Arch, EMULATOR},
    bare_root, build,
    environment::{capture, run as run_command},
    package::{Effort, tree::write_script},
    pgo, release, setup,
};

const ARCHIVE_BYTES_MAX: u64 = 130_000_000;
pub(super) const DOWNLOADS: &str = "downloads";
/// The binary as it was compiled, without its programs.
pub(super) const COMPILED: &str = "compiled";
pub(super) const COMPILED_FOR_ARM64: &str = match Arch::HOST {
    Arch::Amd64 => "compiled-arm64",
    Arch::Arm64 => COMPILED,
};
const INSTALLATIONS: &str = "binary(lab) & test(/^release::/)";
/// The tests that take the binary or the package of release 0.2.0, if there is one.
const FROM_HOST_PROGRAMS: &str =
    "binary(lab) & test(/^(bundle::a_node_keeps|release::a_package_without_programs)/)";
/// What the package of release 0.2.0 depends on, besides the current dependencies.
const DEPENDENCIES_OF_0_2: &[&str] = &["conntrack", "iproute2", "iptables"];
/// The black-box tests of the API that do not put a server under load.
const API: &str = "binary(black_box) & test(/^(grpc|product::(controllers|custom_scale|informers|\
                   one_server|operator|own_routes|python|three_servers|verbs|volumes))::/)";

/// Returns the binary from the archive, with its bundled programs.
pub(super) fn product(run: &Run<'_>) -> PathBuf {
    run.built(unpacked(Arch::HOST))
}

pub(super) const fn unpacked(arch: Arch) -> &'static str {
    match arch {
        Arch::Amd64 => "amd64/bin/kontiki",
        Arch::Arm64 => "arm64/bin/kontiki",
    }
}

pub(super) fn build(run: &Run<'_>) -> Result<()> {
    check_tags(run)?;
    setup::for_builds(run.environment, &[])?;
    let build = if run.is_profile_guided() { pgo::build } else { build::release };
    keep(run, &build(run.environment)?, COMPILED)
}

pub(super) fn arm64_build(run: &Run<'_>) -> Result<()> {
    // On arm64, the binary that the other stages test must not be replaced.
    if !Arch::Arm64.is_foreign() && run.built(COMPILED).exists() {
        return Ok(());
    }
    setup::for_builds(run.environment, &[])?;
    keep(run, &build::release_for(run.environment, Arch::Arm64)?, COMPILED_FOR_ARM64)
}

fn keep(run: &Run<'_>, binary: &Path, name: &str) -> Result<()> {
    fs::create_dir_all(run.built(""))?;
    fs::copy(binary, run.built(name))?;
    Ok(())
}

fn check_tags(run: &Run<'_>) -> Result<()> {
    const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));
    let mut git = Command::new("git");
    git.args(["tag", "--points-at=HEAD", "--list", "v*"]).current_dir(&run.environment.root);
    for tag in capture(&mut git)?.lines() {
        ensure!(tag == TAG, "this commit has the tag {tag}, but is {TAG}; change one of them");
    }
    Ok(())
}

pub(super) fn files(run: &Run<'_>) -> Result<()> {
    make(run, Arch::HOST, &run.built(COMPILED))
}

pub(super) fn arm64_files(run: &Run<'_>) -> Result<()> {
    // On arm64, the files that the other stages test must not be replaced.
    if !Arch::Arm64.is_foreign() && product(run).exists() {
        return Ok(());
    }
    make(run, Arch::Arm64, &run.built(COMPILED_FOR_ARM64))
}

/// Writes the files of one architecture, and unpacks their archive.
fn make(run: &Run<'_>, arch: Arch, binary: &Path) -> Result<()> {
    let archive =
        release::make(run.environment, arch, binary, &run.built(DOWNLOADS), Effort::Best)?;
    let bytes = archive.metadata()?.len();
    ensure!(
        bytes < ARCHIVE_BYTES_MAX,
        "{} has {bytes} bytes, and {ARCHIVE_BYTES_MAX} are allowed; optimise more crates for size \
         in Cargo.toml's profile.release.package",
        archive.display()
    );
    let latest = run.environment.target.join(ledger::FOLDER).join(DOWNLOADS);
    let _ = fs::remove_file(&latest);
    symlink(run.built(DOWNLOADS), latest)?;
    let directory = run.built(arch.name());
    fs::create_dir_all(&directory)?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--touch", "--strip-components=1", "--file"]).arg(archive);
    capture(tar.current_dir(directory)).map(drop)
}

pub(super) fn installations(run: &Run<'_>) -> Result<()> {
    run_command(&mut installing(run, INSTALLATIONS)?)
}

pub(super) fn bundled_programs(run: &Run<'_>) -> Result<()> {
    let mut tests = run.tests("binary(lab) & test(/^bundle::/)")?;
    run_command(tests.arg("--ignore-default-filter").env("KONTIKI_BUNDLED_BIN", product(run)))
}

pub(super) fn from_release_0_2(run: &Run<'_>) -> Result<()> {
    let mut tests = installing(run, FROM_HOST_PROGRAMS)?;
    bare_root::ensure_archives(run.environment, DEPENDENCIES_OF_0_2)?;
    tests.env("KONTIKI_BUNDLED_BIN", product(run));
    tests.env("KONTIKI_OLD_BIN", run.given("0.2.0/kontiki")?);
    run_command(tests.env("KONTIKI_OLD_DEB", run.given("0.2.0/kontiki.deb")?))?;
    upgrade_as_a_user(run, "0.2.0/kontiki")?;
    chaos::upgrades(run, "0.2.0/kontiki", &["rolling-upgrade", "mixed-releases"])
}

pub(super) fn from_release_0_3(run: &Run<'_>) -> Result<()> {
    upgrade_as_a_user(run, "0.3.0/kontiki")?;
    chaos::upgrades(run, "0.3.0/kontiki", &["rolling-upgrade", "mixed-faults", "mixed-rollouts"])
}

fn upgrade_as_a_user(run: &Run<'_>, earlier: &str) -> Result<()> {
    let mut tests = run.tests("binary(faults) & test(/^earlier_release::/)")?;
    run_command(tests.arg("--ignore-default-filter").env("KONTIKI_OLD_BIN", run.given(earlier)?))
}

/// The tests run serially and uncaptured, so that the time to the first pod, which they print, is
/// visible.
fn installing(run: &Run<'_>, filter: &str) -> Result<Command> {
    let mut tests = run.tests(filter)?;
    tests.args(["--ignore-default-filter", "--no-capture"]);
    tests.env("KONTIKI_RELEASE", run.built(DOWNLOADS));
    Ok(tests)
}

pub(super) fn arm64_api(run: &Run<'_>) -> Result<()> {
    let mut binary = run.built(unpacked(Arch::Arm64));
    if Arch::Arm64.is_foreign() {
        // A wrapper script is used, because registering QEMU with `binfmt_misc` would affect the
        // whole machine.
        let command = format!("{} '{}'", EMULATOR.join(" "), binary.display());
        binary = run.built("emulated/kontiki");
        write_script(&binary, &format!("#!/bin/sh\nexec {command} \"$@\"\n"))?;
    }
    run_command(run.tests(API)?.arg("--test-threads=1").env("KONTIKI_BIN", binary))
}
