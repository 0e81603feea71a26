//! Appends the programs that a node runs to a `kontiki` binary, from the Debian packages that the
//! [`lock`] file pins. No file of a package is changed. `ops/bundle` unpacks them.

mod debian;
mod elf;
mod licences;
pub(crate) mod lock;
mod payload;
mod runc;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

pub(crate) use self::{debian::Record, licences::Package, runc::PACKAGE as SOURCE_OF_RUNC};
use self::{elf::LinkRequirements, lock::Archive};
use crate::{
    arch::Arch,
    environment::{self, Environment, capture, say},
    packages,
};

const TOOLS: &[packages::Package] = &[
    ("binutils", "checking what the bundled programs need"),
    ("zstd", "compressing the bundled programs"),
];

pub(crate) const STABLE: &str = "trixie";
/// Debian's next release follows upstream, whereas [`STABLE`] has a containerd and a runc that
/// are too old for user namespaces.
const TESTING: &str = "forky";
const RUNC: &str = "bin/runc";
const LOADER: &str = "lib/ld.so";
/// The script that stands for each of the `tools` in `fallback`.
const LAUNCHER: &str = "xtask/packaging/launcher.sh";

/// The packages to take from each Debian suite, with the payload paths of their files. Each file is
/// found in its package by name. The `tools` run with the libraries in `lib`, and all other programs
/// with the host's glibc alone.
#[rustfmt::skip]
const CONTENTS: &[(&str, &[(&str, &str)])] = &[
    (TESTING, &[
        ("containerd",    "bin/containerd bin/containerd-shim-runc-v2 bin/ctr"),
        ("containernetworking-plugins", "cni/bridge cni/host-local cni/loopback cni/portmap cni/ptp"),
        ("kubectl",       "client/kubectl"),
    ]),
    (STABLE, &[
        ("drbd-utils",    "tools/drbdmeta"),
        ("e2fsprogs",     "tools/e2fsck tools/mkfs.ext4 tools/resize2fs"),
        ("libblkid1",     "lib/libblkid.so.1"),
        ("libbsd0",       "lib/libbsd.so.0"),
        ("libc6",         "lib/ld.so lib/libc.so.6"),
        ("libcom-err2",   "lib/libcom_err.so.2"),
        ("libedit2",      "lib/libedit.so.2"),
        ("libext2fs2t64", "lib/libe2p.so.2 lib/libext2fs.so.2"),
        ("libgmp10",      "lib/libgmp.so.10"),
        ("libjansson4",   "lib/libjansson.so.4"),
        ("libmd0",        "lib/libmd.so.0"),
        ("libmnl0",       "lib/libmnl.so.0"),
        ("libnftables1",  "lib/libnftables.so.1"),
        ("libnftnl11",    "lib/libnftnl.so.11"),
        ("libsmartcols1", "lib/libsmartcols.so.1"),
        ("libtinfo6",     "lib/libtinfo.so.6"),
        ("libuuid1",      "lib/libuuid.so.1"),
        ("libxtables12",  "lib/libxtables.so.12"),
        ("mount",         "tools/losetup"),
        ("nftables",      "tools/nft"),
        ("util-linux",    "tools/blkid"),
    ]),
];

