//! Deletes a node's nftables rules.
//!
//! This is what reloading a firewall does.

use anyhow::Result;

use super::{Fault, Injection, Scope, WORKERS};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "nftables-flush",
    description: "another program flushes all nftables rules",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.run("nft flush ruleset")?;
    fault.hold()
}
