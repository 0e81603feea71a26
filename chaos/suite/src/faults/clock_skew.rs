//! Gives a server's clock an offset.
//!
//! Only the wall clock of the server process changes.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::testbed::preload::Setting;

pub(super) const FAULT: Fault = Fault {
    name: "clock-skew",
    description: "the clock jumps by up to 2 minutes, forward or back, and returns",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let offset = fault.choose(&[-120, -30, 30, 120], "s");
    fault.hold_setting(Setting::ClockOffsetMilliseconds, offset * 1000)
}
