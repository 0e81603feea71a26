//! Connections to pods, with and without TLS.

mod verifier;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use k8s_openapi::api::core::v1::Secret;
use kontiki_api::ingress::PROXY_HOP_LIMIT;
use kontiki_base::tls::{self, insecure};
use kontiki_routing::{
    action::Protocol,
    backend_tls::{Authorities, BackendTls, TlsVersion, Verification},
};
use rustls::{
    ClientConfig,
    client::Resumption,
    pki_types::ServerName,
    sign::SingleCertAndKey,
    version::{TLS12, TLS13},
};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use self::verifier::{SYSTEM_ROOTS, Verifier};
use crate::{certificates, referenced::ReferencedObjects};

/// A connection with or without TLS.
pub(crate) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

pub(crate) fn socket(stream: &Stream) -> &TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0,
    }
}

/// Creates a socket for a backend, which the network policies of this node's pods recognise as the
/// proxy's. Every connection for a client must use one.
pub(crate) fn socket_for(backend: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(backend), kind.nonblocking(), None)?;
    // An IPv6 socket needs both limits, because it sends IPv4 to a mapped address.
    socket.set_ttl_v4(PROXY_HOP_LIMIT)?;
    if backend.is_ipv6() {
        socket.set_unicast_hops_v6(PROXY_HOP_LIMIT)?;
    }
    Ok(socket)
}

/// The limit of the kernel's buffers on a connection to a pod. With a slow client or pod they would
/// grow to megabytes, which the budget does not count.
const UNREAD_BYTES_MAX: usize = 192 << 10;
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// The number of TLS sessions that one backend caches. rustls allocates the whole table up front.
const SESSIONS_MAX: usize = 32;

static UNVERIFIED: LazyLock<Security> = LazyLock::new(|| unverified(Protocol::Https));
static UNVERIFIED_HTTP2: LazyLock<Security> = LazyLock::new(|| unverified(Protocol::H2));

/// Opens connections to the pods of a backend.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) protocol: Protocol,
    security: Security,
}

#[derive(Clone)]
enum Security {
    Plain,
    /// TLS, with the server name to send, if any.
    Tls(Arc<ClientConfig>, Option<Box<ServerName<'static>>>),
    /// No connections are made, because a TLS setting or certificate is missing or invalid.
    Closed,
}

impl Connector {
    /// Creates a connector that uses TLS without verification if the protocol needs TLS.
    pub(crate) fn new(protocol: Protocol) -> Connector {
        let security = match protocol {
            Protocol::Http1 | Protocol::H2c => Security::Plain,
            Protocol::Https => UNVERIFIED.clone(),
            Protocol::H2 => UNVERIFIED_HTTP2.clone(),
        };
        Connector { protocol, security }
    }

    /// Like `new`, but handshakes send `host` as the server name.
    pub(crate) fn for_host(protocol: Protocol, host: &str) -> Connector {
        let mut connector = Connector::new(protocol);
        if let Security::Tls(_, name) = &mut connector.security {
            *name = host.to_owned().try_into().ok().map(Box::new);
        }
        connector
    }

    /// Creates a connector that always uses TLS. It has its own session cache, so it never resumes
    /// a session that was verified with other settings.
    pub(crate) fn with_tls(
        protocol: Protocol,
        tls: &BackendTls,
        referenced: &mut ReferencedObjects,
    ) -> Connector {
        let name = tls.server_name.clone().map(ServerName::try_from).transpose();
        let security = match (client_config(tls, referenced), name) {
            (Some(config), Ok(name)) => secured(config, protocol, name),
            _ => Security::Closed,
        };
        Connector { protocol, security }
    }

    pub(crate) fn has_tls(&self) -> bool {
        !matches!(self.security, Security::Plain)
    }

