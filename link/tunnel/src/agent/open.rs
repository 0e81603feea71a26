//! Opens a tunnel, retrying the TCP connection, the TLS handshake and the upgrade until they
//! succeed.

use std::{io, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use http::{Request, StatusCode, header};
use http_body_util::Empty;
use hyper::upgrade::Upgraded;
use kontiki_base::{backoff::Backoff, errors::error_chain, http1::send_once};
use rustls::pki_types::ServerName;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::socket::{SendQueue, Socket};
use crate::{PATH, PROTOCOL};

/// The combined timeout of the TCP connection, the TLS handshake and the HTTP upgrade.
const OPEN_MAX: Duration = Duration::from_secs(10);
/// The first delay between attempts.
pub(super) const RETRY_FIRST: Duration = Duration::from_millis(200);
/// The maximum retry delay for a server that rejects the node or does not support tunnels.
const RETRY_REFUSED: Duration = Duration::from_secs(10);

/// A new tunnel.
pub(super) type Opened = (Upgraded, SendQueue);

/// The reason why a tunnel could not be opened.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("no answer within {OPEN_MAX:?}")]
    TimedOut,
    #[error("{0:?} is not HOST:PORT")]
    Address(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("the server answered {0}")]
    Refused(StatusCode),
}

impl Error {
    /// Returns whether one side rejects the other, which a quick retry would not fix.
    fn is_refusal(&self) -> bool {
        match self {
            Error::Refused(status) => status.is_client_error(),
            // Errors of TLS have this kind.
            Error::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Error::Address(_) | Error::Http(_) => true,
            Error::TimedOut => false,
        }
    }

    /// Returns whether the error means that the server does not support tunnels.
    fn is_unsupported(&self) -> bool {
        match self {
            // These failures are temporary: a server returns 503 while starting, 429 when full, and
            // 401 if its clock is wrong.
            Error::Refused(StatusCode::TOO_MANY_REQUESTS | StatusCode::UNAUTHORIZED) => false,
            Error::Refused(status) => status.is_client_error(),
            _ => false,
        }
    }
}

/// Retries until a tunnel is open. `pace` is the maximum retry delay while the server is down or
/// starting.
pub(super) async fn until_open(tls: &TlsConnector, server: &str, pace: Duration) -> Opened {
    let mut away = Backoff::new(RETRY_FIRST, pace);
    let mut refused = Backoff::new(RETRY_FIRST, RETRY_REFUSED);
    loop {
        let opened = timeout(OPEN_MAX, Box::pin(open(tls, server, pace))).await;
        let error = match opened.unwrap_or(Err(Error::TimedOut)) {
            Ok(opened) => return opened,
            Err(error) => error,
        };
        if error.is_unsupported() {
            tracing::debug!(server, "no tunnel: {error}");
            refused.wait().await;
        } else {
            let backoff = if error.is_refusal() { &mut refused } else { &mut away };
            backoff.failed(format!("open a tunnel to {server}"), error_chain(&error)).await;
        }
    }
}

async fn open(tls: &TlsConnector, server: &str, pace: Duration) -> Result<Opened, Error> {
    let (host, _) = server.rsplit_once(':').ok_or_else(|| Error::Address(server.to_owned()))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name =
        ServerName::try_from(host.to_owned()).map_err(|_| Error::Address(server.to_owned()))?;
    let (stream, queue) = Socket::new(connect(server, pace).await?)?;
    let stream = tls.connect(name, stream).await?;
    let request = Request::get(PATH)
        .header(header::HOST, server)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, PROTOCOL)
        .body(Empty::<Bytes>::new())
        .map_err(|_| Error::Address(server.to_owned()))?;
    let response = send_once(stream, request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::Refused(response.status()));
    }
    Ok((hyper::upgrade::on(response).await?, queue))
}

/// Connects, starting another attempt every `pace`, because TCP backs off when it gets no reply.
/// Earlier attempts continue, so that slow links still work.
async fn connect(server: &str, pace: Duration) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host(server).await?.collect();
    let mut attempts = FuturesUnordered::new();
    loop {
        let addresses = addresses.clone();
        attempts.push(async move { TcpStream::connect(addresses.as_slice()).await });
        if let Ok(Some(outcome)) = timeout(pace, attempts.next()).await {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_without_tunnels_cause_no_warning() {
        for (code, is_quiet) in [(401, false), (403, true), (404, true), (429, false), (503, false)]
        {
            let error = Error::Refused(StatusCode::from_u16(code).unwrap());
            assert_eq!(error.is_unsupported(), is_quiet, "{code}");
        }
    }
}
