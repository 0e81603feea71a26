//! Finding free cluster IPs and node ports.

use std::net::IpAddr;

use ipnet::IpNet;

use super::allocate::cluster_ip_key;
use crate::strategy::Allocator;

/// Random attempts before all values are tried in order.
const RANDOM_ATTEMPTS: u32 = 32;

/// The position of an address in a CIDR.
pub(super) fn offset(cidr: IpNet, address: IpAddr) -> u128 {
    number(address).saturating_sub(number(cidr.network()))
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(ip) => u128::from(u32::from(ip)),
        IpAddr::V6(ip) => u128::from(ip),
    }
}

fn at_offset(cidr: IpNet, offset: u64) -> Option<IpAddr> {
    let bits = number(cidr.network()) + u128::from(offset);
    match cidr {
        IpNet::V4(_) => u32::try_from(bits).ok().map(|bits| IpAddr::V4(bits.into())),
        IpNet::V6(_) => Some(IpAddr::V6(bits.into())),
    }
}

/// Allocates a random address from the upper band. The lower band is for addresses that users
/// choose.
pub(super) fn free_address(cidr: IpNet, allocator: &dyn Allocator) -> Option<IpAddr> {
    let host_bits = u32::from(cidr.max_prefix_len() - cidr.prefix_len()).min(16);
    let size = 1_u64 << host_bits;
    // Excludes the network address and, for IPv4, the broadcast address.
    let last = if cidr.addr().is_ipv4() { size.saturating_sub(2) } else { size - 1 };
    let reserved = (size / 16).clamp(16, 256).min(last / 2);
    let free = |offset: u64| {
        let address = at_offset(cidr, offset)?;
        let is_taken = allocator.is_reserved(&cluster_ip_key(address));
        (!is_taken && !allocator.is_set_aside(address)).then_some(address)
    };
    pick_free(reserved + 1, last, allocator, free).or_else(|| (1..=reserved).find_map(free))
}

/// Finds a free value between two bounds: a few random attempts, then all in order.
pub(super) fn pick_free<T>(
    first: u64,
    last: u64,
    allocator: &dyn Allocator,
    free: impl Fn(u64) -> Option<T>,
) -> Option<T> {
    let size = (last + 1).checked_sub(first).filter(|size| *size > 0)?;
    let random = (0..RANDOM_ATTEMPTS).find_map(|_| free(first + allocator.random_below(size)));
    random.or_else(|| {
        let start = allocator.random_below(size);
        (0..size).find_map(|step| free(first + (start + step) % size))
    })
}
