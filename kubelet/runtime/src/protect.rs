//! Protects containerd, and thereby all containers: its own cgroup lets it outlive the kubelet's
//! service, and a low OOM score protects it from the OOM killer.

use std::{fs, io, iter, path::Path};

use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::resources::hierarchy::{Driver, Hierarchy, unit};

use crate::{config::OWN_OOM_SCORE, systemd::Systemd};

/// The hierarchies in which systemd tracks the processes of a unit: the only one of cgroup v2, or
/// `systemd` and `unified` with cgroup v1.
const SYSTEMD_HIERARCHIES: [&str; 3] = ["", "systemd", "unified"];

/// Lowers the OOM score of this process. Returns whether that is allowed.
pub fn lower_own_oom_score() -> bool {
    let lowered = fs::write("/proc/self/oom_score_adj", OWN_OOM_SCORE.to_string());
    if let Err(error) = &lowered {
        tracing::debug!("cannot lower the OOM score of this process: {error}");
    }
    lowered.is_ok()
}

/// Moves a guard into the runtime's cgroup, unless it is already there.
pub async fn move_guard(name: &str, pid: i32, hierarchy: &Hierarchy) {
    // A scope that is ordered by the service cannot start while the service stops, as a guard must.
    move_to_runtime(name, pid, hierarchy, None).await;
}

/// Moves containerd into the runtime's cgroup, unless it is already there. Shims inherit the cgroup.
pub(crate) async fn move_containerd(pid: i32, hierarchy: &Hierarchy) {
    // At a shutdown the service has to stop first, or it would start containerd again.
    let own_cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    move_to_runtime("containerd", pid, hierarchy, service_in(&own_cgroups)).await;
}

async fn move_to_runtime(name: &str, pid: i32, hierarchy: &Hierarchy, service: Option<&str>) {
    let cgroup = hierarchy.runtime();
    let pods = hierarchy.all_pods();
    if hierarchy.driver == Driver::Cgroupfs {
        return move_to_cgroup(name, pid, &cgroup);
    }
    // The name includes the pid, because the scope of an earlier containerd lasts as long as its
    // shims and may end at any moment.
    let scope = format!("kontiki-{name}-{pid}.scope");
    if fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|own| own.contains(&scope)) {
        return;
    }
    let outlives = Vec::from_iter(iter::once(unit(&pods)).chain(service));
    let systemd = Systemd::system();
    let started = systemd.start_scope(&scope, pid.unsigned_abs(), unit(&cgroup), &outlives);
    if let Err(error) = Box::pin(started).await {
        tracing::warn!("{name} stays in the cgroup of this process: {}", error_chain(&error));
    }
}

/// The system service of a process, from the text of its file `cgroup`.
fn service_in(cgroups: &str) -> Option<&str> {
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let unit = path.split('/').find(|name| !name.ends_with(".slice"))?;
    unit.ends_with(".service").then_some(unit)
}

/// Moves a process into a cgroup, which is created if it is missing, in every hierarchy of systemd.
/// When a unit stops, systemd kills all processes in the unit's cgroup.
fn move_to_cgroup(name: &str, pid: i32, cgroup: &str) {
    let root = Path::new("/sys/fs/cgroup");
    for hierarchy in SYSTEMD_HIERARCHIES {
        let root = root.join(hierarchy);
        if !root.join("cgroup.procs").exists() {
            continue;
        }
        if let Err(error) = join(&root.join(cgroup.trim_start_matches('/')), pid) {
            tracing::info!(
                "{name} stays in the cgroup of this process: {} cannot be used: {error}; under \
                 systemd the unit needs KillMode=process, or containers end with it",
                root.display()
            );
        }
    }
}

fn join(directory: &Path, pid: i32) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::write(directory.join("cgroup.procs"), pid.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_the_unit_below_the_slices() {
        for (cgroups, service) in [
            ("0::/system.slice/kontiki.service\n", Some("kontiki.service")),
            ("1:net_cls:/\n0::/a.slice/a-b.slice/node.service/main\n", Some("node.service")),
            ("0::/user.slice/user-0.slice/session-1.scope\n", None),
            ("0::/\n", None),
        ] {
            assert_eq!(service_in(cgroups), service, "{cgroups}");
        }
    }
}
