//! The IP addresses of links.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::Emitable;
pub use netlink_packet_route::address::AddressScope;
use netlink_packet_route::{
    RouteNetlinkMessage::{DelAddress, GetAddress, NewAddress},
    address::{AddressAttribute, AddressHeader, AddressHeaderFlags, AddressMessage, CacheInfo},
};

use crate::{
    Error,
    attributes::{Attributes, family},
    socket::{self, CREATE_OR_REPLACE, Request},
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    /// The index of its link.
    pub link: u32,
    /// The address, with the prefix length of its network.
    pub local: IpNet,
    pub scope: AddressScope,
    pub flags: AddressHeaderFlags,
    /// The label, which only IPv4 addresses have. The default is the link's name.
    pub label: Option<String>,
}

pub fn list() -> Result<Vec<Address>, Error> {
    let listed = socket::dump(&GetAddress(AddressMessage::default()), decode);
    listed.map_err(|cause| Error::new("list the addresses", cause))
}

/// Adds a single address to a link. The kernel does not choose it as a source outside of `scope`.
/// An IPv6 address is marked as deprecated instead, because its scope cannot be set.
pub fn set(link: u32, address: IpAddr, scope: AddressScope) -> Result<(), Error> {
    let mut request = message(link, address);
    request.header.scope = scope;
    if address.is_ipv6() {
        // Duplicate address detection would briefly keep sockets from binding the address, even on
        // `lo`.
        request.header.flags = AddressHeaderFlags::Nodad;
        let mut lifetimes = CacheInfo::default();
        lifetimes.ifa_valid = u32::MAX;
        request.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    }
    let action = format!("add the address {address}");
    socket::execute([Request::new(NewAddress(request), CREATE_OR_REPLACE, action)])
}

/// Deletes a single address if the link has it.
pub fn delete(link: u32, address: IpAddr) -> Result<(), Error> {
    let request = message(link, address);
    let action = format!("delete the address {address}");
    socket::execute([Request::new(DelAddress(request), 0, action).ignoring(libc::EADDRNOTAVAIL)])
}

fn message(link: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.prefix_len = IpNet::from(address).prefix_len();
    message.header.index = link;
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}

pub(crate) fn decode(payload: &[u8]) -> Option<Address> {
    let header = AddressHeader::parse(payload).ok()?;
    let attributes = Attributes::<4>::new(payload.get(header.buffer_len()..)?);
    // If both attributes exist, `IFA_ADDRESS` is the address of the link's peer.
    let local = attributes.address(libc::IFA_LOCAL).or(attributes.address(libc::IFA_ADDRESS))?;
    Some(Address {
        link: header.index,
        local: IpNet::new(local, header.prefix_len).ok()?,
        scope: header.scope,
        flags: header.flags,
        label: attributes.text(libc::IFA_LABEL),
    })
}
