//! Appends the programs that a node runs to a `kontiki` binary, from Debian's current packages.
//! `ops/bundle` unpacks them.

mod debian;
mod elf;
mod licences;
mod payload;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

use self::debian::{Cache, Suite};
use crate::{
    environment::{Environment, capture, say},
    packages,
};

const TOOLS: &[packages::Package] = &[
    ("binutils", "checking what the bundled programs need"),
    ("debian-archive-keyring", "the signatures of the bundled packages"),
    ("patchelf", "the path of the bundled libraries"),
    ("zstd", "compressing the bundled programs"),
];

/// The packages to take from each Debian suite, with the payload paths of their files. Each file is
/// found in its package by name.
///
/// Programs that are exposed to containers come from Debian's next release, which follows upstream.
/// `nft` 1.0.6 of bookworm crashes on a host where a later version has created a set. The rest is
/// from bookworm, because later builds use functions that glibc 2.34 lacks.
#[rustfmt::skip]
const CONTENTS: &[(&str, &[(&str, &str)])] = &[
    ("forky", &[
        ("containerd",    "bin/containerd bin/containerd-shim-runc-v2 bin/ctr"),
        ("containernetworking-plugins", "cni/bridge cni/host-local cni/loopback cni/portmap cni/ptp"),
        ("kubectl",       "client/kubectl"),
        ("libseccomp2",   "lib/libseccomp.so.2"),
        ("runc",          "bin/runc"),
    ]),
    ("trixie", &[
        ("libgmp10",      "lib/libgmp.so.10"),
        ("libjansson4",   "lib/libjansson.so.4"),
        ("libmnl0",       "lib/libmnl.so.0"),
        ("libnftables1",  "lib/libnftables.so.1"),
        ("libnftnl11",    "lib/libnftnl.so.11"),
        ("libxtables12",  "lib/libxtables.so.12"),
        ("nftables",      "fallback/nft"),
    ]),
    ("bookworm", &[
        ("drbd-utils",    "fallback/drbdmeta"),
        ("e2fsprogs",     "fallback/e2fsck fallback/mkfs.ext4 fallback/resize2fs"),
        ("libblkid1",     "lib/libblkid.so.1"),
        ("libbsd0",       "lib/libbsd.so.0"),
        ("libcom-err2",   "lib/libcom_err.so.2"),
        ("libedit2",      "lib/libedit.so.2"),
        ("libext2fs2",    "lib/libe2p.so.2 lib/libext2fs.so.2"),
        ("libmd0",        "lib/libmd.so.0"),
        ("libsmartcols1", "lib/libsmartcols.so.1"),
        ("libtinfo6",     "lib/libtinfo.so.6"),
        ("libuuid1",      "lib/libuuid.so.1"),
        ("mount",         "fallback/losetup"),
        ("util-linux",    "fallback/blkid"),
    ]),
];

/// A package from which a release takes files.
#[derive(Clone, Debug)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The URL of the package's sources.
    pub(crate) source: String,
    /// The licences of the package and of the code that is compiled into it.
    pub(crate) licence: String,
}

/// `cargo xtask bundle BINARY OUTPUT [NAME=FILE]...`
pub(crate) fn run(_environment: &Environment, arguments: &[String]) -> Result<()> {
    const USAGE: &str = "usage: cargo xtask bundle BINARY OUTPUT [NAME=FILE]...";
    let [binary, output, own @ ..] = arguments else { bail!(USAGE) };
    let own: Option<Vec<_>> = own.iter().map(|word| word.split_once('=')).collect();
    let binary = Path::new(binary);
    let own = own.context(USAGE)?;
    let arch = elf::LinkRequirements::read(binary)?.arch;
    for package in attach_with(&arch, binary, Path::new(output), &own)? {
        say(&format!("{} {}", package.name, package.version));
    }
    Ok(())
}

/// Writes `binary` to `output` with the programs for `arch` appended. The output must not be
/// stripped afterwards.
pub(crate) fn attach(arch: &str, binary: &Path, output: &Path) -> Result<Vec<Package>> {
    attach_with(arch, binary, output, &[])
}

