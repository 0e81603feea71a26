//! IP addresses and networks.

use std::net::IpAddr;

use ipnet::IpNet;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{Outcome, Value},
};

pub(super) const TABLE: &[Row] = &[
    row("ip", "(string) ip", Rule::Read, ip),
    row("ip", "cidr.() ip", Rule::Accessor, |args, _| {
        read_network(args, |network| Value::Ip(network.addr()))
    }),
    row("isIP", "(string) bool", Rule::Read, |args, _| {
        Ok(Value::Bool(parse_address(text(args)?).is_ok()))
    }),
    row("ip.isCanonical", "(string) bool", Rule::ReadTwice, is_canonical),
    row("family", "ip.() int", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Int(if address.is_ipv4() { 4 } else { 6 }))
    }),
    row("isUnspecified", "ip.() bool", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Bool(address.is_unspecified()))
    }),
    row("isLoopback", "ip.() bool", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Bool(address.is_loopback()))
    }),
    row("isLinkLocalMulticast", "ip.() bool", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Bool(is_link_local_multicast(address)))
    }),
    row("isLinkLocalUnicast", "ip.() bool", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Bool(is_link_local_unicast(address)))
    }),
    row("isGlobalUnicast", "ip.() bool", Rule::Accessor, |args, _| {
        read_address(args, |address| Value::Bool(is_global_unicast(address)))
    }),
    row("cidr", "(string) cidr", Rule::Read, cidr),
    row("isCIDR", "(string) bool", Rule::Read, |args, _| {
        Ok(Value::Bool(parse_network(text(args)?).is_ok()))
    }),
    row("prefixLength", "cidr.() int", Rule::Accessor, |args, _| {
        read_network(args, |network| Value::Int(network.prefix_len().into()))
    }),
    row("masked", "cidr.() cidr", Rule::Accessor, |args, _| {
        read_network(args, |network| Value::Cidr(network.trunc()))
    }),
    row("containsIP", "cidr.(string) bool", Rule::ContainsIp(true), contains_ip),
    row("containsIP", "cidr.(ip) bool", Rule::ContainsIp(false), contains_ip),
    row("containsCIDR", "cidr.(string) bool", Rule::ContainsCidr(true), contains_cidr),
    row("containsCIDR", "cidr.(cidr) bool", Rule::ContainsCidr(false), contains_cidr),
];

fn text<'s>(args: &'s [Value<'_>]) -> Result<&'s str, Error> {
    args.first().and_then(Value::as_str).ok_or(Error::NoOverload)
}

fn is_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some())
}

fn parse_address(text: &str) -> Result<IpAddr, Error> {
    if text.contains('%') {
        let message = format!("IP address {text:?} with zone value is not allowed");
        return Err(Error::new(message));
    }
    let address: IpAddr = text.parse().map_err(|_| {
        let problem = format!("ParseAddr({text:?}): unable to parse IP");
        Error::new(format!(
            "IP Address {text:?} parse error during conversion from string: {problem}"
        ))
    })?;
    if is_mapped(address) {
        let message = format!("IPv4-mapped IPv6 address {text:?} is not allowed");
        return Err(Error::new(message));
    }
    Ok(address)
}

fn parse_network(text: &str) -> Result<IpNet, Error> {
    let failed = |problem: String| {
        Error::new(format!("network address parse error during conversion from string: {problem}"))
    };
    let prefix = text.split_once('/').map_or("", |(_, prefix)| prefix);
    let is_canonical = prefix == "0" || !prefix.starts_with(['0', '+']);
    let network: Option<IpNet> = text.parse().ok().filter(|_| is_canonical);
    let network =
        network.ok_or_else(|| failed(format!("netip.ParsePrefix({text:?}): invalid prefix")))?;
    if is_mapped(network.addr()) {
        return Err(failed(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(network)
}

fn ip<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    parse_address(text(args)?).map(Value::Ip)
}

fn cidr<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    parse_network(text(args)?).map(Value::Cidr)
}

fn is_canonical<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let text = text(args)?;
    Ok(Value::Bool(parse_address(text)?.to_string() == text))
}

fn read_address<'a>(args: &[Value<'a>], read: fn(IpAddr) -> Value<'static>) -> Outcome<'a> {
    match args {
        [Value::Ip(address)] => Ok(read(*address)),
        _ => Err(Error::NoOverload),
    }
}

fn read_network<'a>(args: &[Value<'a>], read: fn(IpNet) -> Value<'static>) -> Outcome<'a> {
    match args {
        [Value::Cidr(network)] => Ok(read(*network)),
        _ => Err(Error::NoOverload),
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

fn is_link_local_unicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn is_global_unicast(address: IpAddr) -> bool {
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    !(is_broadcast
        || address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || is_link_local_unicast(address))
}

fn contains_ip<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let (network, address) = match args {
        [Value::Cidr(network), Value::Ip(address)] => (network, *address),
        [Value::Cidr(network), Value::String(text)] => (network, parse_address(text)?),
        _ => return Err(Error::NoOverload),
    };
    Ok(Value::Bool(network.contains(&address)))
}

fn contains_cidr<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let (network, inner) = match args {
        [Value::Cidr(network), Value::Cidr(inner)] => (network, *inner),
        [Value::Cidr(network), Value::String(text)] => (network, parse_network(text)?),
        _ => return Err(Error::NoOverload),
    };
    Ok(Value::Bool(network.contains(&inner.trunc())))
}
