//! Kills the containers of a worker.
//!
//! The kubelet has to notice, and restart them.

use anyhow::{Result, ensure};

use super::{Fault, Injection, Scope, WORKERS, processes};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "container-kill",
    description: "the processes of all containers are killed",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let count = processes::signal(fault, "demo-web", "KILL")?;
    ensure!(count > 0, "no container runs");
    fault.details.push(format!("{count} processes"));
    fault.hold()
}
