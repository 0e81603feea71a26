//! The commands of DRBD 8.4, with the numbers of the kernel's `drbd_genl.h` and `drbd.h`.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use crate::{
    Error,
    error::cannot,
    netlink::{self, Attributes},
};

#[derive(Clone, Copy, Debug)]
enum Command {
    Status = 2,
    NewMinor = 5,
    NewResource = 7,
    Connect = 10,
    Disconnect = 11,
    Attach = 12,
    Resize = 13,
    Primary = 14,
    Secondary = 15,
    Compare = 17,
    Detach = 18,
    ResumeIo = 24,
    Down = 27,
}

const NO_MINOR: u32 = u32::MAX;
const HELD_OPEN: i32 = -12;
const NO_ERROR: i32 = 101;
const UNKNOWN_RESOURCE: i32 = 158;
const MINOR_EXISTS: i32 = 161;

const CONTEXT: u16 = 2;
const VOLUME: u16 = 1;
const RESOURCE: u16 = 2;
const OWN_ADDRESS: u16 = 3;
const PEER_ADDRESS: u16 = 4;

/// The addresses at which two copies listen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoints {
    pub own: SocketAddr,
    pub peer: SocketAddr,
}

/// What a connection needs. It has no `Debug`, so that the secret cannot reach a log.
#[derive(Clone, PartialEq, Eq)]
pub struct Link {
    pub endpoints: Endpoints,
    /// At most 63 bytes.
    pub secret: String,
}

/// A device that the kernel has.
pub(crate) struct Configured {
    pub minor: u32,
    /// The context that names its connection, if it has or wants one.
    connection: Option<Attributes>,
}

fn send(command: Command, minor: u32, attributes: &Attributes) -> Result<(), Error> {
    let reply = netlink::request(command as u8, minor, attributes);
    // Changes of state answer with small positive codes if they succeed.
    match reply.map_err(cannot(format!("send {command:?} to DRBD")))?.code {
        1..=NO_ERROR => Ok(()),
        HELD_OPEN => Err(Error::HeldOpen),
        code => Err(Error::Refused { command: format!("{command:?}"), code }),
    }
}

fn named(resource: &str) -> Attributes {
    Attributes::default().text(RESOURCE, resource)
}

fn in_context(context: &Attributes) -> Attributes {
    Attributes::default().nested(CONTEXT, context)
}

/// Finds the device of a resource.
pub(crate) fn find(resource: &str) -> Result<Option<Configured>, Error> {
    // The question would load the module.
    if !Path::new("/proc/drbd").exists() {
        return Ok(None);
    }
    let devices = netlink::dump(Command::Status as u8).map_err(cannot("list DRBD's devices"))?;
    Ok(devices.into_iter().find_map(|device| {
        let context = device.attributes.get_nested(CONTEXT);
        let is_wanted = context.get(RESOURCE).strip_suffix(&[0]) == Some(resource.as_bytes());
        let connection = (!context.get(OWN_ADDRESS).is_empty()).then(|| {
            Attributes::default()
                .bytes(OWN_ADDRESS, context.get(OWN_ADDRESS))
                .bytes(PEER_ADDRESS, context.get(PEER_ADDRESS))
        });
        let found = Configured { minor: device.minor, connection };
        (is_wanted && device.minor != NO_MINOR).then_some(found)
    }))
}

/// Makes a resource with one device, which gets the first of these numbers that is free.
pub(crate) fn create(resource: &str, minors: impl IntoIterator<Item = u32>) -> Result<u32, Error> {
    send(Command::NewResource, NO_MINOR, &in_context(&named(resource)))?;
    let context = in_context(&named(resource).number(VOLUME, 0));
    for minor in minors {
        // DRBD answers for a number of another resource as it does for a malformed request.
        if Path::new(&format!("/sys/block/drbd{minor}")).exists() {
            continue;
        }
        match send(Command::NewMinor, minor, &context) {
            Err(Error::Refused { code: MINOR_EXISTS, .. }) => {}
            created => return created.map(|()| minor),
        }
    }
    Err(cannot("find a free number for a DRBD device")(io::ErrorKind::QuotaExceeded))
}

pub(crate) fn attach(minor: u32, data: &Path, metadata: &Path) -> Result<(), Error> {
    const DISK_SETTINGS: u16 = 3;
    const DATA: u16 = 1;
    const METADATA: u16 = 2;
    const METADATA_LAYOUT: u16 = 3;
    const FENCING: u16 = 7;
    const FIRST_RATE: u16 = 8;
    const SECTORS_UNDER_WAY: u16 = 13;
    const RATE_MAX: u16 = 14;
    const RATE_MIN: u16 = 15;
    const EXTERNAL_FLEXIBLE: i32 = -2;
    const RESOURCE_AND_STONITH: u32 = 2;
    let settings = Attributes::default()
        .text(DATA, &data.to_string_lossy())
        .text(METADATA, &metadata.to_string_lossy())
        .number(METADATA_LAYOUT, EXTERNAL_FLEXIBLE.cast_unsigned())
        .number(FENCING, RESOURCE_AND_STONITH)
        // The rates of a resynchronisation are in KiB/s. By default it gives way to a busy pod down to
        // 250, and the volume would have one copy for hours.
        .number(FIRST_RATE, 20 << 10)
        .number(RATE_MIN, 20 << 10)
        .number(RATE_MAX, 60 << 10)
        .number(SECTORS_UNDER_WAY, 2048);
    send(Command::Attach, minor, &Attributes::default().nested(DISK_SETTINGS, &settings))
}