    pub(crate) async fn connect(&self, address: SocketAddr, max: Duration) -> io::Result<Stream> {
        if matches!(self.security, Security::Closed) {
            let why = "the backend's TLS settings are incomplete or invalid";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let connecting = async {
            let socket = TcpSocket::from_std_stream(socket_for(address, Type::STREAM)?.into());
            let stream = socket.connect(address).await?;
            stream.set_nodelay(true)?;
            // HTTP/2 needs no buffer limit, because each stream has a flow control window.
            if !self.protocol.is_http2() {
                SockRef::from(&stream).set_recv_buffer_size(UNREAD_BYTES_MAX)?;
            }
            SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
            let Security::Tls(tls, name) = &self.security else { return Ok(Either::Left(stream)) };
            let name = name.as_deref().cloned().unwrap_or_else(|| address.ip().into());
            Ok(Either::Right(Box::new(
                TlsConnector::from(tls.clone()).connect(name, stream).await?,
            )))
        };
        timeout(max, connecting).await?
    }

    /// Connects without offering HTTP/2, for a request that upgrades its connection.
    pub(crate) async fn connect_http1(
        &self,
        address: SocketAddr,
        max: Duration,
    ) -> io::Result<Stream> {
        let mut connector = self.clone();
        if let Security::Tls(config, _) = &mut connector.security
            && !config.alpn_protocols.is_empty()
        {
            Arc::make_mut(config).alpn_protocols.clear();
        }
        connector.connect(address, max).await
    }
}

fn unverified(protocol: Protocol) -> Security {
    insecure::client_config().map_or(Security::Closed, |config| secured(config, protocol, None))
}

fn secured(
    mut config: ClientConfig,
    protocol: Protocol,
    name: Option<ServerName<'static>>,
) -> Security {
    // gRPC servers reject clients that do not offer `h2` by ALPN.
    if matches!(protocol, Protocol::H2 | Protocol::H2c) {
        config.alpn_protocols = vec![b"h2".to_vec()];
    }
    Security::Tls(Arc::new(config), name.map(Box::new))
}

fn client_config(
    settings: &BackendTls,
    referenced: &mut ReferencedObjects,
) -> Option<ClientConfig> {
    // Both lookups are made before either error is returned, so that the objects are fetched
    // concurrently.
    let verifier = settings.verification.as_ref().map(|wanted| verifier(wanted, referenced));
    let secret = settings.client_certificate.as_ref().map(|key| (key, referenced.secret(key)));
    let mut config = match settings.only_version {
        None => insecure::client_config().ok()?,
        Some(version) => {
            let version = if version == TlsVersion::Tls12 { &TLS12 } else { &TLS13 };
            insecure::client_config_for(&[version]).ok()?
        }
    };
    config.resumption = Resumption::in_memory_sessions(SESSIONS_MAX);
    if let Some(verifier) = verifier {
        config.dangerous().set_certificate_verifier(tls::verifier(verifier?));
    }
    if let Some((key, secret)) = secret
        && !has_only_authorities(&*secret?)
    {
        config.client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(referenced.certificate(key)?));
    }
    Some(config)
}

fn has_only_authorities(secret: &Secret) -> bool {
    let has = |key: &str| secret.data.as_ref().is_some_and(|data| data.contains_key(key));
    has("ca.crt") && !has("tls.crt") && !has("tls.key")
}

fn verifier(wanted: &Verification, referenced: &mut ReferencedObjects) -> Option<Verifier> {
    let roots = match &wanted.authorities {
        Authorities::System => SYSTEM_ROOTS.clone()?,
        Authorities::ConfigMaps(keys) => {
            let maps = keys.iter().filter_map(|key| referenced.config_map(key));
            certificates::joined_authorities(maps).store().ok()?
        }
        Authorities::Secret(key) => {
            certificates::secret_authorities(&*referenced.secret(key)?)?.store().ok()?
        }
    };
    Some(Verifier { roots, names: wanted.names.clone(), depth: wanted.depth })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_have_the_hop_limit_that_policies_recognise() {
        let pod = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = pod.local_addr().unwrap().port();
        for ip in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let address = SocketAddr::new(ip.parse().unwrap(), port);
            let connector = Connector::new(Protocol::Http1);
            let stream = connector.connect(address, Duration::from_secs(60)).await.unwrap();
            assert_eq!(socket(&stream).ttl().unwrap(), PROXY_HOP_LIMIT, "{ip}");
        }
    }
}
