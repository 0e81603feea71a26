//! Routing rules that choose a table by a packet's source and mark.

use std::fmt;

use ipnet::IpNet;
use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::{
    RouteNetlinkMessage::{self, DelRule, GetRule, NewRule},
    rule::{RuleAction, RuleAttribute, RuleHeader, RuleMessage},
};

use crate::{
    Change, Error,
    attributes::{Attributes, family},
    socket::{self, Request},
};

// From linux/fib_rules.h.
const FRA_SRC: u16 = 2;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    pub priority: u32,
    pub source: IpNet,
    pub mark: u32,
    /// The bits of the mark that are compared.
    pub mask: u32,
    pub table: u32,
    /// Identifies the program that created the rule. Rules that differ only in this field are
    /// different rules.
    pub protocol: u8,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: from {}", self.priority, self.source)?;
        if self.mask != 0 {
            write!(f, " fwmark {:#x}/{:#x}", self.mark, self.mask)?;
        }
        write!(f, " lookup {}", self.table)
    }
}

/// Returns the rules of IPv4 and IPv6. A kernel without policy routing has none.
pub fn list() -> Result<Vec<Rule>, Error> {
    dump(decode)
}

pub(crate) fn dump<T>(decode: impl FnMut(&[u8]) -> Option<T>) -> Result<Vec<T>, Error> {
    let listed = socket::dump(&GetRule(RuleMessage::default()), decode);
    match listed.map_err(|cause| Error::new("list the routing rules", cause)) {
        Err(error) if error.is_unsupported() => Ok(Vec::new()),
        listed => listed,
    }
}

/// Makes all changes that the kernel accepts, and returns the first error.
pub fn change(changes: impl IntoIterator<Item = Change<Rule>>) -> Result<(), Error> {
    socket::execute(changes.into_iter().map(request))
}

fn request(change: Change<Rule>) -> Request<RouteNetlinkMessage> {
    let (Change::Set(rule) | Change::Delete(rule)) = change;
    let mut message = RuleMessage::default();
    message.header.family = family(rule.source.addr());
    message.header.src_len = rule.source.prefix_len();
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Priority(rule.priority),
        RuleAttribute::Source(rule.source.addr()),
        RuleAttribute::FwMark(rule.mark),
        RuleAttribute::FwMask(rule.mask),
        RuleAttribute::Table(rule.table),
        RuleAttribute::Protocol(rule.protocol.into()),
    ];
    if let Change::Delete(_) = change {
        let action = format!("delete the routing rule {rule}");
        return Request::new(DelRule(message), 0, action).ignoring(libc::ENOENT);
    }
    let action = format!("add the routing rule {rule}");
    Request::new(NewRule(message), NLM_F_CREATE | NLM_F_EXCL, action).ignoring(libc::EEXIST)
}

pub(crate) fn decode(payload: &[u8]) -> Option<Rule> {
    let header = RuleHeader::parse(payload).ok()?;
    let attributes = Attributes::<22>::new(payload.get(header.buffer_len()..)?);
    Some(Rule {
        priority: attributes.u32(FRA_PRIORITY).unwrap_or(0),
        source: attributes.range(FRA_SRC, header.family, header.src_len)?,
        mark: attributes.u32(FRA_FWMARK).unwrap_or(0),
        mask: attributes.u32(FRA_FWMASK).unwrap_or(0),
        table: attributes.u32(FRA_TABLE).unwrap_or(header.table.into()),
        protocol: attributes.u8(FRA_PROTOCOL).unwrap_or(0),
    })
}
