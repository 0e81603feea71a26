//! Sets the clock of a server or agent wrong by a day.

use anyhow::Result;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::{history::Effect, testbed::preload::Setting};

pub(super) const FAULT: Fault = Fault {
    name: "clock-day-ahead",
    description: "the clock jumps ahead by a day and returns",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::NoQuorum],
    inject,
};

pub(super) const BEHIND: Fault = Fault {
    name: "clock-day-behind",
    description: "the clock jumps back by a day and returns",
    inject: |fault| fault.hold_setting(Setting::ClockOffsetMilliseconds, -DAY_MILLISECONDS),
    ..FAULT
};

const DAY_MILLISECONDS: i64 = 86_400_000;

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_setting(Setting::ClockOffsetMilliseconds, DAY_MILLISECONDS)
}
