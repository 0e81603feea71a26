//! The VXLAN tunnels to other nodes.
//!
//! Nothing is learned and nothing is sent to groups: the node's Ethernet address on the device follows
//! from its name, so every node writes the entries for all others by itself.

use std::{collections::BTreeMap, fmt::Write, net::IpAddr};

use serde::Deserialize;

use super::plan::Remote;
use crate::{
    command::{self, Error},
    routes::Device,
};

/// Linux' default port, which flannel uses too. That of the standard, 4789, is often taken by the
/// network that the nodes are in.
pub(super) const PORT: u16 = 8472;

/// The number of our network. Flannel's is 1, Cilium's 2.
pub(super) const NETWORK_ID: u32 = 107;

/// How a device should be.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Settings {
    mac: String,
    /// The source of the tunnel's packets.
    local: IpAddr,
    mtu: Option<u32>,
}

#[derive(Deserialize)]
struct Link {
    address: String,
    mtu: u32,
    flags: Vec<String>,
    linkinfo: Option<Info>,
}

#[derive(Deserialize)]
struct Info {
    info_kind: String,
    info_data: Option<Data>,
}

#[derive(Default, Deserialize)]
struct Data {
    id: Option<u32>,
    port: Option<u16>,
    local: Option<IpAddr>,
    local6: Option<IpAddr>,
    learning: Option<bool>,
}

#[derive(Deserialize)]
struct Entry {
    /// The address on the device, of a neighbour.
    #[serde(rename = "dst")]
    address: Option<IpAddr>,
    #[serde(alias = "lladdr")]
    mac: Option<String>,
}

/// The Ethernet address of a node on the device: locally administered, and different for each name.
fn mac(node: &str) -> String {
    // FNV-1a, which never changes.
    let hash = node.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let [_, _, first, rest @ ..] = hash.to_be_bytes();
    let rest: String = rest.iter().map(|byte| format!(":{byte:02x}")).collect();
    format!("{:02x}{rest}", first & 0xfc | 0x02)
}

/// Makes the device, or takes over that of an earlier process, and updates its entries.
pub(super) async fn apply(
    device: Device,
    exists: bool,
    node: &str,
    local: IpAddr,
    mtu: Option<u32>,
    remotes: &[Remote],
) -> Result<(), Error> {
    let name = device.name();
    let settings = Settings { mac: mac(node), local, mtu };
    let shown = command::run("ip", &["-j", "-d", "link", "show", "dev", name], "").await;
    let shown = shown.unwrap_or_default();
    // Some releases of `ip` crash while they print the details of such a device.
    let is_unreadable = exists && serde_json::from_str::<Vec<Link>>(&shown).is_err();
    let text = if is_unreadable {
        let mtu = mtu.map(|mtu| format!(" mtu {mtu}")).unwrap_or_default();
        format!("link set {name}{mtu} up\n")
    } else {
        commands(name, &settings, &shown)
    };
    if !text.is_empty() {
        command::run("ip", &["-batch", "-"], &text).await?;
    }
    let words = ["-j", "neigh", "show", "dev", name, "nud", "permanent"];
    let neighbours = command::run("ip", &words, "").await?;
    let desired = remotes.iter().flat_map(|remote| {
        remote.gateways.iter().map(|gateway| (gateway.to_string(), mac(&remote.name)))
    });
    let known = entries(&neighbours).filter_map(|one| Some((one.address?.to_string(), one.mac?)));
    let text = changes(&known.collect(), &desired.collect(), |change, address, mac| match change {
        Change::Delete => format!("neigh del {address} dev {name}"),
        Change::Replace => {
            format!("neigh replace {address} lladdr {mac} dev {name} nud permanent")
        }
    });
    if !text.is_empty() {
        command::run("ip", &["-force", "-batch", "-"], &text).await?;
    }
    let forwarding = command::run("bridge", &["-j", "fdb", "show", "dev", name], "").await?;
    let desired = remotes.iter().map(|remote| (mac(&remote.name), remote.endpoint.to_string()));
    let known = entries(&forwarding).filter_map(|one| Some((one.mac?, one.address?.to_string())));
    let text =
        changes(&known.collect(), &desired.collect(), |change, mac, endpoint| match change {
            Change::Delete => format!("fdb del {mac} dev {name}"),
            Change::Replace => format!("fdb replace {mac} dev {name} dst {endpoint}"),
        });
    if !text.is_empty() {
        command::run("bridge", &["-force", "-batch", "-"], &text).await?;
    }
    Ok(())
}

fn entries(json: &str) -> impl Iterator<Item = Entry> {
    let entries: Vec<Entry> = serde_json::from_str(json).unwrap_or_default();
    entries.into_iter()
}

