//! Compiles RocksDB from the sources that its crate brings, many files at a time.
//!
//! This is a unity build, because the compiler otherwise spends most of its time parsing the same
//! headers for each of RocksDB's 342 files. In a copy of the crate, the source list is replaced by
//! a few files that each include many of the originals. Macro definitions and other flags still
//! come from the crate's build script.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Child,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use walkdir::WalkDir;

use crate::{
    arch::Arch,
    cross,
    environment::{Environment, describe, say},
    library::ROCKSDB,
};

/// Clang at `-O2`, the level of RocksDB's own Makefile, compiles in 70 % of the time of GCC at
/// `-O3`.
const COMPILER: &str = "clang++";
const OPT_LEVEL: &str = "2";
/// The number of original files in each combined file.
const FILES_EACH: usize = 48;
/// Directories whose sources are left out. Code that calls into one of them fails to link.
const UNUSED: &[&str] = &[
    "tools/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/persistent_cache/",
    "utilities/transactions/",
];
/// The only file in [`UNUSED`] that the database itself calls.
const USED: &str = "utilities/transactions/snapshot_checker.cc";
/// The crate's list of what to compile.
const LIST: &str = "rocksdb_lib_sources.txt";
/// A source file that the crate's build script replaces with its own version, so it is left out of
/// the combined files.
const REPLACED: &str = "util/build_version.cc";
/// The interval at which the compiled parts are counted.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Compiles the library in `scratch` and returns where it is.
pub(super) fn compile(
    environment: &Environment,
    arch: Arch,
    original: &Path,
    scratch: &Path,
) -> Result<PathBuf> {
    let copy = scratch.join("package");
    let parts = prepare(original, &copy)
        .with_context(|| format!("cannot prepare RocksDB's sources in {}", copy.display()))?;
    // The workspace's lock file pins the versions of the build script's dependencies.
    fs::copy(environment.root.join("Cargo.lock"), copy.join("Cargo.lock"))?;
    let target = scratch.join("target");
    let mut command = environment.cargo(["build", "--release", "--no-default-features"]);
    command
        .args(["--features", "bindgen-runtime,lz4", "--manifest-path"])
        .arg(copy.join("Cargo.toml"))
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", OPT_LEVEL)
        .env("CXX", COMPILER)
        // This forces a build, even if cargo's configuration still names an earlier prebuilt
        // library.
        .env("ROCKSDB_COMPILE", "1");
    if arch == Arch::Arm64 {
        // RocksDB checks for CPU support before it uses these instructions for checksums.
        command.env("CXXFLAGS", "-march=armv8-a+crc+crypto");
    }
    if arch.is_foreign() {
        cross::configure(&mut command)?;
    }
    let text = describe(&command);
    let mut child = command.spawn().with_context(|| format!("cannot start `{text}`"))?;
    watch(&mut child, &target, parts)?;
    let status = child.wait().with_context(|| format!("cannot wait for `{text}`"))?;
    if !status.success() {
        bail!(
            "`{text}` failed: {status}; a RocksDB of your own can be linked by setting \
             ROCKSDB_LIB_DIR to the folder of its {}",
            ROCKSDB.file
        );
    }
    find(&target, |name| name == ROCKSDB.file)
        .next()
        .with_context(|| format!("no {} in {}", ROCKSDB.file, target.display()))
}

/// Makes a copy of the package with combined sources, and returns the number of combined files. The
/// original files are symlinked, not copied.
fn prepare(original: &Path, copy: &Path) -> Result<usize> {
    let sources = copy.join("rocksdb");
    fs::create_dir_all(&sources)?;
    for entry in fs::read_dir(original)? {
        let name = entry?.file_name();
        if name != "rocksdb" && name != LIST && name != "Cargo.lock" && name != "Cargo.toml.orig" {
            symlink(original.join(&name), copy.join(&name))?;
        }
    }
    for entry in fs::read_dir(original.join("rocksdb"))? {
        let name = entry?.file_name();
        symlink(original.join("rocksdb").join(&name), sources.join(&name))?;
    }
    let combined = combine(&fs::read_to_string(original.join(LIST))?);
    let mut list = String::new();
    for (number, text) in combined.iter().enumerate() {
        let name = format!("combined_{number:02}.cc");
        fs::write(sources.join(&name), text)?;
        list.push_str(&name);
        list.push('\n');
    }
    fs::write(copy.join(LIST), list)?;
    Ok(combined.len())
}

/// Returns the contents of the combined files, which `#include` the needed sources of the crate's
/// `list`.
fn combine(list: &str) -> Vec<String> {
    let is_needed = |file: &&str| {
        let is_unused = UNUSED.iter().any(|directory| file.starts_with(directory));
        !file.is_empty() && *file != REPLACED && (!is_unused || *file == USED)
    };
    let files: Vec<&str> = list.lines().map(str::trim).filter(is_needed).collect();
    files
        .chunks(FILES_EACH)
        .map(|chunk| chunk.iter().map(|file| format!("#include \"{file}\"\n")).collect())
        .collect()
}

/// Prints the number of compiled parts whenever it grows, until the build exits.
fn watch(child: &mut Child, target: &Path, parts: usize) -> Result<()> {
    let mut printed = 0;
    while child.try_wait().context("cannot ask for the compiler")?.is_none() {
        let done = find(target, |name| name.contains("combined_") && name.ends_with(".o")).count();
        if done > printed {
            printed = done;
            say(&format!("RocksDB: {done} of {parts} parts compiled"));
        }
        thread::sleep(PROGRESS_EVERY);
    }
    Ok(())
}

fn find(directory: &Path, wanted: fn(&str) -> bool) -> impl Iterator<Item = PathBuf> {
    WalkDir::new(directory)
        .into_iter()
        .filter_map(Result::ok)
        .filter(move |entry| entry.file_name().to_str().is_some_and(wanted))
        .map(walkdir::DirEntry::into_path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_needed_source_is_included_once() {
        let list: String = (0..100).map(|n| format!("db/file_{n}.cc \n")).collect();
        let combined = combine(&format!("{list}{REPLACED}\n\ntools/dump/db_dump_tool.cc\n"));
        assert_eq!(combined.len(), 3);
        let lines: Vec<&str> = combined.iter().flat_map(|text| text.lines()).collect();
        assert_eq!(lines.len(), 100);
        assert_eq!(lines[99], "#include \"db/file_99.cc\"");
    }
}
