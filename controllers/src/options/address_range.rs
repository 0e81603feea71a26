//! Ranges of addresses for load balancers.

use std::{fmt, net::IpAddr, ops::RangeInclusive, str::FromStr};

use ipnet::IpNet;

/// Addresses of one family, given as a CIDR, as `FIRST-LAST` or as a single one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressRange {
    text: String,
    addresses: RangeInclusive<IpAddr>,
}

impl AddressRange {
    pub fn contains(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Whether the range and a CIDR have an address in common.
    pub fn overlaps(&self, cidr: &IpNet) -> bool {
        cidr.contains(self.addresses.start())
            || cidr.contains(self.addresses.end())
            || self.contains(cidr.network())
    }

    /// Whether it has IPv4 addresses.
    pub fn is_ipv4(&self) -> bool {
        self.addresses.start().is_ipv4()
    }

    /// All addresses in order.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let last = *self.addresses.end();
        let first = Some(*self.addresses.start());
        std::iter::successors(first, move |address| {
            (*address < last).then(|| following(*address)).flatten()
        })
    }
}

fn following(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(address) => Some(IpAddr::V4(u32::from(address).checked_add(1)?.into())),
        IpAddr::V6(address) => Some(IpAddr::V6(u128::from(address).checked_add(1)?.into())),
    }
}

fn preceding(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(address) => Some(IpAddr::V4(u32::from(address).checked_sub(1)?.into())),
        IpAddr::V6(address) => Some(IpAddr::V6(u128::from(address).checked_sub(1)?.into())),
    }
}

impl FromStr for AddressRange {
    type Err = String;

    fn from_str(text: &str) -> Result<AddressRange, String> {
        let text = text.trim();
        let wrong =
            || format!("{text:?} is not a CIDR, an address, or a range of them like FIRST-LAST");
        let (first, last) = if let Some((first, last)) = text.split_once('-') {
            let parse = |text: &str| text.trim().parse::<IpAddr>().map_err(|_| wrong());
            (parse(first)?, parse(last)?)
        } else if let Ok(address) = text.parse::<IpAddr>() {
            (address, address)
        } else {
            let cidr: IpNet = text.parse().map_err(|_| wrong())?;
            ends(&cidr.trunc())
        };
        if first.is_ipv4() != last.is_ipv4() || first > last {
            return Err(wrong());
        }
        Ok(AddressRange { text: text.to_owned(), addresses: first..=last })
    }
}

/// The first and last address for hosts. Routers use the first of an IPv6 network for themselves,
/// and IPv4 has a network and a broadcast address.
fn ends(cidr: &IpNet) -> (IpAddr, IpAddr) {
    let (first, last) = (cidr.network(), cidr.broadcast());
    if cidr.max_prefix_len() - cidr.prefix_len() < 2 {
        return (first, last);
    }
    let last = if first.is_ipv4() { preceding(last).unwrap_or(last) } else { last };
    (following(first).unwrap_or(first), last)
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_only_addresses_for_hosts() {
        let ends = |text: &str| {
            let range: AddressRange = text.parse().unwrap();
            format!("{} {}", range.addresses.start(), range.addresses.end())
        };
        assert_eq!(ends("10.0.0.0/29"), "10.0.0.1 10.0.0.6");
        assert_eq!(ends("10.0.0.7/29"), "10.0.0.1 10.0.0.6");
        assert_eq!(ends("10.0.0.4/31"), "10.0.0.4 10.0.0.5");
        assert_eq!(ends("10.0.0.4"), "10.0.0.4 10.0.0.4");
        assert_eq!(ends("10.0.0.4 - 10.0.0.9"), "10.0.0.4 10.0.0.9");
        assert_eq!(ends("fd00::/126"), "fd00::1 fd00::3");
        let all: AddressRange = "10.0.0.254-10.0.1.1".parse().unwrap();
        assert_eq!(all.iter().count(), 4);
        for text in ["", "10.0.0.9-10.0.0.4", "10.0.0.1-fd00::1", "10.0.0.0/33", "x"] {
            assert!(text.parse::<AddressRange>().is_err(), "{text}");
        }
    }

    #[test]
    fn overlaps_are_found_from_either_side() {
        let range: AddressRange = "10.0.0.4-10.0.0.9".parse().unwrap();
        for (cidr, expected) in [
            ("10.0.0.0/24", true),
            ("10.0.0.8/29", true),
            ("10.0.0.5/32", true),
            ("10.0.0.16/28", false),
            ("fd00::/8", false),
        ] {
            assert_eq!(range.overlaps(&cidr.parse().unwrap()), expected, "{cidr}");
        }
    }
}
