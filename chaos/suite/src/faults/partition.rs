//! Cuts hosts off from the servers.
//!
//! Clients and agents still reach a server that is cut off from its peers.

use anyhow::Result;

use super::{Fault, Injection, Scope, Target};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "partition",
    description: "no packets to or from the other servers",
    scope: Scope::Network,
    targets: &[Target::Leader, Target::Follower, Target::Minority, Target::Worker, Target::Workers],
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_rules(
        "iifname $targets oifname $servers drop; iifname $servers oifname $targets drop",
    )
}
