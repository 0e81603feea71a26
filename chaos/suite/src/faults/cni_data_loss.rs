//! Deletes a node's record of pod addresses.
//!
//! Pods keep running with addresses that the CNI plugin has forgotten. No new pod may get one.

use anyhow::Result;
use kontiki_lab::Signal;

use super::{Fault, Injection, Scope, WORKERS, rolling_restart};

pub(super) const FAULT: Fault = Fault {
    name: "cni-data-loss",
    description: "the records of pod addresses are deleted while the agent is stopped",
    scope: Scope::Cluster,
    targets: WORKERS,
    effects: &[],
    inject,
};

const DIRECTORIES: [&str; 2] = ["/var/lib/cni", "/var/lib/kontiki/kubelet/cni/data"];

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.each(|testbed, worker| {
        testbed.stop(worker, Signal::Terminate);
        testbed.run(worker, &["find", DIRECTORIES[0], DIRECTORIES[1], "-type", "f", "-delete"])?;
        rolling_restart::start(testbed, worker)
    })?;
    // The workloads create pods meanwhile.
    fault.hold()
}
