//! Connections to pods, with and without TLS.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use kontiki_api::ingress::annotations::Protocol;
use kontiki_base::tls::insecure;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

/// A connection with or without TLS.
pub(crate) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// TLS to pods, whose certificates cannot be verified.
static TLS: LazyLock<Option<TlsConnector>> = LazyLock::new(|| connector(Vec::new()));
/// Servers of gRPC refuse clients that do not ask for HTTP/2 in the handshake.
static TLS_HTTP2: LazyLock<Option<TlsConnector>> =
    LazyLock::new(|| connector(vec![b"h2".to_vec()]));

fn connector(alpn_protocols: Vec<Vec<u8>>) -> Option<TlsConnector> {
    let mut config = insecure::client_config().ok()?;
    config.alpn_protocols = alpn_protocols;
    Some(Arc::new(config).into())
}

/// Opens a connection, with TLS if the protocol needs it.
pub(crate) async fn connect(
    address: SocketAddr,
    protocol: Protocol,
    max: Duration,
) -> io::Result<Stream> {
    let connecting = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let tls = match protocol {
            Protocol::Http1 | Protocol::H2c => return Ok(Either::Left(stream)),
            Protocol::Https => &*TLS,
            Protocol::H2 => &*TLS_HTTP2,
        };
        let tls = tls.as_ref().ok_or_else(|| io::Error::other("there is no TLS provider"))?;
        let secured = tls.connect(address.ip().into(), stream).await?;
        Ok(Either::Right(Box::new(secured)))
    };
    timeout(max, connecting).await?
}
