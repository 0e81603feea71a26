//! What the user has to know about an import, and what they have to accept.

use anyhow::{Result, ensure};
use kontiki_command::render::some_of;

/// The names for `--accept`.
pub mod accept {
    pub(crate) const ADMISSION: &str = "admission";
    pub(crate) const ANONYMOUS: &str = "anonymous";
    pub(crate) const APIS: &str = "apis";
    pub(crate) const AUDIT: &str = "audit";
    pub(crate) const AUTHORIZATION: &str = "authorization";
    pub(crate) const BACKUP_HOOKS: &str = "backup-hooks";
    pub(crate) const ENCRYPTION: &str = "encryption";
    pub(crate) const FEATURE_GATES: &str = "feature-gates";
    pub(crate) const FIELDS: &str = "fields";
    pub(crate) const FLAGS: &str = "flags";
    pub const IMAGES: &str = "images";
    pub(crate) const KUBELET_SETTINGS: &str = "kubelet-settings";
    pub(crate) const LOAD_BALANCER_NODES: &str = "load-balancer-nodes";
    pub(crate) const NETWORK_ENCRYPTION: &str = "network-encryption";
    pub(crate) const NETWORK_PLUGINS: &str = "network-plugins";
    pub(crate) const NETWORK_POLICIES: &str = "network-policies";
    pub(crate) const NODE_PORTS: &str = "node-ports";
    pub(crate) const PRIVILEGED: &str = "privileged";
    pub const RUNTIME_SETTINGS: &str = "runtime-settings";

    pub(super) const ALL: [&str; 19] = [
        ADMISSION,
        ANONYMOUS,
        APIS,
        AUDIT,
        AUTHORIZATION,
        BACKUP_HOOKS,
        ENCRYPTION,
        FEATURE_GATES,
        FIELDS,
        FLAGS,
        IMAGES,
        KUBELET_SETTINGS,
        LOAD_BALANCER_NODES,
        NETWORK_ENCRYPTION,
        NETWORK_PLUGINS,
        NETWORK_POLICIES,
        NODE_PORTS,
        PRIVILEGED,
        RUNTIME_SETTINGS,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The import cannot be done.
    Blocker,
    /// A guard or a setting is lost. The user has to give this name to `--accept`.
    Opens(&'static str),
    /// Something will differ.
    Note,
}

/// One difference between the old cluster and the imported one. Its texts may quote the cluster, so
/// print them with [`render`](crate::render).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub text: String,
    pub remedy: String,
}

/// An object that the import does not take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    pub group: String,
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// What the object belongs to, as in `the old control plane`.
    pub reason: &'static str,
}

impl Finding {
    pub(crate) fn blocker(text: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Blocker, text: text.into(), remedy: remedy.into() }
    }

    pub(crate) fn opens(
        name: &'static str,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Finding {
        Finding { severity: Severity::Opens(name), text: text.into(), remedy: remedy.into() }
    }

    pub(crate) fn note(text: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Note, text: text.into(), remedy: remedy.into() }
    }
}

/// Joins the first of the distinct names, in order. Returns `None` if there are none.
pub(crate) fn listed<T: AsRef<str> + Ord>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let mut names: Vec<T> = names.into_iter().collect();
    names.sort();
    names.dedup();
    (!names.is_empty()).then(|| some_of(&names))
}

/// The names that these findings need in `--accept`.
pub(crate) fn names_to_accept(findings: &[Finding]) -> Vec<&'static str> {
    let is_needed = |name| findings.iter().any(|finding| finding.severity == Severity::Opens(name));
    accept::ALL.into_iter().filter(|name| is_needed(*name)).collect()
}

/// Fails if a finding blocks the import or is not accepted, or if an accepted name does not exist.
pub fn require_accepted(findings: &[Finding], accepted: &[String]) -> Result<()> {
    let accepted = accepted.iter().flat_map(|names| names.split(',')).map(str::trim);
    let accepted: Vec<&str> = accepted.filter(|name| !name.is_empty()).collect();
    for name in &accepted {
        ensure!(
            accept::ALL.contains(name),
            "--accept {name:?} is unknown; the names are {}",
            accept::ALL.join(", ")
        );
    }
    if let Some(blocker) = findings.iter().find(|finding| finding.severity == Severity::Blocker) {
        anyhow::bail!("the import is blocked: {} {}", blocker.text, blocker.remedy);
    }
    let needed = names_to_accept(findings);
    let missing: Vec<&str> =
        needed.iter().copied().filter(|name| !accepted.contains(name)).collect();
    ensure!(
        missing.is_empty(),
        "the import would lose what is listed under {}; remove the causes, or run it with --accept {}",
        missing.join(", "),
        needed.join(",")
    );
    Ok(())
}
