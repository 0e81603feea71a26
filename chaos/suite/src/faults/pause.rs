//! Pauses a server or agent with SIGSTOP.
//!
//! A leader that continues after a pause still believes that it leads.

use anyhow::Result;
use kontiki_lab::Signal;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "pause",
    description: "SIGSTOP, then SIGCONT",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hosts.iter().for_each(|host| fault.testbed.signal(host, Signal::Stop));
    fault.hold()?;
    fault.hosts.iter().for_each(|host| fault.testbed.signal(host, Signal::Continue));
    Ok(())
}
