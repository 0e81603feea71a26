//! Routes of IPv4 and IPv6.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;
use netlink_packet_core::Emitable;
pub use netlink_packet_route::route::RouteType;
use netlink_packet_route::{
    RouteNetlinkMessage::{self, DelRoute, GetRoute, NewRoute},
    route::{RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteScope},
};

use crate::{
    Change, Error,
    attributes::{self, Attributes, family},
    socket::{self, CREATE_OR_REPLACE, Request},
};

/// The number of the main table.
pub const MAIN: u32 = 254;

/// From linux/rtnetlink.h: an address family, and a gateway of that family.
const RTA_VIA: u16 = 18;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    pub table: u32,
    pub destination: IpNet,
    pub kind: RouteType,
    /// Identifies the program that created the route.
    pub protocol: u8,
    pub gateway: Option<IpAddr>,
    /// The index of the link. A route with several next hops has neither link nor gateway.
    pub link: Option<u32>,
    /// Whether the gateway is on the link even if no route says so.
    pub is_onlink: bool,
    /// The preferred source address for the host's own packets.
    pub source: Option<IpAddr>,
    pub metric: Option<u32>,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !matches!(self.kind, RouteType::Unicast | RouteType::Unspec) {
            write!(f, "{} ", format!("{:?}", self.kind).to_lowercase())?;
        }
        write!(f, "{}", self.destination)?;
        self.gateway.map_or(Ok(()), |gateway| write!(f, " via {gateway}"))?;
        self.source.map_or(Ok(()), |source| write!(f, " src {source}"))?;
        self.metric.map_or(Ok(()), |metric| write!(f, " metric {metric}"))?;
        if self.table != MAIN {
            write!(f, " table {}", self.table)?;
        }
        Ok(())
    }
}

/// Returns the routes of all tables that `is_wanted` selects. They are filtered while they are
/// read, because a host that is a router may have a million routes.
pub fn list(is_wanted: impl Fn(&Route) -> bool) -> Result<Vec<Route>, Error> {
    dump(libc::RTPROT_UNSPEC, is_wanted)
}

/// Returns the routes of one protocol, filtered by the kernel.
pub fn list_by_protocol(protocol: u8) -> Result<Vec<Route>, Error> {
    dump(protocol, |route| route.protocol == protocol)
}

fn dump(protocol: u8, is_wanted: impl Fn(&Route) -> bool) -> Result<Vec<Route>, Error> {
    let mut request = RouteMessage::default();
    request.header.protocol = protocol.into();
    let listed = socket::dump(&GetRoute(request), |payload| decode(payload).filter(&is_wanted));
    listed.map_err(|cause| Error::new("list the routes", cause))
}

/// Makes all changes that the kernel accepts, and returns the first error. A route is deleted by its
/// table, destination and protocol.
pub fn change(changes: impl IntoIterator<Item = Change<Route>>) -> Result<(), Error> {
    socket::execute(changes.into_iter().map(request))
}

fn request(change: Change<Route>) -> Request<RouteNetlinkMessage> {
    let (Change::Set(route) | Change::Delete(route)) = change;
    let mut message = RouteMessage::default();
    let RouteMessage { header, attributes, .. } = &mut message;
    header.address_family = family(route.destination.addr());
    header.destination_prefix_length = route.destination.prefix_len();
    header.protocol = route.protocol.into();
    attributes.push(RouteAttribute::Table(route.table));
    attributes.push(RouteAttribute::Destination(route.destination.addr().into()));
    if let Change::Delete(_) = change {
        // This matches every scope.
        header.scope = RouteScope::NoWhere;
        let action = format!("delete the route {route}");
        return Request::new(DelRoute(message), 0, action).ignoring(libc::ESRCH);
    }
    header.kind = route.kind;
    header.flags.set(RouteFlags::Onlink, route.is_onlink);
    if route.kind == RouteType::Unicast && route.gateway.is_none() {
        header.scope = RouteScope::Link;
    }
    attributes.extend(route.gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())));
    attributes.extend(route.source.map(|source| RouteAttribute::PrefSource(source.into())));
    attributes.extend(route.link.map(RouteAttribute::Oif));
    attributes.extend(route.metric.map(RouteAttribute::Priority));
    Request::new(NewRoute(message), CREATE_OR_REPLACE, format!("add the route {route}"))
}

pub(crate) fn decode(payload: &[u8]) -> Option<Route> {
    let header = RouteHeader::parse(payload).ok()?;
    // Cloned routes only cache facts that the kernel has learned about a path, such as its MTU.
    if header.flags.contains(RouteFlags::Cloned) {
        return None;
    }
    let values = Attributes::<20>::new(payload.get(header.buffer_len()..)?);
    let via = || attributes::address(values.bytes(RTA_VIA).get(2..)?);
    let length = header.destination_prefix_length;
    Some(Route {
        table: values.u32(libc::RTA_TABLE).unwrap_or(header.table.into()),
        destination: values.range(libc::RTA_DST, header.address_family, length)?,
        kind: header.kind,
        protocol: header.protocol.into(),
        gateway: values.address(libc::RTA_GATEWAY).or_else(via),
        link: values.u32(libc::RTA_OIF),
        is_onlink: header.flags.contains(RouteFlags::Onlink),
        source: values.address(libc::RTA_PREFSRC),
        metric: values.u32(libc::RTA_PRIORITY),
    })
}
