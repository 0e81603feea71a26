//! Reads and deletes entries of the conntrack table. The table may have a million entries, so they
//! are passed to a callback instead of being collected.

use std::net::{IpAddr, SocketAddr};

use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED, NLM_F_DUMP, NetlinkSerializable};

use crate::{
    Error,
    attributes::{Attributes, family},
    socket::{self, Message, Request},
};

// From linux/netfilter/nfnetlink_conntrack.h. The high byte of a message's type is the subsystem.
const CT_GET: u16 = 0x0101;
const CT_DELETE: u16 = 0x0102;
const CT_GET_STATS_CPU: u16 = 0x0104;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_PROTOINFO: u16 = 4;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_IP_V6_DST: u16 = 4;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const TCP_CONNTRACK_SYN_SENT: u8 = 1;
const TCP_CONNTRACK_TIME_WAIT: u8 = 7;
const TCP_CONNTRACK_CLOSE: u8 = 8;
const COUNTERS: [(u16, &str); 10] = [
    (2, "found"),
    (4, "invalid"),
    (8, "insert"),
    (9, "insert_failed"),
    (10, "drop"),
    (11, "early_drop"),
    (12, "error"),
    (13, "search_restart"),
    (14, "clash_resolve"),
    (15, "chaintoolong"),
];

/// The length of `nfgenmsg`: a family, a version, and two bytes that hold the CPU number in
/// statistics.
const HEADER_LENGTH: usize = 4;

type Values<'a> = Attributes<'a, 19>;

/// The addresses of packets in one direction. Ports are 0 if the protocol has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuple {
    pub source: SocketAddr,
    pub destination: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The number of the transport protocol.
    pub protocol: u8,
    /// The addresses of the first packet, before any translation.
    pub original: Tuple,
    pub reply: Tuple,
    /// Whether it is a TCP connection that has not been answered.
    pub is_syn_sent: bool,
    /// Whether it is a TCP connection that was reset, or that both sides have closed.
    pub is_closed: bool,
}

/// Visits all connections.
///
/// Both address families are listed together. To list only a family with few entries, the kernel
/// would walk the whole table without yielding, and that CPU would handle no packets meanwhile.
pub fn for_each(mut visit: impl FnMut(&Connection)) -> Result<(), Error> {
    dump(CT_GET, |_, values| decode(values).iter().for_each(&mut visit))
}

/// Deletes the connections that `is_stale` selects, with one pass over the table.
pub fn delete(is_stale: impl Fn(&Connection) -> bool) -> Result<(), Error> {
    let mut stale = Vec::new();
    dump(CT_GET, |_, values| {
        // Every decoded entry has a tuple. That matters because a request without a tuple would
        // delete the whole table.
        let Some(connection) = decode(values).filter(&is_stale) else { return };
        // The id protects a new connection that has reused the tuple meanwhile.
        let key = [(CTA_TUPLE_ORIG, NLA_F_NESTED), (CTA_ID, 0), (CTA_ZONE, 0)].into_iter();
        let key = key.filter(|(kind, _)| !values.bytes(*kind).is_empty());
        let key = key.map(|(kind, flag)| DefaultNla::new(kind | flag, values.bytes(kind).into()));
        stale.push((connection.original.destination, key.collect::<Vec<_>>()));
    })?;
    socket::execute(stale.into_iter().map(|(to, attributes)| {
        let message = Command { kind: CT_DELETE, family: family(to.ip()).into(), attributes };
        let action = format!("delete a tracked connection to {to}");
        Request::new(message, 0, action).ignoring(libc::ENOENT)
    }))
}

/// Returns the counters of each CPU, a line each.
pub fn statistics() -> Result<String, Error> {
    let mut text = String::new();
    dump(CT_GET_STATS_CPU, |cpu, values| {
        let counters = COUNTERS.iter().filter_map(|(kind, name)| {
            Some(format!(" {name}={}", u32::from_be_bytes(values.array(*kind)?)))
        });
        text += &format!("cpu={cpu}{}\n", counters.collect::<String>());
    })?;
    Ok(text)
}

fn dump(kind: u16, mut visit: impl FnMut(u16, &Values<'_>)) -> Result<(), Error> {
    let request = Command { kind, family: 0, attributes: Vec::new() };
    let dumped = socket::query(request, NLM_F_DUMP, |payload| {
        if let [_, _, high, low, attributes @ ..] = payload {
            visit(u16::from_be_bytes([*high, *low]), &Values::new(attributes));
        }
    });
    match dumped.map_err(|cause| Error::new("read the connection tracking table", cause)) {
        Err(error) if error.is_unsupported() || error.code() == Some(libc::EINVAL) => {
            Err(error.with_explanation("the kernel needs its module nf_conntrack_netlink"))
        }
        dumped => dumped.map(drop),
    }
}

fn decode(values: &Values<'_>) -> Option<Connection> {
    let (protocol, original) = decode_tuple(values.bytes(CTA_TUPLE_ORIG))?;
    let (_, reply) = decode_tuple(values.bytes(CTA_TUPLE_REPLY))?;
    let tcp = Attributes::<2>::new(values.bytes(CTA_PROTOINFO)).nested(CTA_PROTOINFO_TCP);
    let state = tcp.u8(CTA_PROTOINFO_TCP_STATE);
    let is_syn_sent = state == Some(TCP_CONNTRACK_SYN_SENT);
    let is_closed = matches!(state, Some(TCP_CONNTRACK_TIME_WAIT | TCP_CONNTRACK_CLOSE));
    Some(Connection { protocol, original, reply, is_syn_sent, is_closed })
}

fn decode_tuple(bytes: &[u8]) -> Option<(u8, Tuple)> {
    let tuple = Attributes::<5>::new(bytes);
    let ip = tuple.nested(CTA_TUPLE_IP);
    let transport = tuple.nested(CTA_TUPLE_PROTO);
    let end = |v4, v6, port| {
        let address: IpAddr = ip.address(v4).or_else(|| ip.address(v6))?;
        Some(SocketAddr::new(address, transport.port(port).unwrap_or(0)))
    };
    let source = end(CTA_IP_V4_SRC, CTA_IP_V6_SRC, CTA_PROTO_SRC_PORT)?;
    let destination = end(CTA_IP_V4_DST, CTA_IP_V6_DST, CTA_PROTO_DST_PORT)?;
    Some((transport.u8(CTA_PROTO_NUM)?, Tuple { source, destination }))
}

struct Command {
    kind: u16,
    family: u8,
    attributes: Vec<DefaultNla>,
}

impl Message for Command {
    const PROTOCOL: i32 = libc::NETLINK_NETFILTER;
}

impl NetlinkSerializable for Command {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        HEADER_LENGTH + self.attributes.as_slice().buffer_len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let (header, attributes) = buffer.split_at_mut(HEADER_LENGTH);
        header.copy_from_slice(&[self.family, 0, 0, 0]);
        self.attributes.as_slice().emit(attributes);
    }
}
