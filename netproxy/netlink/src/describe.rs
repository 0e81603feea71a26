//! Formats the host's network configuration for people, in the terms that `ip` uses.

use std::{collections::BTreeMap, fmt::Write};

use netlink_packet_core::{Emitable, NlasIterator, Parseable};
use netlink_packet_route::{
    route::RouteProtocol,
    rule::{RuleAction, RuleAttribute, RuleFlags, RuleHeader},
};

use crate::{Error, address, link, route, rule};

/// Returns all links with their addresses.
pub fn addresses() -> Result<String, Error> {
    let addresses = address::list()?;
    let mut text = String::new();
    for link in link::list()? {
        let _ = write!(text, "{}: {}: <{}> mtu {}", link.index, link.name, link.flags, link.mtu);
        text.extend(link.kind.map(|kind| format!(" type {kind}")));
        let mac = link.mac.map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":"));
        text.extend(mac.map(|mac| format!(" address {mac}")));
        text.push('\n');
        for address in addresses.iter().filter(|address| address.link == link.index) {
            let family = if address.local.addr().is_ipv4() { "inet" } else { "inet6" };
            let _ = write!(text, "    {family} {} scope {}", address.local, address.scope);
            let flags = address.flags.iter_names();
            text.extend(flags.map(|(flag, _)| format!(" {}", flag.to_lowercase())));
            text.push('\n');
        }
    }
    Ok(text)
}

/// Returns the routes of all tables.
pub fn routes() -> Result<String, Error> {
    let names: BTreeMap<u32, String> =
        link::list()?.into_iter().map(|link| (link.index, link.name)).collect();
    let mut text = String::new();
    for route in route::list(|_| true)? {
        let name = route.link.and_then(|index| names.get(&index));
        let device = name.map(|name| format!(" dev {name}")).unwrap_or_default();
        let onlink = if route.is_onlink { " onlink" } else { "" };
        let protocol = protocol(route.protocol);
        let _ = writeln!(text, "{route}{device}{onlink} proto {protocol}");
    }
    Ok(text)
}

/// Formats all routing rules, including selectors that Kontiki itself does not use.
pub fn rules() -> Result<String, Error> {
    use RuleAttribute::{
        Destination, FwMark, FwMask, Priority, Protocol, Source, SuppressPrefixLen, Table,
    };
    let lines = rule::dump(|payload| {
        let rule = rule::decode(payload)?;
        let header = RuleHeader::parse(payload).ok()?;
        let mut line = format!("{rule} proto {}", protocol(rule.protocol));
        for attribute in NlasIterator::new(payload.get(header.buffer_len()..)?).flatten() {
            match RuleAttribute::parse(&attribute) {
                Ok(Priority(_) | Source(_) | FwMark(_) | FwMask(_) | Table(_) | Protocol(_))
                | Ok(SuppressPrefixLen(u32::MAX))
                | Err(_) => {}
                Ok(Destination(address)) => line += &format!(" to {address}/{}", header.dst_len),
                Ok(other) => line += &format!(" {other:?}"),
            }
        }
        if header.action != RuleAction::ToTable {
            line += &format!(" {:?}", header.action);
        }
        Some(line + if header.flags.contains(RuleFlags::Invert) { " inverted\n" } else { "\n" })
    });
    Ok(lines?.concat())
}

fn protocol(number: u8) -> String {
    match RouteProtocol::from(number) {
        RouteProtocol::Other(_) => number.to_string(),
        known => known.to_string(),
    }
}
