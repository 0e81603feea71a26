//! Gives the hosts new addresses.
//!
//! The procedure of the manual: servers get `--peers`, agents `--join` with a new address.

use anyhow::Result;

use super::{Fault, Injection, Scope, Target};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "new-addresses",
    description: "all hosts lose power and start in another subnet",
    scope: Scope::Cluster,
    targets: &[Target::Servers],
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let testbed = fault.testbed;
    let all: Vec<String> = testbed.hosts().cloned().collect();
    testbed.power_off(&all)?;
    fault.hold()?;
    all.iter().try_for_each(|host| testbed.lab().move_to_other_segment(host))?;
    let address = |server: &String| Ok(testbed.lab().host(server)?.address().to_string());
    let addresses = testbed.servers.iter().map(address).collect::<Result<Vec<_>>>()?;
    for host in &all {
        let (name, value) = if testbed.is_server(host) {
            ("KONTIKI_PEERS", addresses.join(","))
        } else {
            ("KONTIKI_JOIN", addresses[0].clone())
        };
        testbed.service(host).environment.insert(name, value.into());
        testbed.power_on(host)?;
    }
    Ok(())
}
