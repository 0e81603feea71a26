//! Pauses containerd.
//!
//! Calls of the kubelet hang instead of failing.

use anyhow::{Result, ensure};

use super::{Fault, Injection, Scope, WORKERS, processes};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "containerd-pause",
    description: "containerd is stopped, then continued",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    // After an earlier fault the agent may still be backing off.
    fault.testbed.until("containerd to run", || {
        ensure!(processes::signal(fault, "containerd", "STOP")? > 0, "containerd does not run");
        Ok(())
    })?;
    fault.hold()?;
    processes::signal(fault, "containerd", "CONT").map(drop)
}
