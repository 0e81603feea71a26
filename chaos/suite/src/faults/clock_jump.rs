//! Sets a server's clock to a distant time.
//!
//! Certificates are not valid at that time; connections that are open stay open.

use anyhow::Result;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::{history::Effect, testbed::preload::Setting};

pub(super) const FAULT: Fault = Fault {
    name: "clock-jump",
    description: "the clock jumps by a year and returns",
    scope: Scope::Host,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let days = fault.choose(&[-366, 366, 366], "days");
    fault.hold_setting(Setting::ClockOffsetMilliseconds, days * 86_400_000)
}
