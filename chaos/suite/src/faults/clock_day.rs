//! Sets the clock of a server or agent wrong by a day.

use std::time::Duration;

use anyhow::Result;
use kontiki_lab::prober;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::{
    history::Effect,
    testbed::{
        HEALTH_PORT,
        preload::{self, Setting},
    },
};

pub(super) const FAULT: Fault = Fault {
    name: "clock-day-ahead",
    description: "the clock jumps ahead by a day and returns",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::NoQuorum],
    inject: |fault| shift(fault, DAY_MILLISECONDS),
};

pub(super) const BEHIND: Fault = Fault {
    name: "clock-day-behind",
    description: "the clock jumps back by a day and returns",
    inject: |fault| shift(fault, -DAY_MILLISECONDS),
    ..FAULT
};

const DAY_MILLISECONDS: i64 = 86_400_000;
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

fn shift(fault: &mut Injection<'_>, milliseconds: i64) -> Result<()> {
    const CLOCK: Setting = Setting::ClockOffsetMilliseconds;
    fault.each(|testbed, host| preload::set(testbed, host, CLOCK, milliseconds))?;
    // The jump leaves no trace in logs, so the report gets the health check, which has the host's time.
    let host = fault.testbed.lab().host(&fault.hosts[0])?;
    let address = (host.address(), HEALTH_PORT).into();
    fault.details.extend(prober::get(&host.network()?, address, "/healthz", HEALTH_TIMEOUT));
    fault.hold()?;
    fault.each(|testbed, host| preload::set(testbed, host, CLOCK, 0))
}
