//! Checks that the machine has what a worker needs.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use kontiki_config::Common;

/// Programs that a worker runs, and the Debian packages that have them.
const PROGRAMS: &[(&str, &str)] =
    &[("nft", "nftables"), ("ip", "iproute2"), ("conntrack", "conntrack")];
/// Programs that its own containerd needs.
const RUNTIME_PROGRAMS: &[(&str, &str)] = &[("containerd", "containerd"), ("runc", "runc")];
/// The plugins that connect pods.
const PLUGINS: [&str; 3] = ["ptp", "host-local", "portmap"];

/// Fails with a list of all that is missing.
pub fn check(config: &Common) -> Result<()> {
    let search = std::env::var_os("PATH").unwrap_or_default();
    let extra = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    let search: Vec<PathBuf> = std::env::split_paths(&search).chain(extra).collect();
    let plugins = config.cni_bin_dir.clone().unwrap_or_else(kontiki_kubelet::options::cni_bin_dir);
    let mut missing = Vec::new();
    if !is_root() {
        missing.push("root (start it with sudo)".to_owned());
    }
    let has_own_runtime = config.container_runtime_endpoint.is_none();
    missing.extend(missing_files(&search, &plugins, has_own_runtime));
    if missing.is_empty() {
        return Ok(());
    }
    bail!("an agent runs containers, for which this machine lacks {}", missing.join(", "))
}

/// Programs and plugins that are in none of the directories. With `--container-runtime-endpoint`, the
/// other containerd has its own, and may start later.
fn missing_files(search: &[PathBuf], plugins: &Path, has_own_runtime: bool) -> Vec<String> {
    let found = |program: &str| search.iter().any(|directory| directory.join(program).exists());
    let own: &[(&str, &str)] = if has_own_runtime { RUNTIME_PROGRAMS } else { &[] };
    let programs = own.iter().chain(PROGRAMS).filter(|(program, _)| !found(program));
    let mut missing: Vec<String> = programs
        .map(|(program, package)| format!("{program} (Debian's package {package})"))
        .collect();
    if has_own_runtime && PLUGINS.iter().any(|plugin| !plugins.join(plugin).exists()) {
        missing.push(format!(
            "the CNI plugins {} in {} (Debian's package containernetworking-plugins; \
             --cni-bin-dir names another folder)",
            PLUGINS.join(", "),
            plugins.display()
        ));
    }
    missing
}

/// By effective user.
fn is_root() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let users = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    users.and_then(|users| users.split_whitespace().nth(1)) == Some("0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_programs_are_listed() {
        let directory = tempfile::tempdir().unwrap();
        let (programs, plugins) = (directory.path().join("bin"), directory.path().join("cni"));
        let search = [programs.clone()];
        let missing = |own| missing_files(&search, &plugins, own).join("\n");
        let all = missing(true);
        for package in [
            "containerd",
            "runc",
            "nftables",
            "iproute2",
            "conntrack",
            "containernetworking-plugins",
        ] {
            assert!(all.contains(&format!("Debian's package {package}")), "{package}: {all}");
        }
        assert_eq!(missing(false).lines().count(), PROGRAMS.len());

        std::fs::create_dir_all(&programs).unwrap();
        std::fs::create_dir_all(&plugins).unwrap();
        for (program, _) in PROGRAMS.iter().chain(RUNTIME_PROGRAMS) {
            std::fs::write(programs.join(program), "").unwrap();
        }
        for plugin in PLUGINS {
            assert_eq!(missing(true).lines().count(), 1, "{plugin}");
            std::fs::write(plugins.join(plugin), "").unwrap();
        }
        assert_eq!(missing(true), "");
    }
}
