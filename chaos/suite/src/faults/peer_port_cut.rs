//! Cuts the port of Raft. The server's agent still reaches the other servers.

use anyhow::Result;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "peer-port-cut",
    description: "port 2380 is cut, from and to the server",
    scope: Scope::Network,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_port_cut(2380)
}
