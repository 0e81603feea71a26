//! Limits a host's bandwidth.
//!
//! A token bucket on the interface of the host.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "bandwidth",
    description: "the host sends at most 200 to 2000 kbit/s",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let rate = fault.choose(&[200, 500, 2000], "kbit/s");
    fault
        .run(&format!("tc qdisc add dev eth0 root tbf rate {rate}kbit burst 16k latency 400ms"))?;
    fault.hold()?;
    fault.run("tc qdisc del dev eth0 root")
}
