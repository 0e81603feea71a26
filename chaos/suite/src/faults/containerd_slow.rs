//! Slows containerd down.
//!
//! It is stopped most of the time, so calls of the kubelet are late but succeed.

use std::time::Duration;

use anyhow::Result;

use super::{Fault, Injection, Scope, WORKERS, processes};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "containerd-slow",
    description: "containerd runs for 20 ms at a time, with pauses of 200 to 2000 ms",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let pause = fault.choose(&[200, 800, 2000], "ms").unsigned_abs();
    fault.repeat(|fault| {
        [("STOP", pause), ("CONT", 20)].into_iter().try_for_each(|(signal, milliseconds)| {
            processes::signal(fault, "containerd", signal)?;
            fault.testbed.sleep(Duration::from_millis(milliseconds))
        })
    })
}
