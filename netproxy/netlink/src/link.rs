//! Network interfaces.

use std::{io, net::IpAddr};

use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL};
pub use netlink_packet_route::link::{LinkFlags, LinkLayerType};
use netlink_packet_route::{
    RouteNetlinkMessage::{DelLink, GetLink, NewLink, SetLink},
    link::{
        InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkExtentMask, LinkHeader, LinkInfo,
        LinkMessage,
    },
};

use crate::{
    Error, Mac,
    attributes::Attributes,
    socket::{self, Request},
};

// From linux/if_link.h.
const IFLA_VXLAN_ID: u16 = 1;
const IFLA_VXLAN_LOCAL: u16 = 4;
const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_LOCAL6: u16 = 17;

/// The index of `lo`, in every namespace.
pub const LOOPBACK: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub layer: LinkLayerType,
    pub flags: LinkFlags,
    pub mtu: u32,
    pub mac: Option<Mac>,
    /// The driver of a virtual device, such as `veth`.
    pub kind: Option<String>,
    pub vxlan: Option<Vxlan>,
}

/// The settings that a VXLAN device is made with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vxlan {
    pub id: u32,
    /// The source of the tunnel's packets.
    pub local: IpAddr,
    pub port: u16,
    pub is_learning: bool,
}

pub fn list() -> Result<Vec<Link>, Error> {
    let request = GetLink(message(vec![LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats])]));
    socket::dump(&request, decode).map_err(|cause| Error::new("list the links", cause))
}

/// Returns a link, or an error if it does not exist.
pub fn get(name: &str) -> Result<Link, Error> {
    let request = GetLink(message(vec![named(name)]));
    let mut link = None;
    let replied = socket::query(request, 0, |payload| link = decode(payload));
    replied
        .and_then(|_| link.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData).into()))
        .map_err(|cause| Error::new(format!("find the link {name}"), cause))
}

/// Returns a link, or `None` if it does not exist.
pub fn find(name: &str) -> Result<Option<Link>, Error> {
    match get(name) {
        Err(error) if error.code() == Some(libc::ENODEV) => Ok(None),
        found => found.map(Some),
    }
}

pub fn add_vxlan(name: &str, mac: Mac, vxlan: Vxlan) -> Result<Link, Error> {
    let settings = vec![
        InfoVxlan::Id(vxlan.id),
        match vxlan.local {
            IpAddr::V4(local) => InfoVxlan::Local(local),
            IpAddr::V6(local) => InfoVxlan::Local6(local),
        },
        InfoVxlan::Port(vxlan.port),
        InfoVxlan::Learning(vxlan.is_learning),
    ];
    let info = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(settings))];
    add(name, vec![LinkAttribute::Address(mac.into()), LinkAttribute::LinkInfo(info)])
}

pub fn add_wireguard(name: &str) -> Result<Link, Error> {
    add(name, vec![LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)])])
}

fn add(name: &str, mut attributes: Vec<LinkAttribute>) -> Result<Link, Error> {
    attributes.push(named(name));
    let request = NewLink(message(attributes));
    let action = format!("add the link {name}");
    socket::execute([Request::new(request, NLM_F_CREATE | NLM_F_EXCL, action)])?;
    get(name)
}

/// Brings a link up, with another MTU if one is given.
pub fn set_up(link: &Link, mtu: Option<u32>) -> Result<(), Error> {
    let mtu = mtu.unwrap_or(link.mtu);
    if mtu == link.mtu && link.flags.contains(LinkFlags::Up) {
        return Ok(());
    }
    let mut request = message(vec![LinkAttribute::Mtu(mtu)]);
    request.header.index = link.index;
    request.header.flags = LinkFlags::Up;
    request.header.change_mask = LinkFlags::Up;
    let action = format!("bring the link {} up with MTU {mtu}", link.name);
    socket::execute([Request::new(SetLink(request), 0, action)])
}

/// Deletes a link if it exists.
pub fn delete(name: &str) -> Result<(), Error> {
    let request = message(vec![named(name)]);
    let action = format!("delete the link {name}");
    socket::execute([Request::new(DelLink(request), 0, action).ignoring(libc::ENODEV)])
}

fn named(name: &str) -> LinkAttribute {
    LinkAttribute::IfName(name.to_owned())
}

fn message(attributes: Vec<LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes = attributes;
    message
}

fn decode(payload: &[u8]) -> Option<Link> {
    let header = LinkHeader::parse(payload).ok()?;
    let attributes = Attributes::<20>::new(payload.get(header.buffer_len()..)?);
    let info = attributes.nested(libc::IFLA_LINKINFO);
    let kind = info.text(libc::IFLA_INFO_KIND);
    let vxlan = || {
        let data = info.nested(libc::IFLA_INFO_DATA);
        Some(Vxlan {
            id: data.u32(IFLA_VXLAN_ID)?,
            local: data.address(IFLA_VXLAN_LOCAL).or(data.address(IFLA_VXLAN_LOCAL6))?,
            port: data.port(IFLA_VXLAN_PORT)?,
            is_learning: data.u8(IFLA_VXLAN_LEARNING)? != 0,
        })
    };
    Some(Link {
        index: header.index,
        name: attributes.text(libc::IFLA_IFNAME)?,
        layer: header.link_layer_type,
        flags: header.flags,
        mtu: attributes.u32(libc::IFLA_MTU)?,
        mac: attributes.array(libc::IFLA_ADDRESS),
        vxlan: if kind.as_deref() == Some("vxlan") { vxlan() } else { None },
        kind,
    })
}
