//! Transfers the leadership repeatedly.
//!
//! Scheduler and controllers move with it.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;

use super::{Fault, Injection, Scope, Target};

pub(super) const FAULT: Fault = Fault {
    name: "move-leader",
    description: "leadership is moved round and round",
    scope: Scope::Request,
    targets: &[Target::Servers],
    effects: &[],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (mut turn, mut moves) = (0, 0);
    fault.repeat(|fault| {
        turn += 1;
        let server = &fault.hosts[turn % fault.hosts.len()];
        // Other faults of the step may make it fail.
        moves +=
            u32::from(fault.testbed.kontiki(server, &["member", "move-leader", server]).is_ok());
        fault.testbed.sleep(Duration::from_millis(fault.random.random_range(100..900)))
    })?;
    fault.details.push(format!("{moves} of {turn} moves succeeded"));
    Ok(())
}