/// The programs and libraries of one architecture.
struct Programs {
    /// The path in the payload, and the file.
    files: Vec<(&'static str, PathBuf)>,
    packages: Vec<Package>,
}

/// `cargo xtask bundle BINARY OUTPUT [NAME=FILE]...`
pub(crate) fn run(_environment: &Environment, arguments: &[String]) -> Result<()> {
    const USAGE: &str = "usage: cargo xtask bundle BINARY OUTPUT [NAME=FILE]...";
    let [binary, output, own @ ..] = arguments else { bail!(USAGE) };
    let own: Option<Vec<_>> = own.iter().map(|word| word.split_once('=')).collect();
    let binary = Path::new(binary);
    let arch = Arch::parse(&LinkRequirements::read(binary)?.arch)?;
    let replacements = own.context(USAGE)?;
    let archive = Archive::pinned()?;
    let mut programs = gather(&archive, arch)?;
    for (name, replacement) in replacements {
        let found = programs.files.iter_mut().find(|(path, _)| file_name(path) == name);
        found.with_context(|| format!("{name} is no bundled program"))?.1 = replacement.into();
    }
    append(&archive, &programs, binary, Path::new(output))?;
    for Package { record, .. } in programs.packages {
        say(&format!("{} {}", record.name, record.version));
    }
    Ok(())
}

/// Writes `binary` to `output` with the programs for `arch` appended. The output must not be
/// stripped afterwards.
pub(crate) fn attach(arch: Arch, binary: &Path, output: &Path) -> Result<Vec<Package>> {
    let archive = Archive::pinned()?;
    let programs = gather(&archive, arch)?;
    append(&archive, &programs, binary, output)?;
    Ok(programs.packages)
}

/// Fails unless a file runs on every system of this architecture with glibc 2.34.
pub(crate) fn check_elf(arch: Arch, file: &Path) -> Result<()> {
    // glibc loads libgcc_s itself, so every glibc package already depends on it.
    let checked = LinkRequirements::read(file)?.check_on_hosts(arch, &["libgcc_s.so.1"]);
    checked.with_context(|| file.display().to_string())
}

/// Unpacks packages of Debian's stable release into `root`, without their dependencies and scripts.
pub(crate) fn unpack_debian(arch: Arch, names: &[&str], root: &Path) -> Result<Vec<Package>> {
    let archive = Archive::pinned()?;
    let packages = describe(&archive, arch, names)?;
    packages.iter().try_for_each(|package| archive.cache.unpack(&package.record, root))?;
    Ok(packages)
}

fn describe(archive: &Archive, arch: Arch, names: &[&str]) -> Result<Vec<Package>> {
    let suite = archive.suite(STABLE, arch)?;
    names.iter().map(|name| licences::describe(&archive.cache, suite, name)).collect()
}

/// Downloads or compiles all files, and verifies that they will run.
fn gather(archive: &Archive, arch: Arch) -> Result<Programs> {
    packages::ensure(TOOLS)?;
    let cache = &archive.cache;
    let mut files = vec![(RUNC, runc::build(archive, arch)?)];
    let mut packages = Vec::new();
    for (suite, name) in runc::inputs() {
        packages.push(licences::describe(cache, archive.suite(suite, arch)?, name)?);
    }
    for (suite, rows) in CONTENTS {
        for (name, paths) in *rows {
            let package = licences::describe(cache, archive.suite(suite, arch)?, name)?;
            let root = cache.unpacked(&package.record)?;
            for path in paths.split(' ') {
                let name = if path == LOADER { arch.loader() } else { file_name(path) };
                files.push((path, find(&root, name)?));
            }
            packages.push(package);
        }
    }
    let mut libraries = vec![arch.loader()];
    libraries.extend(files.iter().filter_map(|(path, _)| path.strip_prefix("lib/")));
    for (path, file) in &files {
        let needs = LinkRequirements::read(file)?;
        let checked = match path.split('/').next() {
            Some("lib" | "tools") => needs.check_among(arch, &libraries),
            _ if *path == RUNC => needs.check_among(arch, &[]),
            _ => needs.check_on_hosts(arch, &[]),
        };
        checked.context(*path)?;
    }
    Ok(Programs { files, packages })
}

fn append(archive: &Archive, programs: &Programs, binary: &Path, output: &Path) -> Result<()> {
    let launcher = environment::root()?.join(LAUNCHER);
    let mut payload = payload::Payload::default();
    for (path, file) in &programs.files {
        payload.add(&archive.cache, path, file)?;
        if let Some(name) = path.strip_prefix("tools/") {
            payload.add(&archive.cache, &format!("fallback/{name}"), &launcher)?;
        }
    }
    payload.append(binary, output)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Finds a program or library in an unpacked package. Its directory differs by suite and
/// architecture.
fn find(root: &Path, name: &str) -> Result<PathBuf> {
    let root = root.canonicalize()?;
    let entries = walkdir::WalkDir::new(&root).sort_by_file_name().min_depth(1).into_iter();
    entries
        .filter_entry(|entry| entry.file_name() != "share" && entry.file_name() != "etc")
        .flatten()
        .filter(|entry| entry.file_name() == name)
        .filter_map(|entry| entry.path().canonicalize().ok())
        .find(|file| file.is_file() && file.starts_with(&root))
        .with_context(|| format!("the package in {} has no {name}", root.display()))
}

pub(crate) fn sha256(file: &Path) -> Result<String> {
    let opened = fs::File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
    let line = capture(Command::new("sha256sum").stdin(opened))?;
    Ok(line.chars().take(64).collect())
}
