//! Triggers a failpoint of the store.
//!
//! Failpoints are read at the start of a process, so the server is restarted first.

use anyhow::{Context, Result};
use kontiki_lab::Signal;
use rand::RngExt;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "failpoint",
    description: "a crash at a step of the write path; needs a binary with failpoints",
    scope: Scope::Cluster,
    targets: ONE_SERVER,
    effects: &[Effect::Exits],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (testbed, host) = (fault.testbed, &fault.hosts[0]);
    let step = STEPS[fault.random.random_range(0..STEPS.len())];
    let failpoint = format!("{step}=kill@{}", fault.random.random_range(1..100));
    fault.details.push(failpoint.clone());
    testbed.stop(host, Signal::Kill);
    let since = testbed.now();
    testbed.service(host).environment.insert("KONTIKI_FAILPOINTS", failpoint.into());
    testbed.start(host)?;
    testbed.service(host).environment.remove("KONTIKI_FAILPOINTS");
    testbed.until("the failpoint", || {
        testbed.has_exited(host, since).then_some(()).context("not reached")
    })?;
    testbed.power_off(fault.hosts)?;
    fault.hold()?;
    testbed.power_on(host)
}

/// Steps that every write passes on every member.
const STEPS: [&str; 7] = [
    "log.append",
    "log.appended",
    "log.flush",
    "log.flushed",
    "state.write",
    "state.written",
    "state.published",
];
