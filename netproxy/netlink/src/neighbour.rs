//! Permanent neighbours of a link, and the forwarding database of a VXLAN device.

use std::net::IpAddr;

use netlink_packet_core::Emitable;
use netlink_packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{self, DelNeighbour, GetNeighbour, NewNeighbour},
    neighbour::{
        NeighbourAttribute, NeighbourFlags, NeighbourHeader, NeighbourMessage, NeighbourState,
    },
};

use crate::{
    Change, Error, Mac,
    attributes::{Attributes, family},
    link::Link,
    socket::{self, CREATE_OR_REPLACE, Request},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Maps IP addresses to Ethernet addresses.
    Neighbours,
    /// Maps Ethernet addresses to the IP addresses of remote tunnel endpoints.
    Forwarding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub address: IpAddr,
    pub mac: Mac,
}

pub fn list(table: Table, link: &Link) -> Result<Vec<Entry>, Error> {
    let mut request = NeighbourMessage::default();
    request.attributes.push(NeighbourAttribute::IfIndex(link.index));
    if table == Table::Forwarding {
        request.header.family = AddressFamily::Bridge;
    }
    let listed = socket::dump(&GetNeighbour(request), |payload| {
        let header = NeighbourHeader::parse(payload).ok()?;
        let is_learned = table == Table::Neighbours && header.state != NeighbourState::Permanent;
        let attributes = Attributes::<3>::new(payload.get(header.buffer_len()..)?);
        let address = attributes.address(libc::NDA_DST)?;
        let mac = attributes.array(libc::NDA_LLADDR)?;
        (header.ifindex == link.index && !is_learned).then_some(Entry { address, mac })
    });
    listed.map_err(|cause| Error::new(format!("list the neighbours on {}", link.name), cause))
}

/// Makes all changes that the kernel accepts, and returns the first error.
pub fn change(
    table: Table,
    link: &Link,
    changes: impl IntoIterator<Item = Change<Entry>>,
) -> Result<(), Error> {
    socket::execute(changes.into_iter().map(|change| request(table, link, change)))
}

fn request(table: Table, link: &Link, change: Change<Entry>) -> Request<RouteNetlinkMessage> {
    let (Change::Set(Entry { address, mac }) | Change::Delete(Entry { address, mac })) = change;
    let mut message = NeighbourMessage::default();
    let (family, flags, name) = match table {
        Table::Neighbours => (family(address), NeighbourFlags::empty(), "neighbour"),
        Table::Forwarding => (AddressFamily::Bridge, NeighbourFlags::Own, "forwarding entry for"),
    };
    let ifindex = link.index;
    let state = NeighbourState::Permanent;
    message.header = NeighbourHeader { family, ifindex, state, flags, ..Default::default() };
    message.attributes = vec![
        NeighbourAttribute::Destination(address.into()),
        NeighbourAttribute::LinkLayerAddress(mac.into()),
    ];
    let action = |verb: &str| format!("{verb} the {name} {address} on {}", link.name);
    match change {
        Change::Set(_) => Request::new(NewNeighbour(message), CREATE_OR_REPLACE, action("add")),
        Change::Delete(_) => {
            Request::new(DelNeighbour(message), 0, action("delete")).ignoring(libc::ENOENT)
        }
    }
}
