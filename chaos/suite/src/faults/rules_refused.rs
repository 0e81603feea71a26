//! Fails a node's nftables transactions, so that its rules get stale while its heartbeats go on.

use anyhow::Result;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::{history::Effect, testbed::preload::Setting};

pub(super) const FAULT: Fault = Fault {
    name: "rules-refused",
    description: "no change of the nftables rules can be written",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_setting(Setting::RulesFail, 1)
}