/// Fails unless a file runs on every system of this architecture with glibc 2.34.
pub(crate) fn check_elf(arch: &str, file: &Path) -> Result<()> {
    // glibc loads libgcc_s itself, so every glibc package already depends on it.
    let checked = elf::LinkRequirements::read(file)?.check(arch, &["libgcc_s.so.1"]);
    checked.with_context(|| file.display().to_string())
}

/// Unpacks these packages into `root`, without their dependencies and scripts.
pub(crate) fn unpack_debian(
    arch: &str,
    suite: &str,
    packages: &[&str],
    root: &Path,
) -> Result<Vec<Package>> {
    let cache = Cache::lock()?;
    let suite = Suite::update(&cache, suite, arch)?;
    fs::create_dir_all(root)?;
    let unpack = |record| {
        capture(Command::new("dpkg-deb").arg("--extract").arg(cache.deb(record)).arg(root))?;
        licences::describe(&cache, &suite, record)
    };
    suite.download(&cache, packages)?.into_iter().map(unpack).collect()
}

/// Like [`attach`], but `own` maps program names to files that replace Debian's versions.
fn attach_with(
    arch: &str,
    binary: &Path,
    output: &Path,
    own: &[(&str, &str)],
) -> Result<Vec<Package>> {
    for (name, _) in own {
        ensure!(paths().any(|path| file_name(path) == *name), "{name} is no bundled program");
    }
    packages::ensure(TOOLS)?;
    let cache = Cache::lock()?;
    let mut described = Vec::new();
    let mut payload = payload::Payload::default();
    for (suite, rows) in CONTENTS {
        let suite = Suite::update(&cache, suite, arch)?;
        let names: Vec<&str> = rows.iter().map(|(name, _)| *name).collect();
        for (record, (_, paths)) in suite.download(&cache, &names)?.into_iter().zip(*rows) {
            let root = cache.unpacked(record)?;
            let mut package = licences::describe(&cache, &suite, record)?;
            for path in paths.split(' ') {
                let source = match own.iter().find(|(name, _)| *name == file_name(path)) {
                    Some((_, file)) => PathBuf::from(file),
                    None => find(&root, file_name(path))?,
                };
                let copy = cache.scratch()?.join(file_name(path));
                fs::copy(&source, &copy).with_context(|| format!("copy {}", source.display()))?;
                let changes = adapt(arch, path, &copy).context(path)?;
                package.licence.insert_str(0, &changes);
                payload.add(&cache, path, &copy)?;
            }
            described.push(package);
        }
    }
    payload.append(binary, output)?;
    Ok(described)
}

/// Makes a file run on glibc 2.34 with the bundled libraries, and verifies the result. Returns a
/// notice of the changes, which some licences ask for.
fn adapt(arch: &str, path: &str, file: &Path) -> Result<String> {
    let name = file_name(path);
    let mut changes = String::new();
    let mut bytes = fs::read(file)?;
    if elf::use_functions_before_c23(&mut bytes).context("it is no 64-bit ELF file")? {
        fs::write(file, bytes)?;
        changes += &format!("Changed in {name}: it calls strtol and scanf as before C23.\n");
    }
    // Only programs get an RPATH. It also applies to the libraries that they load, but does not
    // leak to child processes.
    if !path.starts_with("lib/")
        && elf::LinkRequirements::read(file)?.outside_glibc().next().is_some()
    {
        let mut patchelf = Command::new("patchelf");
        capture(
            patchelf.args(["--force-rpath", "--set-rpath", &payload::placeholder()]).arg(file),
        )?;
        changes += &format!("Changed in {name}: its RPATH names the bundled libraries.\n");
    }
    // These programs must not need the bundled libraries: clients run without being unpacked, and
    // third-party pod networks copy the CNI plugins elsewhere.
    let stands_alone = path.starts_with("client/") || path.starts_with("cni/");
    let libraries = paths().filter_map(|path| path.strip_prefix("lib/")).filter(|_| !stands_alone);
    elf::LinkRequirements::read(file)?.check(arch, &libraries.collect::<Vec<_>>())?;
    Ok(changes)
}

fn paths() -> impl Iterator<Item = &'static str> {
    CONTENTS.iter().flat_map(|(_, rows)| *rows).flat_map(|(_, paths)| paths.split(' '))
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

pub(super) fn sha256(file: &Path) -> Result<String> {
    let line = capture(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
    Ok(line.chars().take(64).collect())
}
