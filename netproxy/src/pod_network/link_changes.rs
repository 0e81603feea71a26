//! Tells when the node's interfaces, addresses or routing rules change.

use std::{io, os::fd::OwnedFd, time::Duration};

use socket2::{Domain, Protocol, SockAddr, SockAddrStorage, Socket, Type};
use tokio::{
    io::unix::AsyncFd,
    time::{sleep, timeout},
};

use crate::async_fd;

/// How long further changes are awaited. Each pod that starts makes some.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// Messages are not read, so they may be cut off.
const MESSAGE_MAX: usize = 64;

/// A socket that receives the kernel's messages about interfaces and addresses.
pub(super) struct LinkChanges(AsyncFd<OwnedFd>);

impl LinkChanges {
    pub(super) fn open() -> io::Result<LinkChanges> {
        LinkChanges::subscribe(
            libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR,
        )
    }

    /// Reports changes of routing rules, not of links.
    pub(super) fn for_rules() -> io::Result<LinkChanges> {
        LinkChanges::subscribe(
            (1 << (libc::RTNLGRP_IPV4_RULE - 1)) | (1 << (libc::RTNLGRP_IPV6_RULE - 1)),
        )
    }

    fn subscribe(mask: libc::c_int) -> io::Result<LinkChanges> {
        let protocol = Protocol::from(libc::NETLINK_ROUTE);
        let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(protocol))?;
        socket.bind(&groups(mask))?;
        socket.set_nonblocking(true)?;
        Ok(LinkChanges(async_fd::readable(socket)?))
    }

    /// Waits for changes, and until they have probably ended.
    pub(super) async fn next(&self) {
        // An error means that messages were lost, which are changes too.
        let _ = async_fd::read(&self.0, MESSAGE_MAX).await;
        sleep(DEBOUNCE).await;
        let more = || timeout(Duration::ZERO, async_fd::read(&self.0, MESSAGE_MAX));
        while let Ok(Ok(_)) = more().await {}
    }
}

#[expect(unsafe_code, reason = "socket2 has no type for addresses of netlink")]
fn groups(groups: libc::c_int) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: `sockaddr_nl` is an address type, which fits and has no invalid values.
    let netlink = unsafe { storage.view_as::<libc::sockaddr_nl>() };
    netlink.nl_family = libc::sa_family_t::try_from(libc::AF_NETLINK).expect("a small constant");
    netlink.nl_groups = groups.cast_unsigned();
    let length = libc::socklen_t::try_from(size_of::<libc::sockaddr_nl>()).expect("12 bytes");
    // SAFETY: the storage was initialised above, with this length.
    unsafe { SockAddr::new(storage, length) }
}
