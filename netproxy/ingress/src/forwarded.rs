//! Headers between client and pod: what belongs to one connection is removed, and pods learn the
//! client's address from headers that clients cannot set.

use std::{
    borrow::Cow,
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use http::{HeaderMap, HeaderName, header};
use ipnet::IpNet;
use kontiki_routing::listener::Port;

use crate::{handshake::Session, presented::Presented};

const X_FORWARDED_FOR: &str = "x-forwarded-for";
const X_FORWARDED_HOST: &str = "x-forwarded-host";
const X_FORWARDED_PORT: &str = "x-forwarded-port";
const X_FORWARDED_PROTO: &str = "x-forwarded-proto";
const X_REAL_IP: &str = "x-real-ip";

/// A connection from a client, or from a proxy in front.
pub(crate) struct Connection {
    ip: IpAddr,
    peer: String,
    /// The port of its listeners: 80 or 443 on a shared port, whichever number the node gives that.
    pub(crate) number: u16,
    /// The port that the client has connected to.
    port: String,
    /// Where the connection has arrived on this node.
    pub(crate) socket: Port,
    pub(crate) tls: bool,
    pub(crate) session: Session,
    /// Set if the handshake has asked for a certificate.
    pub(crate) presented: Option<Box<Presented>>,
    is_trusted: bool,
    /// How many requests have begun.
    pub(crate) started: AtomicU64,
    /// How many requests have ended.
    pub(crate) ended: AtomicU64,
}

impl Connection {
    /// A connection to one of the shared ports.
    pub(crate) fn new(peer: IpAddr, port: u16, tls: bool, trusted: &[IpNet]) -> Connection {
        let peer = peer.to_canonical();
        Connection {
            ip: peer,
            peer: peer.to_string(),
            number: if tls { 443 } else { 80 },
            port: port.to_string(),
            socket: if tls { Port::Https } else { Port::Http },
            tls,
            session: Session::default(),
            presented: None,
            is_trusted: trusted.iter().any(|range| range.contains(&peer)),
            started: AtomicU64::new(0),
            ended: AtomicU64::new(0),
        }
    }

    /// Whether a request has begun and not ended.
    pub(crate) fn has_request(&self) -> bool {
        self.started.load(Relaxed) != self.ended.load(Relaxed)
    }
}

/// Who sent a request, as far as the connection and trusted proxies tell.
pub(crate) struct Client<'a> {
    /// The address of the client itself, behind trusted proxies.
    pub(crate) address: Cow<'a, str>,
    pub(crate) ip: IpAddr,
    pub(crate) https: bool,
    /// Its address and those of the proxies.
    chain: Cow<'a, str>,
    pub(crate) connection: &'a Connection,
}

impl<'a> Client<'a> {
    pub(crate) fn identify(
        sent: &HeaderMap,
        connection: &'a Connection,
        trusted: &[IpNet],
    ) -> Self {
        let (peer, https) = (connection.peer.as_str(), connection.tls);
        let mut client = Client {
            address: peer.into(),
            ip: connection.ip,
            https,
            chain: peer.into(),
            connection,
        };
        if !connection.is_trusted {
            return client;
        }
        let hops = sent.get_all(X_FORWARDED_FOR).iter().filter_map(|value| value.to_str().ok());
        let hops: Vec<&str> = hops.flat_map(|value| value.split(',')).map(str::trim).collect();
        for hop in hops.iter().rev().map_while(|hop| hop.parse::<IpAddr>().ok()) {
            let hop = hop.to_canonical();
            client.ip = hop;
            client.address = hop.to_string().into();
            if !trusted.iter().any(|range| range.contains(&hop)) {
                break;
            }
        }
        if !hops.is_empty() {
            client.chain = format!("{}, {peer}", hops.join(", ")).into();
        }
        if let Some(scheme) = sent.get(X_FORWARDED_PROTO) {
            client.https = scheme.as_bytes().eq_ignore_ascii_case(b"https");
        }
        client
    }

    /// Whether a header of the request is passed on. Only trusted proxies may tell about the client.
    pub(crate) fn may_send(&self, name: &HeaderName) -> bool {
        if self.connection.is_trusted {
            !matches!(name.as_str(), X_FORWARDED_FOR | X_FORWARDED_PROTO | X_REAL_IP)
        } else {
            !is_about_client(name.as_str())
        }
    }

    /// Calls `add` for each header that tells pods about the client.
    pub(crate) fn introduce(
        &self,
        sent: &HeaderMap,
        host: &str,
        mut add: impl FnMut(&'static str, &str),
    ) {
        add(X_FORWARDED_FOR, &self.chain);
        add(X_REAL_IP, &self.address);
        add(X_FORWARDED_PROTO, if self.https { "https" } else { "http" });
        for (name, value) in [(X_FORWARDED_HOST, host), (X_FORWARDED_PORT, &self.connection.port)] {
            if !(self.connection.is_trusted && sent.contains_key(name)) {
                add(name, value);
            }
        }
    }
}

/// What the `Connection` headers of a message say.
#[derive(Debug, Default)]
pub(crate) struct ConnectionOptions {
    pub(crate) close: bool,
    pub(crate) keep_alive: bool,
    pub(crate) upgrade: bool,
    /// Other headers that concern only this connection.
    pub(crate) named: Vec<HeaderName>,
}

impl ConnectionOptions {
    /// Each header is compared with all names.
    const NAMED_MAX: usize = 32;

    /// Reads the value of a header.
    pub(crate) fn add(&mut self, value: &[u8]) {
        for option in value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            if option.eq_ignore_ascii_case(b"keep-alive") {
                self.keep_alive = true;
            } else if option.eq_ignore_ascii_case(b"close") {
                self.close = true;
            } else if option.eq_ignore_ascii_case(b"upgrade") {
                self.upgrade = true;
            } else if self.named.len() < ConnectionOptions::NAMED_MAX {
                self.named.extend(HeaderName::from_bytes(option).ok().filter(|n| !is_relied_on(n)));
            }
        }
    }

    /// Whether a header concerns only one connection.
    pub(crate) fn is_hop_by_hop(&self, name: &HeaderName) -> bool {
        matches!(
            name.as_str(),
            "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade"
        ) || self.named.contains(name)
    }
}

/// Whether a client may send this after the body. Some servers treat trailers as headers.
pub(crate) fn may_be_trailer(name: &HeaderName) -> bool {
    !is_relied_on(name) && !ConnectionOptions::default().is_hop_by_hop(name)
}

/// Whether pods rely on a header, so that clients cannot have us remove it.
fn is_relied_on(name: &HeaderName) -> bool {
    is_about_client(name.as_str())
        || [header::HOST, header::CONTENT_LENGTH, header::AUTHORIZATION, header::COOKIE]
            .contains(name)
}

/// Whether a header tells pods about the client. Frameworks that pass headers as variables read
/// `X_Real_Ip` as `X-Real-Ip`, so those count as well.
fn is_about_client(name: &str) -> bool {
    if !name.starts_with(['x', 'f']) {
        return false;
    }
    let starts = |prefix: &str| {
        name.len() >= prefix.len()
            && name.bytes().zip(prefix.bytes()).all(|(a, b)| a == b || (a == b'_' && b == b'-'))
    };
    name == "forwarded" || starts("x-forwarded-") || (starts("x-real-ip") && name.len() == 9)
}
