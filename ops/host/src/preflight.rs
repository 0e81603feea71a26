//! Checks at the start that the machine has what a worker needs.
//!
//! Missing programs are always fatal. Missing kernel features are fatal only at a worker's first
//! start, because later the process may be a store member or have running pods.

pub(crate) mod cgroups;
pub(crate) mod kernel;
pub mod ranges;

use std::path::Path;

use anyhow::{Result, ensure};
use kontiki_base::programs;
use kontiki_config::{Common, Server};
use kontiki_membership::join::state::State;
use kontiki_netproxy::pod_network::Mode;

use self::kernel::Kernel;

/// Programs that a worker runs, and the Debian packages that have them.
const PROGRAMS: &[(&str, &str)] = &[("nft", "nftables")];
/// Programs that the worker's own containerd needs.
const RUNTIME_PROGRAMS: &[(&str, &str)] = &[("containerd", "containerd"), ("runc", "runc")];

const HOSTS: &str = "/etc/hosts";
const LOCAL_HOSTS: &str = "127.0.0.1 localhost\n::1 localhost\n";

/// Something that the host lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) message: String,
    pub(crate) remedy: String,
    /// Whether it is certain that pods cannot run.
    pub(crate) is_fatal: bool,
}

/// Checks what containers need. Missing programs are always an error. Other problems are logged,
/// unless one of them is fatal and this is the worker's first start.
pub fn check(config: &Common) -> Result<()> {
    check_programs(config)?;
    let mut problems = cgroups::problems(config);
    problems.extend(Kernel::read().for_images(config));
    if !Path::new(HOSTS).exists() {
        // If this fails, the next line reports the missing file.
        let _ = std::fs::create_dir_all("/etc")
            .and_then(|()| kontiki_base::fs::write_atomic(Path::new(HOSTS), LOCAL_HOSTS, 0o644));
    }
    problems.extend(hosts_file());
    decide(&problems, &config.data_dir)
}

/// Checks the hosts file, which containerd copies into each sandbox.
pub(crate) fn hosts_file() -> Option<Problem> {
    (!Path::new(HOSTS).exists()).then(|| Problem {
        message: "/etc/hosts is missing".to_owned(),
        remedy: "run `echo 127.0.0.1 localhost > /etc/hosts`".to_owned(),
        is_fatal: true,
    })
}

/// Like [`check`], for the pod network, whose mode an agent learns when it joins.
pub fn check_network(config: &Common, mode: Mode) -> Result<()> {
    check_plugins(config, mode)?;
    decide(&Kernel::read().for_network(mode), &config.data_dir)
}

/// Runs [`check`] and [`check_network`]. A new server is checked against its own `--pod-network`
/// before it joins, because exiting after the join could cost the store its majority.
pub fn check_server(config: &Server) -> Result<()> {
    check(&config.common)?;
    // A damaged file is reported later during startup.
    let state = State::load(&config.common.data_dir).ok().flatten();
    let cluster = state.as_ref().map_or(&config.cluster, |state| &state.cluster);
    check_network(&config.common, cluster.pod_network)
}

fn decide(problems: &[Problem], data_dir: &Path) -> Result<()> {
    let is_first_start = !kontiki_upgrade::node_format::has_run(data_dir);
    let line = |problem: &Problem| format!("{}; {}", problem.message, problem.remedy);
    let lines: Vec<String> = problems.iter().map(line).collect();
    let is_refused = is_first_start && problems.iter().any(|problem| problem.is_fatal);
    ensure!(!is_refused, "this machine cannot run pods:\n  {}", lines.join("\n  "));
    for line in lines {
        tracing::warn!("{line}");
    }
    Ok(())
}

pub(crate) fn check_programs(config: &Common) -> Result<()> {
    let mut missing = Vec::new();
    if !rustix::process::geteuid().is_root() {
        missing.push("root (start it with sudo)".to_owned());
    }
    let has_own_runtime = config.container_runtime_endpoint.is_none();
    missing.extend(missing_programs(has_own_runtime, |name| programs::find(name).is_some()));
    let missing = missing.join(", ");
    ensure!(missing.is_empty(), "an agent runs containers, for which this machine lacks {missing}");
    Ok(())
}

/// Lists the missing programs. An external containerd (`--container-runtime-endpoint`) has its own
/// programs, and may start later.
fn missing_programs(has_own_runtime: bool, is_found: impl Fn(&str) -> bool) -> Vec<String> {
    let own: &[(&str, &str)] = if has_own_runtime { RUNTIME_PROGRAMS } else { &[] };
    let missing = own.iter().chain(PROGRAMS).filter(|(program, _)| !is_found(program));
    missing.map(|(program, package)| format!("{program} (Debian's package {package})")).collect()
}

pub(crate) fn check_plugins(config: &Common, mode: Mode) -> Result<()> {
    let directory =
        config.cni_bin_dir.clone().unwrap_or_else(kontiki_kubelet::options::cni_bin_dir);
    let missing = missing_plugins(&directory, mode, config.may_roll_back);
    ensure!(
        missing.is_empty() || config.container_runtime_endpoint.is_some(),
        "an agent runs containers, for which this machine lacks the CNI plugins {} in {} (Debian's \
         package containernetworking-plugins; --cni-bin-dir names another folder)",
        missing.join(", "),
        directory.display()
    );
    Ok(())
}

/// Lists the missing CNI plugins. Release 0.2.0 needs `portmap` for host ports.
fn missing_plugins(directory: &Path, mode: Mode, may_roll_back: bool) -> Vec<&'static str> {
    let needed = ["ptp", "host-local"].into_iter().chain(may_roll_back.then_some("portmap"));
    needed.filter(|plugin| mode != Mode::None && !directory.join(plugin).exists()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_programs_are_listed() {
        let nft = "nft (Debian's package nftables)";
        let missing = missing_programs(true, |name| name == "containerd");
        assert_eq!(missing, ["runc (Debian's package runc)", nft]);
        assert_eq!(missing_programs(false, |_| false), [nft]);
    }

    #[test]
    fn plugins_are_needed_only_for_the_own_pod_network() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("ptp"), "").unwrap();
        for (mode, may_roll_back, expected) in [
            (Mode::Vxlan, false, "host-local"),
            (Mode::Vxlan, true, "host-local portmap"),
            (Mode::None, false, ""),
        ] {
            assert_eq!(missing_plugins(directory.path(), mode, may_roll_back).join(" "), expected);
        }
    }

    #[test]
    fn only_a_fatal_problem_at_the_first_start_is_refused() {
        let data = tempfile::tempdir().unwrap();
        let problem = |is_fatal| Problem { message: "a".into(), remedy: "b".into(), is_fatal };
        decide(&[problem(false)], data.path()).unwrap();
        let error = decide(&[problem(true)], data.path()).unwrap_err();
        assert_eq!(error.to_string(), "this machine cannot run pods:\n  a; b");
        std::fs::write(data.path().join("node.json"), "").unwrap();
        decide(&[problem(true)], data.path()).unwrap();
    }
}