/// Waits for the peer with protocol C, and gives a silent peer up after 5 s.
pub(crate) fn connect(resource: &str, link: &Link, discards: bool) -> Result<(), Error> {
    const NETWORK_SETTINGS: u16 = 5;
    const SECRET: u16 = 1;
    const HMAC: u16 = 2;
    const CHECKSUM_OF_COMPARISONS: u16 = 4;
    const CONNECT_INTERVAL_SECONDS: u16 = 7;
    const TIMEOUT_TENTHS: u16 = 8;
    const PING_INTERVAL_SECONDS: u16 = 9;
    const PING_TIMEOUT_TENTHS: u16 = 10;
    const TIMEOUTS_MAX: u16 = 13;
    const DISCARDS: u16 = 25;
    let settings = Attributes::default()
        .text(SECRET, &link.secret)
        .text(HMAC, "sha256")
        .text(CHECKSUM_OF_COMPARISONS, "crc32c")
        .number(CONNECT_INTERVAL_SECONDS, 1)
        .number(TIMEOUT_TENTHS, 25)
        .number(TIMEOUTS_MAX, 2)
        .number(PING_INTERVAL_SECONDS, 4)
        .number(PING_TIMEOUT_TENTHS, 10)
        .flag(DISCARDS, discards);
    let context = named(resource)
        .bytes(OWN_ADDRESS, &socket_address(link.endpoints.own))
        .bytes(PEER_ADDRESS, &socket_address(link.endpoints.peer));
    send(Command::Connect, NO_MINOR, &in_context(&context).nested(NETWORK_SETTINGS, &settings))
}

/// Disconnects by force, which tells the peer nothing about either disk.
pub(crate) fn disconnect(device: &Configured) -> Result<(), Error> {
    const DISCONNECT_SETTINGS: u16 = 12;
    let Some(connection) = &device.connection else { return Ok(()) };
    let attributes = in_context(connection).nested(DISCONNECT_SETTINGS, &forced(true));
    send(Command::Disconnect, NO_MINOR, &attributes)
}

pub(crate) fn set_role(minor: u32, is_primary: bool) -> Result<(), Error> {
    const ROLE_SETTINGS: u16 = 6;
    let command = if is_primary { Command::Primary } else { Command::Secondary };
    send(command, minor, &Attributes::default().nested(ROLE_SETTINGS, &forced(false)))
}

/// Grows the device to what both copies have. The new part is zeros on both, so it is not copied.
pub(crate) fn resize(minor: u32) -> Result<(), Error> {
    const RESIZE_SETTINGS: u16 = 7;
    const NO_RESYNC: u16 = 3;
    let settings = Attributes::default().flag(NO_RESYNC, true);
    send(Command::Resize, minor, &Attributes::default().nested(RESIZE_SETTINGS, &settings))
}

/// Begins to compare the copies, or goes on where a comparison was interrupted.
pub(crate) fn compare(minor: u32) -> Result<(), Error> {
    send(Command::Compare, minor, &Attributes::default())
}

/// Drops the disk without waiting for it.
pub(crate) fn detach(minor: u32) -> Result<(), Error> {
    const DETACH_SETTINGS: u16 = 13;
    send(Command::Detach, minor, &Attributes::default().nested(DETACH_SETTINGS, &forced(true)))
}

pub(crate) fn resume(minor: u32) -> Result<(), Error> {
    send(Command::ResumeIo, minor, &Attributes::default())
}

/// Removes a resource and its device, if they exist.
pub(crate) fn remove(resource: &str) -> Result<(), Error> {
    if !Path::new("/proc/drbd").exists() {
        return Ok(());
    }
    match send(Command::Down, NO_MINOR, &in_context(&named(resource))) {
        Err(Error::Refused { code: UNKNOWN_RESOURCE, .. }) => Ok(()),
        outcome => outcome,
    }
}

/// Returns the settings of a command whose only setting is whether to use force.
fn forced(is_forced: bool) -> Attributes {
    Attributes::default().flag(1, is_forced)
}

/// Encodes a `sockaddr_in` or `sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let (family, rest) = match address.ip() {
        IpAddr::V4(ip) => (libc::AF_INET, [&ip.octets()[..], &[0; 8]].concat()),
        IpAddr::V6(ip) => (libc::AF_INET6, [&[0; 4], &ip.octets()[..], &[0; 4]].concat()),
    };
    [&(family as u16).to_ne_bytes()[..], &address.port().to_be_bytes(), &rest].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_the_layout_of_the_kernel() {
        let v4 = socket_address("192.0.2.1:7700".parse().unwrap());
        assert_eq!(v4.len(), size_of::<libc::sockaddr_in>());
        assert_eq!(v4[2..8], [0x1e, 0x14, 192, 0, 2, 1]);
        let v6 = socket_address("[2001:db8::1]:7700".parse().unwrap());
        assert_eq!(v6.len(), size_of::<libc::sockaddr_in6>());
        assert_eq!(v6[std::mem::offset_of!(libc::sockaddr_in6, sin6_addr)..][..2], [0x20, 1]);
    }
}