/// The commands for `ip -batch` that give a device its settings. Most of them are fixed when it is made.
fn commands(name: &str, settings: &Settings, shown: &str) -> String {
    let Settings { mac, local, mtu } = settings;
    let link: Option<Link> = serde_json::from_str::<Vec<Link>>(shown).unwrap_or_default().pop();
    let is_usable = link.as_ref().is_some_and(|link| {
        let info = link.linkinfo.as_ref().filter(|info| info.info_kind == "vxlan");
        let data = info.and_then(|info| info.info_data.as_ref());
        link.address == *mac
            && data.is_some_and(|data| {
                (data.id, data.port, data.learning) == (Some(NETWORK_ID), Some(PORT), Some(false))
                    && data.local.or(data.local6) == Some(*local)
            })
    });
    let mut text = String::new();
    if link.is_some() && !is_usable {
        let _ = writeln!(text, "link del {name}");
    }
    if !is_usable {
        let _ = writeln!(
            text,
            "link add {name} address {mac} type vxlan id {NETWORK_ID} local {local} dstport {PORT} \
             nolearning"
        );
    }
    let link = link.filter(|_| is_usable);
    if let Some(mtu) = mtu.filter(|mtu| link.as_ref().is_none_or(|link| link.mtu != *mtu)) {
        let _ = writeln!(text, "link set {name} mtu {mtu}");
    }
    if link.is_none_or(|link| !link.flags.iter().any(|flag| flag == "UP")) {
        let _ = writeln!(text, "link set {name} up");
    }
    text
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Delete,
    Replace,
}

/// The commands that change `current` to `desired`, a line each.
fn changes(
    current: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
    command: impl Fn(Change, &str, &str) -> String,
) -> String {
    let stale = current.iter().filter(|(key, _)| !desired.contains_key(*key));
    let stale = stale.map(|(key, value)| command(Change::Delete, key, value) + "\n");
    let new = desired.iter().filter(|(key, value)| current.get(*key) != Some(value));
    stale.chain(new.map(|(key, value)| command(Change::Replace, key, value) + "\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(local: &str, mtu: u32) -> Settings {
        let local = local.parse().expect("an address");
        Settings { mac: "02:00:00:00:00:01".to_owned(), local, mtu: Some(mtu) }
    }

    /// As `ip` shows a device.
    const SHOWN: &str = r#"[{"ifindex":4,"ifname":"kontiki-vxlan","flags":["BROADCAST","UP"],
        "mtu":1450,"address":"02:00:00:00:00:01","linkinfo":{"info_kind":"vxlan","info_data":
        {"id":107,"local":"10.1.0.11","port":8472,"learning":false}}}]"#;

    const NEW: &str = "link add kontiki-vxlan address 02:00:00:00:00:01 type vxlan id 107 \
                       local 10.1.0.11 dstport 8472 nolearning\n\
                       link set kontiki-vxlan mtu 1450\nlink set kontiki-vxlan up\n";

    #[test]
    fn device_of_an_earlier_process_is_taken_over() {
        let check = |settings: &Settings, shown: &str, expected: &str| {
            assert_eq!(commands("kontiki-vxlan", settings, shown), expected, "{shown}");
        };
        check(&settings("10.1.0.11", 1450), SHOWN, "");
        check(&settings("10.1.0.11", 1400), SHOWN, "link set kontiki-vxlan mtu 1400\n");
        check(&settings("10.1.0.11", 1450), "", NEW);
        let replaced = format!("link del kontiki-vxlan\n{NEW}");
        for (from, to) in [("10.1.0.11", "10.2.0.11"), ("8472", "4789"), ("false", "true")] {
            check(&settings("10.1.0.11", 1450), &SHOWN.replace(from, to), &replaced);
        }
        let down = SHOWN.replace(",\"UP\"", "");
        check(&settings("10.1.0.11", 1450), &down, "link set kontiki-vxlan up\n");
    }

    #[test]
    fn ethernet_addresses_follow_from_names() {
        assert_eq!(mac("n1"), mac("n1"));
        assert_ne!(mac("n1"), mac("n2"));
        let first = u8::from_str_radix(&mac("worker-7.example")[..2], 16).expect("two digits");
        assert_eq!(first & 3, 2, "of one host, and locally administered");
    }

    #[test]
    fn only_changed_entries_are_written() {
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let current = map(&[("a", "1"), ("b", "2"), ("c", "3")]);
        let desired = map(&[("b", "2"), ("c", "4"), ("d", "5")]);
        let text = changes(&current, &desired, |change, key, value| match change {
            Change::Delete => format!("del {key}"),
            Change::Replace => format!("replace {key} {value}"),
        });
        assert_eq!(text, "del a\nreplace c 4\nreplace d 5\n");
    }
}
