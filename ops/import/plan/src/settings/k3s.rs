//! The flags of k3s itself, which servers and agents have alike.

use super::{
    tables::{K3S_CARRIED, K3S_KNOWN},
    unknown,
};
use crate::{
    findings::{Finding, accept},
    flags::Flags,
};

pub(super) fn findings(k3s: &Flags) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(names) = unknown(k3s, &[K3S_CARRIED, K3S_KNOWN]) {
        findings.push(Finding::opens(
            accept::FLAGS,
            format!("Kontiki has no equivalent of these flags of k3s: {names}."),
            "Make sure that you can do without them.",
        ));
    }
    for flag in ["disable-agent", "disable-apiserver", "disable-etcd", "docker", "rootless"] {
        if k3s.is_true(flag) {
            findings.push(Finding::blocker(
                format!("k3s runs with --{flag}, and such a host cannot be taken over."),
                "Run it without that flag, or remove the host from the cluster first.",
            ));
        }
    }
    findings
}
