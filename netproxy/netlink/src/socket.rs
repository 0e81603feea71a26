//! Sends requests and reads their replies. Each call uses its own socket, so it never sees unread
//! replies to an earlier call.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK_TLVS, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REPLACE, NLM_F_REQUEST,
    NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::Socket;

use crate::{Error, attributes::Attributes, error::Cause};

/// The maximum number of requests per system call. Even if all fail, their errors fit into a
/// socket's default buffer.
const BATCH_MAX: usize = 64;
/// The size of the receive buffer. The kernel sends up to 32 KiB, and more only for a single link
/// with many names.
const DATAGRAM_MAX: usize = 128 * 1024;
/// The maximum number of attempts for a dump that changes keep interrupting.
const DUMPS_MAX: usize = 10;

const HEADER_LENGTH: usize = size_of::<libc::nlmsghdr>();
const NLMSGERR_ATTR_MSG: u16 = 1;

pub(crate) const CREATE_OR_REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;

/// A request of one of netlink's protocols.
pub(crate) trait Message: NetlinkSerializable {
    const PROTOCOL: i32;
}

impl Message for RouteNetlinkMessage {
    const PROTOCOL: i32 = libc::NETLINK_ROUTE;
}

/// A request that changes something.
pub(crate) struct Request<M> {
    pub(crate) message: M,
    pub(crate) flags: u16,
    /// The error number by which the kernel says that there was nothing to do.
    pub(crate) ignored: Option<i32>,
    /// A description of the request, which follows "cannot" in error messages.
    pub(crate) action: String,
}

impl<M> Request<M> {
    pub(crate) fn new(message: M, flags: u16, action: String) -> Self {
        Request { message, flags, ignored: None, action }
    }

    pub(crate) fn ignoring(self, code: i32) -> Self {
        Request { ignored: Some(code), ..self }
    }
}

/// Runs requests in order, continuing after failures. Returns the first error.
pub(crate) fn execute<M: Message>(
    requests: impl IntoIterator<Item = Request<M>>,
) -> Result<(), Error> {
    let mut requests = requests.into_iter().peekable();
    let Some(first) = requests.peek() else { return Ok(()) };
    let socket = open(M::PROTOCOL).map_err(|error| Error::new(&first.action, error))?;
    let mut outcome = Ok(());
    let mut buffer = vec![0; DATAGRAM_MAX];
    while requests.peek().is_some() {
        let mut bytes = Vec::new();
        let mut sent = Vec::new();
        for (sequence, request) in (0..).zip(requests.by_ref().take(BATCH_MAX)) {
            bytes.extend(encode(request.message, request.flags, sequence));
            sent.push((request.action, request.ignored));
        }
        let failed = |error: io::Error| Error::new(&sent[0].0, error);
        socket.send(&bytes, 0).map_err(failed)?;
        // The kernel replies only to failed requests, and all replies have arrived when `send`
        // returns.
        loop {
            let datagram = match receive(&socket, &mut buffer, libc::MSG_DONTWAIT) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                received => received.map_err(failed)?,
            };
            for reply in messages(datagram) {
                if let Some(cause) = failure(&reply)
                    && let Some((action, ignored)) = sent.get(reply.sequence_number() as usize)
                    && cause.error.raw_os_error() != *ignored
                {
                    outcome = outcome.and(Err(Error::new(action, cause)));
                }
            }
        }
    }
    outcome
}

/// Returns the entries of a table for which `decode` returns a value.
pub(crate) fn dump<T>(
    message: &(impl Message + Clone),
    mut decode: impl FnMut(&[u8]) -> Option<T>,
) -> Result<Vec<T>, Cause> {
    until_consistent(|entries| {
        query(message.clone(), NLM_F_DUMP, |payload| entries.extend(decode(payload)))
    })
}

/// Whether a table has changed while it was read, so that entries may be missing or repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dump {
    Consistent,
    Interrupted,
}

