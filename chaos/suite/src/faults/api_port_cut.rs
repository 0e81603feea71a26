//! Cuts the port of the API, which also carries heartbeats and changes of rules.

use anyhow::Result;
use kontiki_lab::cluster::API_PORT;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "api-port-cut",
    description: "port 6443 is cut, from and to the host",
    scope: Scope::Network,
    targets: ONE_HOST,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_port_cut(API_PORT)
}
