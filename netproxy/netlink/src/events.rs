//! Subscribes to the kernel's notifications of network changes, and decodes the deletions of
//! addresses, routes and rules.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use netlink_sys::Socket;

use crate::{
    address::{self, Address},
    route::{self, Route},
    rule::{self, Rule},
    socket,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deleted {
    Address(Address),
    Route(Route),
    Rule(Rule),
}

/// Returns a non-blocking socket that receives the notifications of these groups (`RTNLGRP_*`).
pub fn subscribe(groups: &[u32]) -> io::Result<OwnedFd> {
    let socket = Socket::new(libc::NETLINK_ROUTE)?;
    socket.bind_auto()?;
    groups.iter().try_for_each(|group| socket.add_membership(*group))?;
    socket.set_nonblocking(true)?;
    socket.as_fd().try_clone_to_owned()
}

/// Returns the deletions that a notification datagram reports.
pub fn deleted(datagram: &[u8]) -> impl Iterator<Item = Deleted> {
    socket::messages(datagram).filter_map(|message| match message.message_type() {
        libc::RTM_DELADDR => address::decode(message.payload()).map(Deleted::Address),
        libc::RTM_DELROUTE => route::decode(message.payload()).map(Deleted::Route),
        libc::RTM_DELRULE => rule::decode(message.payload()).map(Deleted::Rule),
        _ => None,
    })
}
