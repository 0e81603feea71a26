//! Lets the wall clocks of servers drift.
//!
//! Each server has a rate of its own. Monotonic clocks keep theirs.

use std::time::Duration;

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::testbed::preload::{self, Setting};

pub(super) const FAULT: Fault = Fault {
    name: "clock-drift",
    description: "the clock runs at half to five times its speed, and is corrected",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (testbed, hosts, began) = (fault.testbed, fault.hosts, fault.testbed.now());
    let rates: Vec<i64> = hosts.iter().map(|_| fault.choose(&[-50, -10, 10, 400], "%")).collect();
    fault.repeat(|_| {
        let milliseconds = ((testbed.now() - began) * 1000.0) as i64;
        for (host, percent) in hosts.iter().zip(&rates) {
            let offset = milliseconds * percent / 100;
            preload::set(testbed, host, Setting::ClockOffsetMilliseconds, offset)?;
        }
        testbed.sleep(Duration::from_millis(20))
    })?;
    fault.each(|testbed, host| preload::set(testbed, host, Setting::ClockOffsetMilliseconds, 0))
}
