//! A minimal Debian in a directory, into which a test installs the package.
//!
//! It holds Debian's smallest system, and the archives of what the package depends on: the test
//! installs from them and needs no network.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Context, Result};

use crate::{
    environment::{Environment, capture, say},
    packages::{RUN_DEPENDENCIES, is_root},
};

/// Directory in the cache. `tests/lab/tests/package.rs` looks for it there.
const DIRECTORY: &str = "bare-root";

/// Creates the directory if it does not exist.
pub(crate) fn ensure(environment: &Environment) -> Result<()> {
    let directory = environment.cache.join(DIRECTORY);
    if directory.exists() {
        return Ok(());
    }
    if !is_root() {
        say("the tests that need root will fail; `--skip root` leaves them out");
        return Ok(());
    }
    fs::create_dir_all(&environment.cache)?;
    let lock = File::create(environment.cache.join("bare-root.lock"))?;
    lock.lock().context("cannot lock the bare root")?;
    if directory.exists() {
        return Ok(()); // Another process made it while this one waited.
    }
    say("installing a minimal Debian to test the package in; this happens once on a machine");
    let partial = environment.cache.join("bare-root.partial");
    if partial.exists() {
        fs::remove_dir_all(&partial).context("cannot remove an unfinished bare root")?;
    }
    let (mirror, suite) = mirror()?;
    let mut debootstrap = Command::new("debootstrap");
    capture(debootstrap.arg("--variant=minbase").arg(suite).arg(&partial).arg(mirror))?;
    download(&partial, &[])?;
    // The rename makes the directory appear whole or not at all.
    fs::rename(&partial, &directory).context("cannot put the bare root in its place")
}

/// Adds the archives of further packages, for a test that installs the package of another release.
pub(crate) fn ensure_archives(environment: &Environment, packages: &[&str]) -> Result<()> {
    ensure(environment)?;
    let root = environment.cache.join(DIRECTORY);
    // Archives that are there need no network. Missing ones may have been replaced on the mirror
    // since the indexes were fetched.
    download(&root, packages)
        .or_else(|_| {
            capture(Command::new("chroot").arg(&root).args(["apt-get", "update"]))?;
            download(&root, packages)
        })
        .with_context(|| {
            let names = packages.join(", ");
            format!("cannot download {names}; remove {} to have it made anew", root.display())
        })
}

/// Address and suite of the machine's own Debian mirror.
fn mirror() -> Result<(String, String)> {
    let format = "$(REPO_URI) $(RELEASE) $(COMPONENT)";
    let targets = capture(Command::new("apt-get").args(["indextargets", "--format", format]))?;
    parse_mirror(&targets).context("apt knows no Debian mirror with the component main")
}

/// Returns the first base repository, skipping suites such as `-updates` and `-security`.
fn parse_mirror(targets: &str) -> Option<(String, String)> {
    targets.lines().find_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let [mirror, suite, "main"] = words[..] else { return None };
        let is_base = mirror.trim_end_matches('/').ends_with("/debian") && !suite.contains('-');
        is_base.then(|| (mirror.to_owned(), suite.to_owned()))
    })
}

/// Downloads what the package depends on, and `further` packages, without installing them.
fn download(root: &Path, further: &[&str]) -> Result<()> {
    let mut command = Command::new("chroot");
    command.arg(root).args(["apt-get", "install", "--download-only", "--yes"]);
    capture(command.arg("--no-install-recommends").args(RUN_DEPENDENCIES).args(further)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additions_and_other_repositories_are_no_mirrors() {
        let targets = "https://deb.example.com/node/ nodistro main\n\
                       http://mirror/debian-security/ bookworm-security main\n\
                       http://mirror/debian/ bookworm-updates main\n\
                       http://mirror/debian/ bookworm main\n";
        let expected = ("http://mirror/debian/".to_owned(), "bookworm".to_owned());
        assert_eq!(parse_mirror(targets), Some(expected));
    }
}
