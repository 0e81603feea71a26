//! Delays a host's packets.
//!
//! Packets wait in a netfilter queue, because not every kernel has netem.

use std::{
    sync::atomic::{AtomicU16, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use rand::RngExt;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "delay",
    description: "incoming packets are delayed by up to 400 ms, and reordered",
    scope: Scope::Host,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

/// The next netfilter queue number. Numbers are not reused, because processes that start during the
/// fault inherit the queue's socket.
static NEXT_QUEUE: AtomicU16 = AtomicU16::new(0);

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let longest = fault.choose(&[20, 100, 400], "ms").unsigned_abs();
    hold(fault, "INPUT -i eth0", |_| longest, 0.0)
}

/// Delays each packet in an iptables chain by up to `longest(size)` milliseconds, and drops the
/// fraction `loss` of packets.
pub(super) fn hold(
    fault: &mut Injection<'_>,
    chain: &str,
    longest: impl Fn(usize) -> u64,
    loss: f64,
) -> Result<()> {
    let mut queue = fault.testbed.lab().host(&fault.hosts[0])?.network()?.run(nfq::Queue::open)?;
    let number = NEXT_QUEUE.fetch_add(1, Ordering::Relaxed);
    queue.bind(number).context("the kernel needs the module nfnetlink_queue")?;
    queue.set_nonblocking(true);
    let rule = format!("{chain} -j NFQUEUE --queue-num {number} --queue-bypass");
    fault.run(&format!("iptables -A {rule}"))?;
    // The kernel limits the queue to 1,024 packets.
    let mut waiting = Vec::new();
    fault.repeat(|fault| {
        while let Ok(packet) = queue.recv() {
            let longest = longest(packet.get_payload().len());
            let delay = Duration::from_millis(fault.random.random_range(longest / 2..=longest));
            waiting.push((Instant::now() + delay, packet));
        }
        for (_, mut packet) in waiting.extract_if(.., |(due, _)| *due <= Instant::now()) {
            let is_lost = fault.random.random_bool(loss);
            packet.set_verdict(if is_lost { nfq::Verdict::Drop } else { nfq::Verdict::Accept });
            queue.verdict(packet)?;
        }
        fault.testbed.sleep(Duration::from_millis(2))
    })?;
    fault.run(&format!("iptables -D {rule}"))
}
