//! Headers between client and pod: what belongs to one connection is removed, and pods learn the
//! client's address from headers that clients cannot set.

use std::{
    borrow::Cow,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use ipnet::IpNet;
use kontiki_routing::listener::Port;

use crate::{
    budget::Seat,
    handshake::Session,
    presented::{CERTIFICATE_HEADERS, Presented},
    spelling::Spelling,
};

const X_FORWARDED_FOR: &str = "x-forwarded-for";
const X_FORWARDED_HOST: &str = "x-forwarded-host";
const X_FORWARDED_PORT: &str = "x-forwarded-port";
const X_FORWARDED_PROTO: &str = "x-forwarded-proto";
const X_FORWARDED_SCHEME: &str = "x-forwarded-scheme";
const X_ORIGINAL_FORWARDED_FOR: &str = "x-original-forwarded-for";
const X_REAL_IP: &str = "x-real-ip";
const X_REQUEST_ID: &str = "x-request-id";
const X_SCHEME: &str = "x-scheme";
/// The headers that only this proxy sets, even behind a trusted proxy.
const OWN: [&str; 7] = [
    X_FORWARDED_FOR,
    X_FORWARDED_PROTO,
    X_FORWARDED_SCHEME,
    X_ORIGINAL_FORWARDED_FOR,
    X_REAL_IP,
    X_REQUEST_ID,
    X_SCHEME,
];
/// The client address that is used when the address from a trusted proxy cannot be parsed.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// A connection from a client, or from a proxy in front.
pub(crate) struct Connection {
    ip: IpAddr,
    peer: String,
    /// The listeners' port number. For a shared port it is 80 or 443, regardless of the node's
    /// actual port.
    pub(crate) number: u16,
    /// The port that the client has connected to.
    port: String,
    /// The listening socket on which the connection arrived.
    pub(crate) socket: Port,
    /// The address of this node that the client has connected to.
    pub(crate) local: IpAddr,
    pub(crate) tls: bool,
    /// Whether the client speaks TLS, to this node or to a load balancer.
    pub(crate) is_secure: bool,
    /// The connection's account in the budget. `None` for a subrequest, which uses its client's
    /// places.
    pub(crate) seat: Option<Arc<Seat>>,
    pub(crate) spelling: Arc<Spelling>,
    pub(crate) session: Session,
    /// The client's certificates, if the handshake requested them.
    pub(crate) presented: Option<Box<Presented>>,
    pub(crate) is_trusted: bool,
    /// How many requests have begun.
    pub(crate) started: AtomicU64,
    /// How many requests have ended.
    pub(crate) ended: AtomicU64,
    /// Whether the connection closes after the next HTTP/1 response.
    pub(crate) is_closing: AtomicBool,
}

impl Connection {
    /// Returns a connection to one of the shared ports.
    pub(crate) fn new(peer: IpAddr, port: u16, tls: bool, trusted: &[IpNet]) -> Connection {
        let peer = peer.to_canonical();
        Connection {
            ip: peer,
            peer: peer.to_string(),
            number: if tls { 443 } else { 80 },
            port: port.to_string(),
            socket: if tls { Port::Https } else { Port::Http },
            local: UNKNOWN,
            tls,
            is_secure: tls,
            seat: None,
            spelling: Arc::default(),
            session: Session::default(),
            presented: None,
            is_trusted: trusted.iter().any(|range| range.contains(&peer)),
            started: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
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
    /// The addresses of the client and of the trusted proxies.
    chain: Cow<'a, str>,
    /// The request id from the client, or a generated id.
    pub(crate) request_id: Cow<'a, str>,
    pub(crate) certificate: Certificate,
    pub(crate) connection: &'a Connection,
}

/// The source of the client certificate headers that pods receive.
pub(crate) enum Certificate {
    /// The client's headers are passed on, unless the route requests a certificate.
    AsSent,
    Hidden,
    Described(Arc<HeaderMap>),
}

/// Parses an entry of `X-Forwarded-For`. Some load balancers add the client's port.
fn hop_address(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?;
    let with_port =
        || Some(entry.parse::<SocketAddr>().ok().filter(|address| address.port() > 0)?.ip());
    let in_brackets = || entry.strip_prefix('[')?.strip_suffix(']')?.parse().ok();
    Some(entry.parse().ok().or_else(with_port).or_else(in_brackets)?.to_canonical())
}

impl<'a> Client<'a> {
    pub(crate) fn identify(
        sent: &'a HeaderMap,
        connection: &'a Connection,
        trusted: &[IpNet],
    ) -> Self {
        let own_id = sent.get(X_REQUEST_ID).and_then(|id| id.to_str().ok());
        let request_id = match own_id.filter(|id| !id.is_empty()) {
            Some(id) => id.into(),
            None => hex::encode(rand::random::<[u8; 16]>()).into(),
        };
        let mut client = Client {
            address: connection.peer.as_str().into(),
            ip: connection.ip,
            https: connection.is_secure,
            chain: connection.peer.as_str().into(),
            request_id,
            certificate: Certificate::AsSent,
            connection,
        };
        if connection.is_trusted {
            client.follow_proxies(sent, trusted);
        }
        client
    }

    /// Walks the proxy chain from the nearest proxy towards the client. The client controls all
    /// entries before its own address, so they must not affect the result.
    fn follow_proxies(&mut self, sent: &HeaderMap, trusted: &[IpNet]) {
        /// The maximum chain length. No real chain is longer, and each entry costs a copy of the
        /// later entries.
        const HOPS_MAX: usize = 32;
        let lines = sent.get_all(X_FORWARDED_FOR).into_iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| b", ".contains(byte)));
        for (count, entry) in entries.filter(|entry| !entry.is_empty()).enumerate() {
            self.ip = hop_address(entry).filter(|_| count < HOPS_MAX).unwrap_or(UNKNOWN);
            self.address = self.ip.to_string().into();
            self.chain = format!("{}, {}", self.address, self.chain).into();
            if self.ip == UNKNOWN || !trusted.iter().any(|range| range.contains(&self.ip)) {
                break;
            }
        }
        if let Some(scheme) = sent.get(X_FORWARDED_PROTO) {
            self.https = scheme.as_bytes().eq_ignore_ascii_case(b"https");
        }
    }

    /// Whether a header of the request is passed on. Only trusted proxies may tell about the client.
    pub(crate) fn may_send(&self, name: &HeaderName) -> bool {
        if !matches!(self.certificate, Certificate::AsSent) && is_about_certificate(name) {
            return false;
        }
        let is_from_proxy = || !is_ambiguous(name) && !OWN.contains(&name.as_str());
        // The `Proxy` header is dropped, because CGI turns it into the variable `HTTP_PROXY`
        // (httpoxy).
        name != "proxy" && (!is_about_client(name) || self.connection.is_trusted && is_from_proxy())
    }

    /// Calls `add` for each header that tells pods about the client.
    pub(crate) fn introduce(
        &self,
        sent: &HeaderMap,
        host: &str,
        mut add: impl FnMut(&'static str, &str),
    ) {
        add(X_REQUEST_ID, &self.request_id);
        add(X_FORWARDED_FOR, &self.chain);
        add(X_REAL_IP, &self.address);
        for name in [X_FORWARDED_PROTO, X_FORWARDED_SCHEME, X_SCHEME] {
            add(name, if self.https { "https" } else { "http" });
        }
        for (name, value) in [(X_FORWARDED_HOST, host), (X_FORWARDED_PORT, &self.connection.port)] {
            if !(self.connection.is_trusted && sent.contains_key(name)) {
                add(name, value);
            }
        }
        if self.connection.is_trusted && sent.contains_key(X_FORWARDED_FOR) {
            let lines = sent.get_all(X_FORWARDED_FOR).into_iter();
            let lines: Vec<_> =
                lines.map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
            add(X_ORIGINAL_FORWARDED_FOR, &lines.join(", "));
        }
        if let Certificate::Described(headers) = &self.certificate {
            for name in CERTIFICATE_HEADERS {
                if let Some(Ok(value)) = headers.get(name).map(HeaderValue::to_str) {
                    add(name, value);
                }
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
    /// The maximum number of names in `Connection` headers. Every header is compared with each
    /// name.
    const NAMED_MAX: usize = 32;

    pub(crate) fn read(headers: &HeaderMap) -> ConnectionOptions {
        let mut options = ConnectionOptions::default();
        for value in headers.get_all(header::CONNECTION) {
            options.add(value.as_bytes());
        }
        options
    }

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

/// Removes the headers that `Connection` names. An authentication service does not get them, so no
/// route or variable may depend on them. `Transfer-Encoding` stays, because it describes the body.
pub(crate) fn remove_connection_headers(headers: &mut HeaderMap) {
    for name in ConnectionOptions::read(headers).named {
        if name != header::TRANSFER_ENCODING && name != header::CONNECTION {
            headers.remove(name);
        }
    }
}

/// Whether a client may send this after the body. Some servers treat trailers as headers.
pub(crate) fn may_be_trailer(name: &HeaderName) -> bool {
    name != "proxy" && !is_relied_on(name) && !ConnectionOptions::default().is_hop_by_hop(name)
}

/// Whether pods rely on a header, so that clients cannot have us remove it.
fn is_relied_on(name: &HeaderName) -> bool {
    is_about_client(name)
        || is_about_certificate(name)
        || [header::HOST, header::CONTENT_LENGTH, header::AUTHORIZATION, header::COOKIE]
            .contains(name)
}

/// Returns whether a name has a character that an application may read as `-`, such as `_` or `.`.
/// nginx drops such headers.
pub(crate) fn is_ambiguous(name: &HeaderName) -> bool {
    name.as_str().bytes().any(|byte| !byte.is_ascii_alphanumeric() && byte != b'-')
}

pub(crate) fn remove_headers(headers: &mut HeaderMap, is_hidden: impl Fn(&HeaderName) -> bool) {
    let hidden: Vec<HeaderName> = headers.keys().filter(|name| is_hidden(name)).cloned().collect();
    for name in hidden {
        headers.remove(name);
    }
}

/// Returns whether an application may confuse the two names, as CGI does with `X-User` and
/// `X_User`.
pub(crate) fn is_alike(name: &HeaderName, other: &str) -> bool {
    name.as_str().len() == other.len() && begins_alike(name, other)
}

fn begins_alike(name: &HeaderName, start: &str) -> bool {
    let plain = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    name.as_str().bytes().take(start.len()).map(plain).eq(start.bytes().map(plain))
}

/// Returns whether a header describes the client to pods, or may be confused with such a header.
fn is_about_client(name: &HeaderName) -> bool {
    name == header::FORWARDED
        || name.as_str().starts_with('x')
            && (begins_alike(name, "x-forwarded-") || OWN.iter().any(|own| is_alike(name, own)))
}

fn is_about_certificate(name: &HeaderName) -> bool {
    CERTIFICATE_HEADERS.iter().any(|own| is_alike(name, own))
}
