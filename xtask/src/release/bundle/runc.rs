//! Compiles a static runc from Debian's packages of its source.
//!
//! Debian's binary needs a newer glibc than hosts have. It cannot be given one through a loader
//! or a variable, because it runs itself again from `/proc/self/exe` with an empty environment.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::{Archive, STABLE, TESTING, sha256};
use crate::{
    arch::Arch,
    environment::{capture, say},
};

pub(super) const COMPILER: &str = "golang-1.26-go";
const GO_ROOT: &str = "usr/lib/go-1.26";
pub(crate) const PACKAGE: &str = "golang-github-opencontainers-runc-dev";
const MODULE: &str = "github.com/opencontainers/runc";
/// runc, Go's standard library, and the modules that runc imports.
const SOURCES: [&str; 22] = [
    PACKAGE,
    "golang-1.26-src",
    "golang-dbus-dev",
    "golang-github-checkpoint-restore-go-criu-dev",
    "golang-github-cilium-ebpf-dev",
    "golang-github-containerd-console-dev",
    "golang-github-coreos-go-systemd-dev",
    "golang-github-cyphar-filepath-securejoin-dev",
    "golang-github-docker-go-units-dev",
    "golang-github-moby-sys-dev",
    "golang-github-mrunalp-fileutils-dev",
    "golang-github-opencontainers-cgroups-dev",
    "golang-github-opencontainers-selinux-dev",
    "golang-github-opencontainers-specs-dev",
    "golang-github-seccomp-libseccomp-golang-dev",
    "golang-github-sirupsen-logrus-dev",
    "golang-github-urfave-cli-dev",
    "golang-github-vishvananda-netlink-dev",
    "golang-github-vishvananda-netns-dev",
    "golang-golang-x-net-dev",
    "golang-golang-x-sys-dev",
    "golang-google-protobuf-dev",
];
const LIBRARIES: [&str; 2] = ["libc6-dev", "libseccomp-dev"];
/// Without `netgo` and `osusergo`, a static glibc would load the host's modules for names.
const FLAGS: [&str; 3] =
    ["-trimpath", "-buildmode=pie", "-tags=seccomp,urfave_cli_no_docs,netgo,osusergo"];
const LINKER_FLAGS: &str = "-s -w -buildid= -linkmode=external -extldflags=-static-pie";

/// Returns the suite and name of each package that is compiled into runc.
pub(super) fn inputs() -> impl Iterator<Item = (&'static str, &'static str)> {
    SOURCES.map(|name| (TESTING, name)).into_iter().chain(LIBRARIES.map(|name| (STABLE, name)))
}

/// Returns the program, which is compiled once for each set of packages.
pub(super) fn build(archive: &Archive, arch: Arch) -> Result<PathBuf> {
    let cache = &archive.cache;
    let mut records = vec![archive.suite(TESTING, Arch::HOST)?.take(COMPILER)?];
    for (suite, name) in inputs() {
        records.push(archive.suite(suite, arch)?.take(name)?);
    }
    arch.ensure_tools()?;
    let root = cache.scratch()?;
    let sums = Vec::from_iter(records.iter().map(|record| &record.sha256));
    let c_compiler = capture(arch.tool("gcc").arg("--version"))?;
    fs::write(root.join("recipe"), format!("{sums:?} {FLAGS:?} {LINKER_FLAGS} {c_compiler}"))?;
    let program = cache.directory.join(format!("{}.runc", sha256(&root.join("recipe"))?));
    if !program.exists() {
        say(&format!("compiling runc for {}", arch.name()));
        records.iter().try_for_each(|record| cache.unpack(record, &root))?;
        let version = &archive.suite(TESTING, arch)?.take(PACKAGE)?.version;
        fs::rename(compile(&root, arch, version)?, &program)?;
    }
    Ok(program)
}

fn compile(root: &Path, arch: Arch, version: &str) -> Result<PathBuf> {
    // The other headers there belong to a glibc that the machine's compiler does not know.
    let headers = root.join("headers");
    fs::create_dir(&headers)?;
    for name in ["seccomp.h", "seccomp-syscalls.h"] {
        fs::copy(root.join("usr/include").join(name), headers.join(name))?;
    }
    let libraries = root.join(format!("usr/lib/{}-linux-gnu", arch.machine()));
    let libraries = libraries.display();
    let output = root.join("runc");
    let mut go = Command::new(root.join(GO_ROOT).join("bin/go"));
    go.env_clear().envs([
        ("PATH", "/usr/bin:/bin"),
        ("GO111MODULE", "off"),
        ("GOARCH", arch.name()),
        ("CGO_ENABLED", "1"),
        ("CGO_CFLAGS", &format!("-O2 -I{}", headers.display())),
        ("CGO_LDFLAGS", &format!("-B{libraries} -L{libraries} -lseccomp")),
        // The flags above replace what pkg-config would say about libseccomp.
        ("PKG_CONFIG", "true"),
    ]);
    go.env("CC", arch.tool("gcc").get_program());
    go.env("GOPATH", root.join("usr/share/gocode")).env("GOCACHE", root.join("compiled"));
    // Debian's revision tells a patched runc from the one before.
    let revision = version.trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == '.');
    go.arg("build")
        .args(FLAGS)
        .arg(format!("-ldflags={LINKER_FLAGS} -X main.extraVersion={revision}"));
    capture(go.arg("-o").arg(&output).arg(MODULE))?;
    Ok(output)
}
