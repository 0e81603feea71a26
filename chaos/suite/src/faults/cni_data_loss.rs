//! Pods keep running with addresses that the CNI plugin has forgotten. No new pod may get one.

use anyhow::Result;
use kontiki_chaos::lab::Signal;

use super::{Fault, Injection, Scope, WORKERS};
use crate::{history::Effect, testbed::Testbed};

pub(super) const FAULT: Fault = Fault {
    name: "cni-data-loss",
    description: "the records of pod addresses are deleted while the agent is stopped",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hosts.iter().for_each(|host| fault.testbed.stop(host, Signal::Terminate));
    fault.hold()?;
    fault.run("find /var/lib/kontiki/kubelet/cni/data /var/lib/cni -type f -delete")?;
    fault.each(Testbed::start)
}
