//! Finds settings of the old container runtime that Kontiki's own containerd would lack. Without its
//! proxy or its mirrors, a node may be unable to pull, or pull from a registry that it was kept from.

use std::path::Path;

use anyhow::Result;
use kontiki_import_plan::{Finding, Severity, accept};

use super::{
    at,
    units::{self, Service, sorted_files},
};
use crate::systemd::Unit;

const CONFIG: &str = "/etc/containerd/config.toml";
const REGISTRIES: &str = "/etc/containerd/certs.d";

/// Names the settings of the host's own containerd.
pub(super) fn of_host(root: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let config = kontiki_files::read_if_exists(&at(root, CONFIG))?.unwrap_or_default();
    if config.lines().any(is_special) {
        found.push(format!("registries or runtimes in {CONFIG}"));
    }
    if at(root, REGISTRIES).read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        found.push(REGISTRIES.to_owned());
    }
    found.extend(units::read(root, Unit("containerd"))?.iter().flat_map(proxy_variables));
    Ok(found)
}

pub(super) fn of_k3s(data_dir: &Path, service: &Service) -> Vec<String> {
    let templates = sorted_files(&data_dir.join("agent/etc/containerd"), &["tmpl"]);
    let templates = templates.iter().map(|path| path.display().to_string());
    templates.chain(proxy_variables(service)).collect()
}

/// Whether a line begins the table of a registry, or of a runtime other than runc.
fn is_special(line: &str) -> bool {
    let Some(table) = line.trim().strip_prefix('[') else { return false };
    let runtime = table.split_once(".runtimes.").map(|(_, name)| name.trim_matches(['"', '\'']));
    table.contains("registry.mirrors.")
        || table.contains("registry.configs.")
        || runtime.is_some_and(|name| !name.starts_with("runc"))
}

/// Returns only the names, because a proxy's address may have a password.
fn proxy_variables(service: &Service) -> impl Iterator<Item = String> {
    let is_proxy = |name: &str| {
        ["HTTP_PROXY", "HTTPS_PROXY"].iter().any(|end| name.to_uppercase().ends_with(end))
    };
    let set =
        service.variables.iter().filter(move |(name, value)| is_proxy(name) && !value.is_empty());
    set.map(|(name, _)| format!("the variable {name}"))
}

pub(super) fn finding(settings: &[String]) -> Option<Finding> {
    (!settings.is_empty()).then(|| Finding {
        severity: Severity::Opens(accept::RUNTIME_SETTINGS),
        text: format!("Kontiki's containerd does not get these settings: {}.", settings.join(", ")),
        remedy: "Give them to Kontiki on each node, as docs/workloads/runtime.md says.".to_owned(),
    })
}
