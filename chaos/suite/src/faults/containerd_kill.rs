//! Kills containerd.
//!
//! Containers outlive containerd, and the agent starts it again.

use std::time::Duration;

use anyhow::Result;

use super::{Fault, Injection, Scope, WORKERS, processes};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "containerd-kill",
    description: "containerd is killed whenever it runs",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced],
    inject,
};

const SOCKET: &str = "/var/lib/kontiki/kubelet/containerd/containerd.sock";

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.repeat(|fault| {
        processes::signal(fault, "containerd", "KILL")?;
        fault.testbed.sleep(Duration::from_millis(500))
    })?;
    if fault.is_partial {
        // The agent's back-off counts towards the limit for recovery.
        return Ok(());
    }
    // Wait for containerd explicitly. Pods keep running while it is down, so the next fault could
    // otherwise prolong this outage.
    let version = ["ctr", "-a", SOCKET, "--connect-timeout=2s", "version"];
    fault.hosts.iter().try_for_each(|host| {
        fault.testbed.until("containerd to respond", || fault.testbed.run(host, &version).map(drop))
    })
}
