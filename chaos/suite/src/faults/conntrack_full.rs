//! Drops new connections, as a full conntrack table does.
//!
//! The limit of the table is one for the whole machine, so only its effect is imitated.

use anyhow::Result;

use super::{Fault, Injection, Scope, WORKERS};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "conntrack-full",
    description: "packets of new connections are dropped, as when the table is full",
    scope: Scope::Host,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_host_rules(&["prerouting", "output"], "ct state new counter drop")
}
