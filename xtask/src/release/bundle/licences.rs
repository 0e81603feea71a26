//! The licences of a Debian package, and of the Go modules that are compiled into it.

use std::{
    fs,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use super::debian::{Cache, Record, Source, Suite};

/// Debian's notices refer to the texts in this directory.
const COMMON: &str = "/usr/share/common-licenses";

/// A package from which a release takes files.
#[derive(Clone, Debug)]
pub(crate) struct Package {
    pub(crate) record: Record,
    pub(crate) suite: &'static str,
    /// The licences of the package and of the code that is compiled into it.
    pub(crate) licence: String,
}

impl Package {
    pub(crate) fn address_of_sources(&self) -> String {
        address(&self.record.source)
    }
}

/// Collects the licences of a package.
pub(super) fn describe(cache: &Cache, suite: &Suite, name: &str) -> Result<Package> {
    let record = suite.take(name)?;
    let mut licence = notices(cache, record)?;
    // A package has no notices of its own if its documentation directory links to another
    // package's.
    let own = licence.is_empty().then_some(&record.source);
    for source in own.into_iter().chain(&record.built_using) {
        licence += &format!("\n--- {} {}, from {}\n\n", source.0, source.1, address(source));
        // The suite may have dropped the source package since the build. Then only its address is
        // known.
        for package in suite.built_from(&source.0) {
            let text = notices(cache, suite.take(package)?)?;
            if !text.is_empty() {
                licence += &text;
                break;
            }
        }
    }
    let mut common: Vec<_> = fs::read_dir(COMMON)?.flatten().map(|entry| entry.path()).collect();
    common.retain(|path| licence.contains(&*path.to_string_lossy()));
    common.sort();
    for path in common {
        licence += &format!("\n--- {}\n\n{}", path.display(), fs::read_to_string(&path)?);
    }
    Ok(Package { record: record.clone(), suite: suite.name, licence })
}

/// Returns the URL of a source package in the archive where Debian keeps every version.
fn address((name, version): &Source) -> String {
    let version = version.replace(':', "%3A").replace('+', "%2B");
    format!("https://snapshot.debian.org/package/{name}/{version}/")
}

/// Returns the files `copyright` and `NOTICE` of a package.
fn notices(cache: &Cache, record: &Record) -> Result<String> {
    let deb = cache.deb(record)?;
    let kept = deb.with_extension("notices");
    if !kept.exists() {
        let mut dpkg = Command::new("dpkg-deb");
        let mut dpkg = dpkg.arg("--fsys-tarfile").arg(&deb).stdout(Stdio::piped()).spawn()?;
        // tar's exit status is ignored: it fails if either file is missing, but still prints the
        // other.
        let found = Command::new("tar")
            .args(["--extract", "--to-stdout", "--ignore-zeros", "--wildcards"])
            .args(["./usr/share/doc/*/copyright", "./usr/share/doc/*/NOTICE"])
            .stdin(dpkg.stdout.take().context("dpkg-deb has no output")?)
            .output();
        ensure!(dpkg.wait()?.success(), "cannot read {}", deb.display());
        let partial = cache.scratch()?.join("notices");
        fs::write(&partial, found?.stdout)?;
        fs::rename(partial, &kept)?;
    }
    Ok(String::from_utf8_lossy(&fs::read(kept)?).into_owned())
}
