//! Leaves a server or agent no file descriptors, as a leak does.
//!
//! Open files and connections keep working, and a restart ends the fault.

use anyhow::{Context, Result};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "no-open-files",
    description: "the process can open no more files or connections",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    // Only the standard streams fit below this limit.
    let exhausted = Rlimit { current: Some(3), ..getrlimit(Resource::Nofile) };
    let mut limited = Vec::new();
    for host in fault.hosts {
        let daemon =
            fault.testbed.daemon(host).with_context(|| format!("{host} runs no process"))?;
        let pid = Pid::from_raw(daemon.pid.cast_signed()).expect("a process has an id");
        let former_limit = prlimit(Some(pid), Resource::Nofile, exhausted)?;
        limited.push((daemon, pid, former_limit));
    }
    fault.hold()?;
    for (daemon, pid, former_limit) in limited {
        if daemon.exit_status().is_none() {
            prlimit(Some(pid), Resource::Nofile, former_limit)?;
        }
    }
    Ok(())
}
