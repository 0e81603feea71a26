//! The licences of the product and of every crate that is linked into it.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use walkdir::WalkDir;

use crate::{
    arch::Arch,
    environment::{Environment, capture},
};

/// How names of files with licences begin.
const LICENCE_FILES: &[&str] = &["licen", "copying", "copyright", "notice", "unlicense"];

/// The notice for the libraries that the compilers link statically.
const TOOLCHAIN: &str = "
Rust's standard library: MIT OR Apache-2.0 https://github.com/rust-lang/rust

libstdc++: GPL-3.0-or-later WITH GCC-exception-3.1 https://sources.debian.org/src/gcc-12/

glibc, in the programs of the built-in images: LGPL-2.1-or-later https://sources.debian.org/src/glibc/
";

/// A crate of others that the product is compiled from.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Crate {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The licence as its manifest names it.
    pub(crate) licence: String,
    repository: String,
    directory: PathBuf,
}

pub(crate) fn crates(environment: &Environment, arch: Arch) -> Result<Vec<Crate>> {
    let tree = ["tree", "--locked", "--package=kontiki-cli", "--edges=normal", "--prefix=none"];
    let mut tree = environment.cargo(tree);
    tree.arg(format!("--target={}-unknown-linux-gnu", arch.machine()));
    let tree = capture(tree.arg("--format={p}|{l}|{r}|"))?;
    let metadata =
        capture(&mut environment.cargo(["metadata", "--locked", "--format-version", "1"]))?;
    let directories: BTreeMap<&str, &str> = directories(&metadata).collect();
    let mut lines: Vec<&str> = tree.lines().collect();
    lines.sort_unstable();
    let mut crates = Vec::from_iter(lines.iter().filter_map(|line| parse(line, &directories)));
    crates.dedup();
    Ok(crates)
}

/// The package's `copyright` file.
pub(super) fn text(environment: &Environment, arch: Arch) -> Result<String> {
    let own =
        fs::read_to_string(environment.root.join("LICENSE")).context("cannot read LICENSE")?;
    let mut text = format!("Kontiki is licensed under Apache-2.0:\n\n{own}\nIt contains:\n");
    text.push_str(TOOLCHAIN);
    // Most crates bring the same few texts.
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for Crate { name, version, licence, repository, directory } in crates(environment, arch)? {
        let package = format!("{name}-{version}");
        text.push_str(&format!("\n{package}: {licence} {repository}\n"));
        for (name, licence) in licences(&directory)? {
            let title = format!("{package}/{name}");
            match texts.get(&licence) {
                Some(first) => text.push_str(&format!("  {name} is the same as {first}\n")),
                None => {
                    text.push_str(&format!("\n--- {title}\n{licence}\n---\n"));
                    texts.insert(licence, title);
                }
            }
        }
    }
    Ok(text)
}

/// Returns the directory name (`NAME-VERSION`) and path of each package in cargo's metadata.
fn directories(metadata: &str) -> impl Iterator<Item = (&str, &str)> {
    metadata.split("\"manifest_path\":\"").filter_map(|rest| {
        let directory = rest.split('"').next()?.strip_suffix("/Cargo.toml")?;
        Some((directory.rsplit_once('/')?.1, directory))
    })
}

/// Reads a line of `cargo tree`. Returns `None` for a workspace crate.
fn parse(line: &str, directories: &BTreeMap<&str, &str>) -> Option<Crate> {
    let mut fields = line.split('|');
    let mut words = fields.next()?.split_whitespace();
    let name = words.next()?.to_owned();
    let version = words.next()?.strip_prefix('v')?.to_owned();
    let directory = directories.get(format!("{name}-{version}").as_str())?.into();
    let licence = fields.next()?.to_owned();
    Some(Crate { name, version, licence, repository: fields.next()?.to_owned(), directory })
}

/// Returns the licences in a crate's directory and in the directories of its vendored code.
fn licences(directory: &Path) -> Result<Vec<(String, String)>> {
    let mut licences = Vec::new();
    for entry in WalkDir::new(directory).max_depth(2).sort_by_file_name() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.file_type().is_file() && LICENCE_FILES.iter().any(|start| name.starts_with(start))
        {
            let text = String::from_utf8_lossy(&fs::read(entry.path())?).into_owned();
            let name = entry.path().strip_prefix(directory)?.display().to_string();
            licences.push((name, text.trim().to_owned()));
        }
    }
    Ok(licences)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_are_found_by_name_and_version() {
        let metadata =
            r#"{"manifest_path":"/r/tar-0.4.46/Cargo.toml"},{"manifest_path":"/c/api/Cargo.toml"}"#;
        let directories: BTreeMap<&str, &str> = directories(metadata).collect();
        let found = parse("tar v0.4.46|MIT|https://tar| (*)", &directories).unwrap();
        assert_eq!(
            [&found.version, &found.licence, &found.repository],
            ["0.4.46", "MIT", "https://tar"]
        );
        assert_eq!(found.directory, Path::new("/r/tar-0.4.46"));
        assert_eq!(parse("kontiki-api v0.1.0 (/c/api)|||", &directories), None);
    }
}
