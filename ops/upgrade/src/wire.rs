//! Orders and reports. Processes of different releases exchange them, so fields can only be added.
//!
//! The current order is in a Secret in `kube-system`, which admission lets only administrators
//! write. Servers watch the Secret and write their reports into it. Agents cannot read the Secret:
//! one annotation of their Node tells them to fetch their order from a server, and they report in a
//! second annotation.

use std::fmt;

use k8s_openapi::api::core::v1::{Node, Secret};
use kontiki_apiserver::admission::UPGRADE_SECRET;
use kontiki_client::ObjectKey;
use serde::{Deserialize, Serialize};

/// The key of the order in the Secret.
pub(crate) const ORDER_KEY: &str = "order";
/// Changes when there is an order for a node. Its value has no authority.
pub(crate) const ORDER_ANNOTATION: &str = "kontiki.dev/upgrade-order";
pub(crate) const REPORT_ANNOTATION: &str = "kontiki.dev/upgrade-report";

/// The Secret, which exists while the command runs.
pub(crate) fn secret() -> ObjectKey {
    ObjectKey::new("kube-system", UPGRADE_SECRET)
}

/// The key of a server's report in the Secret.
pub(crate) fn report_key(server: &str) -> String {
    format!("report.{server}")
}

/// What some hosts have to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub id: String,
    pub hosts: Vec<String>,
    pub(crate) action: Action,
}

impl Order {
    /// The order in the Secret.
    pub(crate) fn from_secret(secret: &Secret) -> Option<Order> {
        serde_json::from_slice(&secret.data.as_ref()?.get(ORDER_KEY)?.0).ok()
    }

    pub(crate) fn is_for(&self, host: &str) -> bool {
        self.hosts.iter().any(|name| name == host)
    }
}

/// What a host is ordered to do. A restart names one process, so its successor, which finds the
/// same order, only reports when it is ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Action {
    /// Change nothing.
    Inspect,
    /// Report when ready.
    AwaitReady,
    /// Keep the old binary, and set the new one aside.
    Stage { upgrade: String },
    /// Run the new binary on trial.
    Restart {
        process: String,
        timeout_seconds: u64,
        /// The last release whose changed defaults the command has checked.
        #[serde(default)]
        checked: Vec<u32>,
    },
    /// Install the previous binary and run it.
    RollBack { process: String },
    /// Install the binary that is on trial.
    Commit,
    /// Let the cluster version rise.
    RaiseClusterVersion,
}

/// A host's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The id of the order; empty if a process only tells that it has started.
    pub(crate) order: String,
    /// Differs with each start.
    pub process: String,
    /// `None` while it works on the order.
    pub outcome: Option<Result<HostState, String>>,
}

impl Report {
    pub(crate) fn from_secret(secret: &Secret, name: &str) -> Option<Report> {
        serde_json::from_slice(&secret.data.as_ref()?.get(&report_key(name))?.0).ok()
    }

    pub(crate) fn from_node(node: &Node) -> Option<Report> {
        serde_json::from_str(node.metadata.annotations.as_ref()?.get(REPORT_ANNOTATION)?).ok()
    }
}

/// The binaries of a host, and how far it is in an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HostState {
    pub process: String,
    pub running: Binary,
    /// Whether the running binary is not committed yet.
    pub(crate) on_trial: bool,
    /// The binary that an upgrade would install.
    pub next: Option<Binary>,
    /// The binary that a rollback would install.
    pub(crate) previous: Option<Binary>,
    /// The highest cluster version that the previous binary understands.
    pub(crate) previous_level: u32,
    /// When the last upgrade began that it had a part in.
    pub upgrade: String,
    /// Whether it keeps the cluster version from rising.
    pub(crate) holds_cluster_version: bool,
    /// Why the last trial has ended.
    pub(crate) failure: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Binary {
    /// SHA-256, hexadecimal.
    pub(crate) digest: String,
    pub release: String,
    /// Why the binary's release could not be read.
    pub problem: Option<String>,
}

impl fmt::Display for Binary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let release = if self.release.is_empty() { "unknown" } else { &self.release };
        write!(f, "{release} ({:.8})", self.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_other_releases_are_understood() {
        let order = r#"{"id": "1", "hosts": ["w1"], "new": true,
            "action": {"type": "restart", "process": "a", "timeoutSeconds": 25, "new": true}}"#;
        let order: Order = serde_json::from_str(order).unwrap();
        assert_eq!(
            order.action,
            Action::Restart { process: "a".into(), timeout_seconds: 25, checked: Vec::new() }
        );
        assert!(order.is_for("w1") && !order.is_for("w"));
        let report = r#"{"order": "1", "outcome": {"Ok": {"onTrial": true, "new": true}}}"#;
        let report: Report = serde_json::from_str(report).unwrap();
        assert_eq!(report.outcome, Some(Ok(HostState { on_trial: true, ..HostState::default() })));
    }
}
