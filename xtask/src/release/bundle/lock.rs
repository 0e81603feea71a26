//! The lock file, which pins every Debian package that a release takes anything from.
//!
//! An update does the work of a release with Debian's current index, and notes which packages that
//! has asked for. So no second list has to be kept in step with the code.

use std::{collections::BTreeMap, fs, process::Command};

use anyhow::{Context, Result, ensure};

use super::{
    STABLE, TESTING,
    debian::{Cache, Record, Suite, field},
    runc,
};
use crate::{
    arch::Arch,
    environment::{self, Environment, capture, say},
    packages,
    release::image,
};

const FILE: &str = "xtask/packaging/debian.lock";
const HEADER: &str = "# The Debian packages of a release. `cargo xtask lock` writes this file.\n";
const ARCHES: [Arch; 2] = [Arch::Amd64, Arch::Arm64];

/// The packages that a release may use, and their cache.
pub(super) struct Archive {
    pub(super) cache: Cache,
    suites: Vec<Suite>,
}

impl Archive {
    pub(super) fn pinned() -> Result<Archive> {
        let path = environment::root()?.join(FILE);
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {FILE}"))?;
        Archive::new(|_, name, arch| Ok(Suite::new(name, arch, parse(&text, name, arch)?)))
    }

    fn new(read: impl Fn(&Cache, &'static str, &'static str) -> Result<Suite>) -> Result<Archive> {
        let cache = Cache::lock()?;
        let mut suites = Vec::new();
        for name in [STABLE, TESTING] {
            for arch in ARCHES {
                suites.push(read(&cache, name, arch.name())?);
            }
        }
        Ok(Archive { cache, suites })
    }

    pub(super) fn suite(&self, name: &str, arch: Arch) -> Result<&Suite> {
        let is_wanted = |suite: &&Suite| suite.name == name && suite.arch == arch.name();
        self.suites.iter().find(is_wanted).with_context(|| format!("{name} is no known suite"))
    }
}

/// `cargo xtask lock`: pins the current versions, once they have passed the checks of a release.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    ensure!(arguments.is_empty(), "usage: cargo xtask lock");
    packages::ensure(&[("debian-archive-keyring", "the signatures of Debian's packages")])?;
    let archive = Archive::new(Suite::current)?;
    for arch in ARCHES {
        super::gather(&archive, arch)?;
        super::describe(&archive, arch, &image::PACKAGES)?;
        archive.suite(TESTING, arch)?.take(runc::COMPILER)?;
    }
    // Packages for all architectures are in several suites, and stand here once.
    let mut paragraphs = BTreeMap::new();
    for suite in &archive.suites {
        for record in suite.taken() {
            let file = fs::File::open(archive.cache.deb(record)?)?;
            let sha1 = capture(Command::new("sha1sum").stdin(file))?.chars().take(40).collect();
            let pinned = Record { sha1: Some(sha1), ..record.clone() };
            let key = (&record.name, suite.name, &record.arch);
            paragraphs.insert(key, paragraph(suite.name, &pinned));
        }
    }
    say(&format!("pinned {} packages in {FILE}", paragraphs.len()));
    let text: String = paragraphs.into_values().collect();
    fs::write(environment.root.join(FILE), format!("{HEADER}{text}"))
        .with_context(|| format!("cannot write {FILE}"))
}

fn paragraph(suite: &str, record: &Record) -> String {
    let Record { name, version, arch, source, built_using, sha256, size, filename, sha1 } = record;
    let mut text = format!(
        "\nPackage: {name}\nSuite: {suite}\nArchitecture: {arch}\nVersion: {version}\n\
         Source: {} ({})\nFilename: {filename}\nSize: {size}\nSHA256: {sha256}\n",
        source.0, source.1
    );
    text.extend(sha1.iter().map(|sha1| format!("SHA1: {sha1}\n")));
    if !built_using.is_empty() {
        let sources = built_using.iter().map(|(name, version)| format!("{name} (= {version})"));
        text += &format!("Built-Using: {}\n", Vec::from_iter(sources).join(", "));
    }
    text
}

/// Returns the packages of a suite that serve this architecture.
fn parse(text: &str, suite: &str, arch: &str) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for paragraph in text.split("\n\n").filter(|one| field(one, "Suite") == Some(suite)) {
        let record = Record::parse(paragraph)
            .with_context(|| format!("{FILE} has an incomplete entry:\n{paragraph}"))?;
        if record.arch == arch || record.arch == "all" {
            records.push(record);
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::{super::CONTENTS, *};

    fn text() -> String {
        fs::read_to_string(environment::root().unwrap().join(FILE)).unwrap()
    }

    #[test]
    fn every_named_package_is_pinned_for_both_architectures() {
        let text = text();
        let mut wanted = Vec::from(image::PACKAGES.map(|name| (STABLE, name)));
        wanted.extend(runc::inputs().chain([(TESTING, runc::COMPILER)]));
        for (suite, rows) in CONTENTS {
            wanted.extend(rows.iter().map(|(name, _)| (*suite, *name)));
        }
        for arch in ARCHES.map(Arch::name) {
            for (name, package) in &wanted {
                let suite = Suite::new(name, arch, parse(&text, name, arch).unwrap());
                assert!(suite.take(package).unwrap().sha1.is_some(), "{package}");
            }
        }
    }

    #[test]
    fn an_entry_is_written_as_it_was_read() {
        let text = text();
        for record in parse(&text, TESTING, "arm64").unwrap() {
            assert!(text.contains(&paragraph(TESTING, &record)), "{record:?}");
        }
        assert!(parse("Package: a\nSuite: b", "b", "amd64").is_err());
    }
}
