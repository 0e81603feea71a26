//! How the pods of different nodes reach each other: by routes where two nodes share a segment, and
//! through tunnels elsewhere.
//!
//! ```text
//! Nodes -> peers ----------------+-> plan -> tunnels: netlink
//! kernel: interfaces -> uplink --'     |---> routes: netlink
//!                                      |---> rules: nft
//!                                      '---> MTU of new pods (kubelet), annotations of the Node
//! ```
//!
//! Both nodes of a pair must choose the same way, because hosts with strict reverse path filters drop
//! packets that come from elsewhere than they would go. So each node lists the networks that it is
//! connected to in an annotation, and two nodes share a segment only if each is in a network of the
//! other.

mod condition;
mod link_changes;
mod peer;
mod plan;
mod rules;
mod service;
mod tunnel;
mod uplink;
mod vxlan;
mod wireguard;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use self::service::{Options, Service};

/// How pods of different nodes reach each other. The whole cluster has the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Mode {
    /// By routes where two nodes share a segment, by VXLAN elsewhere.
    #[default]
    VxlanCrossSubnet,
    Vxlan,
    /// By routes. Between segments, routers have to know the pod ranges.
    Routes,
    /// By WireGuard, which encrypts.
    Wireguard,
    /// By a network plugin that the user installs.
    None,
}

impl Mode {
    const NAMES: [(Mode, &str); 5] = [
        (Mode::VxlanCrossSubnet, "vxlan-cross-subnet"),
        (Mode::Vxlan, "vxlan"),
        (Mode::Routes, "routes"),
        (Mode::Wireguard, "wireguard"),
        (Mode::None, "none"),
    ];
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Mode::NAMES.iter().find(|(mode, _)| mode == self).map_or("", |(_, name)| name);
        f.write_str(name)
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Mode, String> {
        let found = Mode::NAMES.iter().find(|(_, name)| *name == text);
        found.map(|(mode, _)| *mode).ok_or_else(|| {
            let names = Mode::NAMES.map(|(_, name)| name).join(", ");
            format!("{text:?} is no pod network; there are {names}")
        })
    }
}

impl TryFrom<String> for Mode {
    type Error = String;

    fn try_from(text: String) -> Result<Mode, String> {
        text.parse()
    }
}

impl From<Mode> for String {
    fn from(mode: Mode) -> String {
        mode.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_have_names() {
        for (mode, name) in Mode::NAMES {
            assert_eq!((mode.to_string().as_str(), name.parse()), (name, Ok(mode)));
        }
        assert_eq!(
            "calico".parse::<Mode>().unwrap_err(),
            "\"calico\" is no pod network; there are vxlan-cross-subnet, vxlan, routes, wireguard, \
             none"
        );
    }
}
