//! Lets a process run only now and then, as on a machine that swaps.
//!
//! Each time the process resumes, its timers have expired and the data that it has received is
//! still unread.

use std::time::Duration;

use anyhow::Result;
use kontiki_lab::Signal;
use rand::RngExt;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "overload",
    description: "the process stands still for up to 4 s, runs for up to 0.4 s, and so on",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.repeat(|fault| {
        for (signal, milliseconds) in [(Signal::Stop, 200..4000), (Signal::Continue, 20..400)] {
            fault.hosts.iter().for_each(|host| fault.testbed.signal(host, signal));
            fault.testbed.sleep(Duration::from_millis(fault.random.random_range(milliseconds)))?;
        }
        Ok(())
    })
}
