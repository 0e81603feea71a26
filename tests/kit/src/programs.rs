//! Finds the programs that tests run. A missing program is an error: a test that cannot run fails.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// Where the Google Cloud SDK keeps one kubectl for each of several versions.
const CLOUD_SDK: &str = "/usr/lib/google-cloud-sdk/bin";

/// Returns a binary of the workspace, from the same build as the running test.
pub fn built(name: &str) -> Result<PathBuf> {
    let test = std::env::current_exe().context("cannot find the test's own file")?;
    // Cargo puts the binaries into the profile's folder, and tests somewhere below it.
    let mut candidates = test.ancestors().skip(1).map(|directory| directory.join(name));
    let binary = candidates.find(|path| path.is_file());
    binary.with_context(|| format!("{name} is not built; run `cargo xtask test`"))
}

/// Returns a file or directory that `cargo xtask setup` has put into its cache.
pub fn installed(name: &str) -> Result<PathBuf> {
    let cache = match std::env::var_os("XDG_CACHE_HOME") {
        Some(directory) => PathBuf::from(directory),
        None => Path::new(&std::env::var_os("HOME").context("HOME is not set")?).join(".cache"),
    };
    let path = cache.join("kontiki").join(name);
    ensure!(path.exists(), "{} is missing; run `cargo xtask setup` as root", path.display());
    Ok(path)
}

/// Returns the Python that has the Kubernetes client and gRPC.
pub fn python() -> Result<PathBuf> {
    installed("python/bin/python")
}

/// A kubectl of this machine.
#[derive(Clone, Debug)]
pub struct Kubectl {
    pub program: PathBuf,
    /// The version, such as `1.33`.
    pub version: String,
    /// The minor version, such as 33 for 1.33.
    pub minor: u32,
}

/// Returns the kubectl that set-up has installed, or else the first on the path.
pub fn kubectl() -> Result<PathBuf> {
    own_and_on_path()
        .next()
        .context("there is no kubectl; run `cargo xtask setup`, or test with `--skip kubectl`")
}

/// Returns up to `count` kubectl versions, evenly spread from the oldest installed to the newest.
/// `KONTIKI_KUBECTLS` overrides the choice with `all` or a list such as `1.29,1.30`.
pub fn kubectls(count: usize) -> Result<Vec<Kubectl>> {
    kubectl()?;
    let sdk = fs::read_dir(CLOUD_SDK).into_iter().flatten().flatten();
    let sdk = sdk.filter(|entry| entry.file_name().to_string_lossy().starts_with("kubectl.1."));
    let programs = sdk.map(|entry| entry.path()).chain(own_and_on_path());
    let mut found: Vec<Kubectl> = programs.filter_map(with_version).collect();
    found.sort_by_key(|kubectl| kubectl.minor);
    found.dedup_by_key(|kubectl| kubectl.minor);
    let minors: Vec<u32> = found.iter().map(|kubectl| kubectl.minor).collect();
    let wanted = std::env::var("KONTIKI_KUBECTLS").unwrap_or_default();
    let chosen = choose(&minors, &wanted, count);
    found.retain(|kubectl| chosen.contains(&kubectl.minor));
    ensure!(!found.is_empty(), "KONTIKI_KUBECTLS={wanted} names none of the versions {minors:?}");
    Ok(found)
}

fn own_and_on_path() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path: Vec<PathBuf> =
        std::env::split_paths(&path).map(|directory| directory.join("kubectl")).collect();
    installed("kubectl/bin/kubectl").into_iter().chain(on_path).filter(|path| path.is_file())
}

fn with_version(program: PathBuf) -> Option<Kubectl> {
    let output = Command::new(&program).args(["version", "--client"]).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let minor: u32 = text.split_once("v1.")?.1.split('.').next()?.parse().ok()?;
    Some(Kubectl { program, version: format!("1.{minor}"), minor })
}

/// Selects from the sorted minor versions either the versions that `wanted` names, or `count`
/// evenly spaced versions.
fn choose(minors: &[u32], wanted: &str, count: usize) -> Vec<u32> {
    let last = minors.len().saturating_sub(1);
    let steps = count.saturating_sub(1).max(1);
    let is_chosen = |(index, minor): &(usize, u32)| match wanted {
        "" => (0..count).any(|step| last - step * last / steps == *index),
        "all" => true,
        list => list.split(',').any(|version| version == format!("1.{minor}")),
    };
    minors.iter().copied().enumerate().filter(is_chosen).map(|(_, minor)| minor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_spread_or_named() {
        let many = [27, 28, 29, 30, 31];
        assert_eq!(choose(&many, "", 1), [31]);
        assert_eq!(choose(&many, "", 2), [27, 31]);
        assert_eq!(choose(&many, "", 3), [27, 29, 31]);
        assert_eq!(choose(&[34], "", 3), [34]);
        assert_eq!(choose(&many, "all", 2), many);
        assert_eq!(choose(&many, "1.28,1.35", 2), [28]);
    }

    #[test]
    fn what_is_missing_is_an_error_with_the_remedy() {
        let error = installed("no-such-program").unwrap_err().to_string();
        assert!(error.ends_with("is missing; run `cargo xtask setup` as root"), "{error}");
    }
}
