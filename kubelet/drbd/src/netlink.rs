//! DRBD's family of generic netlink: how requests and replies are framed.

use std::io;

use netlink_sys::Socket;

const NETLINK_HEADER_SIZE: usize = 16;
const GENERIC_HEADER_SIZE: usize = 4;
/// DRBD's own header has the minor number, and the flags or the result.
const DRBD_HEADER_SIZE: usize = 8;
const DATAGRAM_MAX: usize = 64 * 1024;
/// The upper bits of an attribute's type are flags.
const TYPE_MASK: u16 = 0x3fff;

/// A list of attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attributes(Vec<u8>);

impl Attributes {
    pub(crate) fn bytes(mut self, kind: u16, value: &[u8]) -> Attributes {
        let length = u16::try_from(value.len() + 4).expect("attributes are short");
        self.0.extend([&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(crate) fn text(self, kind: u16, value: &str) -> Attributes {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(crate) fn number(self, kind: u16, value: u32) -> Attributes {
        self.bytes(kind, &value.to_ne_bytes())
    }

    pub(crate) fn flag(self, kind: u16, value: bool) -> Attributes {
        self.bytes(kind, &[value.into()])
    }

    pub(crate) fn nested(self, kind: u16, inner: &Attributes) -> Attributes {
        self.bytes(kind | libc::NLA_F_NESTED as u16, &inner.0)
    }

    /// Returns the value of an attribute, which is empty if it is missing.
    pub(crate) fn get(&self, wanted: u16) -> &[u8] {
        let mut rest = &self.0[..];
        while let [a, b, c, d, ..] = *rest {
            let length = usize::from(u16::from_ne_bytes([a, b]));
            let Some(value) = rest.get(4..length) else { break };
            if u16::from_ne_bytes([c, d]) & TYPE_MASK == wanted {
                return value;
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        &[]
    }

    pub(crate) fn get_nested(&self, wanted: u16) -> Attributes {
        Attributes(self.get(wanted).to_vec())
    }
}

pub(crate) struct Reply {
    pub minor: u32,
    pub code: i32,
    pub attributes: Attributes,
}

/// Sends a command and returns its reply.
pub(crate) fn request(command: u8, minor: u32, attributes: &Attributes) -> io::Result<Reply> {
    let reply = call(command, 0, minor, attributes)?.pop();
    reply.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Sends a command that is answered once for each device.
pub(crate) fn dump(command: u8) -> io::Result<Vec<Reply>> {
    call(command, libc::NLM_F_DUMP as u16, u32::MAX, &Attributes::default())
}

fn call(command: u8, flags: u16, minor: u32, attributes: &Attributes) -> io::Result<Vec<Reply>> {
    let socket = Socket::new(libc::NETLINK_GENERIC)?;
    socket.bind_auto()?;
    let name = Attributes::default().text(libc::CTRL_ATTR_FAMILY_NAME as u16, "drbd");
    let question = [&[libc::CTRL_CMD_GETFAMILY as u8, 1, 0, 0], &name.0[..]].concat();
    let answer = Attributes(exchange(&socket, libc::GENL_ID_CTRL as u16, 0, &question)?.concat());
    let family = answer.get(libc::CTRL_ATTR_FAMILY_ID as u16).try_into();
    let family = u16::from_ne_bytes(family.map_err(io::Error::other)?);

    let body = [&[command, 1, 0, 0], &minor.to_ne_bytes(), &[0; 4], &attributes.0[..]].concat();
    let replies = exchange(&socket, family, flags, &body)?;
    let decode = |reply: Vec<u8>| {
        let (header, attributes) = reply.split_at_checked(DRBD_HEADER_SIZE)?;
        Some(Reply {
            minor: u32::from_ne_bytes(*header.first_chunk()?),
            code: i32::from_ne_bytes(*header.last_chunk()?),
            attributes: Attributes(attributes.to_vec()),
        })
    };
    Ok(replies.into_iter().filter_map(decode).collect())
}

/// Returns the replies to a message, without their generic headers.
fn exchange(socket: &Socket, family: u16, flags: u16, body: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let length = u32::try_from(NETLINK_HEADER_SIZE + body.len()).map_err(io::Error::other)?;
    let all_flags = flags | libc::NLM_F_REQUEST as u16;
    let header = [&length.to_ne_bytes()[..], &family.to_ne_bytes(), &all_flags.to_ne_bytes()];
    socket.send(&[&header.concat(), &[0; 8][..], body].concat(), 0)?;
    let mut replies = Vec::new();
    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        let received = socket.recv(&mut buffer, 0)?;
        let mut rest = &buffer[..received];
        while let [a, b, c, d, e, f, ..] = *rest {
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            let payload =
                rest.get(NETLINK_HEADER_SIZE..length).ok_or(io::ErrorKind::InvalidData)?;
            if matches!(i32::from(u16::from_ne_bytes([e, f])), libc::NLMSG_DONE | libc::NLMSG_ERROR)
            {
                return match payload.first_chunk().map(|code| i32::from_ne_bytes(*code)) {
                    Some(code @ ..0) => Err(io::Error::from_raw_os_error(-code)),
                    _ => Ok(replies),
                };
            }
            replies.push(payload.get(GENERIC_HEADER_SIZE..).unwrap_or_default().to_vec());
            if flags == 0 {
                return Ok(replies);
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_attributes_are_found_after_padded_ones() {
        let inner = Attributes::default().flag(1, true).text(2, "kontiki-a");
        let outer = Attributes::default().text(1, "ab").nested(2, &inner);
        assert_eq!(outer.get_nested(2).get(2), b"kontiki-a\0");
        assert_eq!(outer.get(3), b"");
        assert_eq!(Attributes(vec![0, 0, 1, 0]).get(1), b"");
    }
}
