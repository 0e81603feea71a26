//! Configures the kernel's WireGuard through generic netlink.

use std::{collections::BTreeMap, fmt::Debug, io};

use ipnet::IpNet;
use netlink_packet_core::{Emitable, NetlinkDeserializable, NetlinkHeader};
use netlink_packet_generic::{
    GenlFamily, GenlMessage,
    ctrl::{GenlCtrl, GenlCtrlCmd, nlas::GenlCtrlAttrs},
};
use netlink_packet_wireguard::{
    WireguardAddressFamily as Family, WireguardAllowedIp, WireguardAllowedIpAttr as RangeAttribute,
    WireguardAttribute as Attribute, WireguardCmd, WireguardMessage, WireguardPeer,
    WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};

use super::device::{Config, Key, Peer, Status};
use crate::{
    Error,
    attributes::Attributes,
    error::Cause,
    link::Link,
    socket::{self, Message, Request},
};

/// The maximum number of ranges per request, so that a batch fits into the socket's buffer however
/// many ranges a peer has.
const RANGES_MAX: usize = 32;

// From linux/genetlink.h.
const GENL_HDRLEN: usize = 4;
const CTRL_ATTR_FAMILY_ID: u16 = 1;

impl<F: GenlFamily + Emitable + Debug> Message for GenlMessage<F> {
    const PROTOCOL: i32 = libc::NETLINK_GENERIC;
}

pub(super) fn configure(link: &Link, config: &Config, now: u64) -> Result<(), Error> {
    let failed = |cause| Error::new(format!("read the peers of {}", link.name), cause);
    let family = family_id().map_err(failed)?;
    let message = |cmd, mut attributes: Vec<Attribute>| {
        attributes.push(Attribute::IfIndex(link.index));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(family);
        message
    };
    let replies = socket::dump(&message(WireguardCmd::GetDevice, Vec::new()), |payload| {
        GenlMessage::<WireguardMessage>::deserialize(&NetlinkHeader::default(), payload).ok()
    });
    let mut current = BTreeMap::new();
    for attribute in replies.map_err(failed)?.iter().flat_map(|reply| &reply.payload.attributes) {
        if let Attribute::Peers(peers) = attribute {
            peers.iter().for_each(|peer| decode_peer(peer, &mut current));
        }
    }
    let set = |what: &str, attributes| {
        let action = format!("set {what} of {}", link.name);
        Request::new(message(WireguardCmd::SetDevice, attributes), 0, action)
    };
    // The kernel ignores the key and port if they are unchanged.
    let own = vec![Attribute::PrivateKey(config.private_key), Attribute::ListenPort(config.port)];
    let own = set(&format!("the key and UDP port {}", config.port), own);
    let changes = config.changes(&current, now).into_iter();
    let peers = changes.flat_map(|(key, peer)| encode_peer(key, peer));
    let peers = peers.map(|peer| set("a peer", vec![Attribute::Peers(vec![peer])]));
    socket::execute(std::iter::once(own).chain(peers))
}

fn family_id() -> Result<u16, Cause> {
    let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned())];
    let request = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas });
    let mut id = None;
    socket::query(request, 0, |payload| {
        let attributes = Attributes::<2>::new(payload.get(GENL_HDRLEN..).unwrap_or_default());
        id = attributes.array(CTRL_ATTR_FAMILY_ID).map(u16::from_ne_bytes);
    })?;
    id.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData).into())
}

/// Encodes a peer's change, split into one part per request.
fn encode_peer(key: Key, peer: Option<&Peer>) -> Vec<WireguardPeer> {
    let part = |attribute| WireguardPeer(vec![PeerAttribute::PublicKey(key), attribute]);
    let Some(peer) = peer else {
        return vec![part(PeerAttribute::Flags(WireguardPeerFlags::RemoveMe))];
    };
    let ranges: Vec<_> = peer.allowed.iter().map(encode_range).collect();
    let mut chunks = ranges.chunks(RANGES_MAX).map(|chunk| PeerAttribute::AllowedIps(chunk.into()));
    let mut first = part(PeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps));
    first.0.push(PeerAttribute::Endpoint(peer.endpoint));
    first.0.extend(chunks.next());
    std::iter::once(first).chain(chunks.map(part)).collect()
}

fn encode_range(range: &IpNet) -> WireguardAllowedIp {
    WireguardAllowedIp(vec![
        RangeAttribute::Family(if range.addr().is_ipv4() { Family::Ipv4 } else { Family::Ipv6 }),
        RangeAttribute::IpAddr(range.addr()),
        RangeAttribute::Cidr(range.prefix_len()),
    ])
}

/// Merges one part of a peer's status into `peers`. A large peer is split across messages, and each
/// part begins with the public key.
fn decode_peer(peer: &WireguardPeer, peers: &mut BTreeMap<Key, Status>) {
    let [PeerAttribute::PublicKey(key), attributes @ ..] = peer.as_slice() else { return };
    let status = peers.entry(*key).or_default();
    for attribute in attributes {
        match attribute {
            PeerAttribute::Endpoint(endpoint) => status.endpoint = Some(*endpoint),
            PeerAttribute::LastHandshake(time) => {
                status.last_handshake = time.seconds.try_into().unwrap_or(0);
            }
            PeerAttribute::AllowedIps(ranges) => {
                status.allowed.extend(ranges.iter().filter_map(decode_range));
            }
            _ => {}
        }
    }
}

fn decode_range(range: &WireguardAllowedIp) -> Option<IpNet> {
    let mut address = None;
    let mut length = None;
    for attribute in &range.0 {
        match attribute {
            RangeAttribute::IpAddr(value) => address = Some(*value),
            RangeAttribute::Cidr(value) => length = Some(*value),
            _ => {}
        }
    }
    IpNet::new(address?, length?).ok()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv6Addr};

    use super::*;

    #[test]
    fn peer_with_thousands_of_ranges_is_split_and_joined() {
        let allowed = (0..5000).map(|bits| IpNet::from(IpAddr::from(Ipv6Addr::from_bits(bits))));
        let peer = Peer { endpoint: "192.0.2.1:1".parse().unwrap(), allowed: allowed.collect() };
        let replace = PeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps);
        let mut peers = BTreeMap::new();
        for (index, part) in encode_peer([1; 32], Some(&peer)).iter().enumerate() {
            assert!(part.buffer_len() < 2048);
            assert_eq!(part.contains(&replace), index == 0);
            decode_peer(part, &mut peers);
        }
        let status = &peers[&[1; 32]];
        assert_eq!((status.endpoint, &status.allowed), (Some(peer.endpoint), &peer.allowed));
    }
}