/// Retries a dump until it is consistent. If changes never stop, the last result is used, because a
/// node with constant pod churn must still get routes.
fn until_consistent<T>(
    mut read: impl FnMut(&mut Vec<T>) -> Result<Dump, Cause>,
) -> Result<Vec<T>, Cause> {
    let mut entries = Vec::new();
    for _ in 0..DUMPS_MAX {
        entries.clear();
        if read(&mut entries)? == Dump::Consistent {
            break;
        }
    }
    Ok(entries)
}

/// Calls `visit` with the payload of each reply to a request.
pub(crate) fn query<M: Message>(
    message: M,
    flags: u16,
    mut visit: impl FnMut(&[u8]),
) -> Result<Dump, Cause> {
    let socket = open(M::PROTOCOL)?;
    socket.send(&encode(message, flags, 0), 0)?;
    let mut dump = Dump::Consistent;
    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        let datagram = receive(&socket, &mut buffer, 0)?;
        for reply in messages(datagram) {
            if reply.flags() & NLM_F_DUMP_INTR != 0 {
                dump = Dump::Interrupted;
            }
            if matches!(reply.message_type(), NLMSG_DONE | NLMSG_ERROR) {
                return failure(&reply).map_or(Ok(dump), Err);
            }
            visit(reply.payload());
            if flags & NLM_F_DUMP == 0 {
                return Ok(dump);
            }
        }
    }
}

fn open(protocol: i32) -> io::Result<Socket> {
    let socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.set_cap_ack(true)?;
    // These options are not essential. Without them, errors have no explanation and the kernel does
    // not filter dumps.
    let _ = socket.set_ext_ack(true);
    let _ = socket.set_netlink_strict_chk(true);
    Ok(socket)
}

fn encode(message: impl NetlinkSerializable, flags: u16, sequence: u32) -> Vec<u8> {
    let mut message =
        NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(message));
    message.header.flags = NLM_F_REQUEST | flags;
    message.header.sequence_number = sequence;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// Returns the part of `buffer` that the next datagram has filled.
fn receive<'a>(socket: &Socket, buffer: &'a mut [u8], flags: i32) -> io::Result<&'a [u8]> {
    let length = socket.recv(buffer, flags | libc::MSG_TRUNC)?;
    buffer.get(..length).ok_or_else(|| io::Error::from_raw_os_error(libc::EMSGSIZE))
}

pub(crate) fn messages(mut datagram: &[u8]) -> impl Iterator<Item = NetlinkBuffer<&[u8]>> {
    std::iter::from_fn(move || {
        let message = NetlinkBuffer::new_checked(datagram).ok()?;
        let length = (message.length() as usize).next_multiple_of(4);
        datagram = datagram.get(length..).unwrap_or_default();
        Some(message)
    })
}

/// Returns the error that an `NLMSG_ERROR` or `NLMSG_DONE` message reports, if any.
fn failure(reply: &NetlinkBuffer<&[u8]>) -> Option<Cause> {
    let (code, rest) = reply.payload().split_first_chunk()?;
    let details = match reply.message_type() {
        NLMSG_ERROR => rest.get(HEADER_LENGTH..).unwrap_or_default(),
        NLMSG_DONE => rest,
        _ => return None,
    };
    let explanation = Attributes::<2>::new(details).text(NLMSGERR_ATTR_MSG);
    let explanation = explanation.filter(|_| reply.flags() & NLM_F_ACK_TLVS != 0);
    let code = i32::from_ne_bytes(*code);
    (code < 0).then(|| Cause { error: io::Error::from_raw_os_error(-code), explanation })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_dumps_are_discarded_and_repeated() {
        for (interruptions, expected) in [(0, 1), (3, 4), (usize::MAX, DUMPS_MAX)] {
            let mut attempt = 0;
            let entries = until_consistent(|entries| {
                attempt += 1;
                entries.push(attempt);
                Ok(if attempt > interruptions { Dump::Consistent } else { Dump::Interrupted })
            });
            assert_eq!(entries.unwrap(), [expected]);
        }
    }
}
