//! Ranges of addresses: an `ipBlock` without its exceptions.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;

use crate::plan::Family;

/// Consecutive addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AddressRange {
    pub first: IpAddr,
    pub last: IpAddr,
}

impl AddressRange {
    pub fn contains(&self, address: IpAddr) -> bool {
        Family::from_address(address) == Family::from_address(self.first)
            && (self.first..=self.last).contains(&address)
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            return write!(f, "{}", self.first);
        }
        write!(f, "{}-{}", self.first, self.last)
    }
}

/// The addresses of `block` that are in none of the exceptions.
pub(super) fn without(block: IpNet, exceptions: &[IpNet]) -> Vec<AddressRange> {
    let family = Family::from_address(block.addr());
    let same =
        exceptions.iter().filter(|exception| Family::from_address(exception.addr()) == family);
    let mut gaps: Vec<(u128, u128)> = same.map(bounds).collect();
    gaps.sort_unstable();
    let (mut next, last) = bounds(&block);
    let mut ranges = Vec::new();
    let range =
        |first, last| AddressRange { first: address(family, first), last: address(family, last) };
    for (from, to) in gaps.into_iter().filter(|(from, _)| *from <= last) {
        if from > next {
            ranges.push(range(next, from - 1));
        }
        // The last address of all has no successor.
        let Some(after) = to.checked_add(1) else { return ranges };
        next = next.max(after);
    }
    if next <= last {
        ranges.push(range(next, last));
    }
    ranges
}

/// The same addresses in as few ranges as possible, since ranges in a set must not overlap.
pub(super) fn merged(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    ranges.sort_unstable();
    let mut merged: Vec<AddressRange> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(before) if touches(before, &range) => before.last = before.last.max(range.last),
            _ => merged.push(range),
        }
    }
    merged
}

fn touches(before: &AddressRange, next: &AddressRange) -> bool {
    Family::from_address(before.first) == Family::from_address(next.first)
        && number(next.first) <= number(before.last).saturating_add(1)
}

fn bounds(range: &IpNet) -> (u128, u128) {
    (number(range.network()), number(range.broadcast()))
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address),
    }
}

fn address(family: Family, number: u128) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::from(u32::try_from(number).unwrap_or(u32::MAX)).into(),
        Family::V6 => Ipv6Addr::from(number).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_cut_out_of_a_block() {
        for (block, exceptions, expected) in [
            ("10.0.0.0/24", "", "10.0.0.0-10.0.0.255"),
            ("10.0.0.7/24", "10.0.0.0/25", "10.0.0.128-10.0.0.255"),
            (
                "10.0.0.0/24",
                "10.0.0.7/32,10.0.0.4/31",
                "10.0.0.0-10.0.0.3 10.0.0.6 10.0.0.8-10.0.0.255",
            ),
            ("10.0.0.0/24", "10.0.0.0/25,10.0.0.0/26", "10.0.0.128-10.0.0.255"),
            ("10.0.0.0/24", "10.0.0.0/8", ""),
            ("10.0.0.0/24", "fd00::/8,10.0.1.0/24", "10.0.0.0-10.0.0.255"),
            ("0.0.0.0/0", "255.255.255.255/32", "0.0.0.0-255.255.255.254"),
            ("::/0", "8000::/1", "::-7fff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
            ("::/0", "::/0", ""),
        ] {
            let exceptions: Vec<IpNet> =
                exceptions.split_terminator(',').map(|text| text.parse().unwrap()).collect();
            let ranges = without(block.parse().unwrap(), &exceptions);
            let text: Vec<String> = ranges.iter().map(AddressRange::to_string).collect();
            assert_eq!(text.join(" "), expected, "{block} without {exceptions:?}");
        }
    }

    #[test]
    fn overlapping_ranges_become_one() {
        let blocks =
            ["10.0.1.0/24", "10.0.0.0/24", "10.0.0.128/25", "10.0.3.0/24", "::/0", "::1/128"];
        let ranges = blocks.iter().flat_map(|block| without(block.parse().unwrap(), &[])).collect();
        let text: Vec<String> = merged(ranges).iter().map(AddressRange::to_string).collect();
        let all = "::-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff";
        assert_eq!(text, ["10.0.0.0-10.0.1.255", "10.0.3.0-10.0.3.255", all]);
    }
}
