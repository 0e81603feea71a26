//! One HTTP request on a new connection, through the proxy if there is one.
//!
//! Redirects are not followed. The CA certificates are read for each request, so that they can be
//! replaced while the server runs.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, Uri, header, uri::Scheme};
use http_body_util::{BodyExt, Full, Limited};
use kontiki_base::{http1::send_once, https_proxy::Proxies, tls, tls::Roots};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::patience::Failure;

/// The connect timeout, which is long enough to try a second name server.
const CONNECT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) ca_file: Option<PathBuf>,
    pub(super) response_bytes_max: usize,
}

impl Transport {
    pub(super) fn tls(&self) -> Result<TlsConnector> {
        let path = self.ca_file.clone().or_else(tls::system_roots);
        let path = path.context("the system has no CA certificates; give --backup-s3-ca-file")?;
        let config = Roots::load(&path)
            .and_then(|roots| tls::certificates(&roots.pem))
            .and_then(tls::external::client_config);
        Ok(Arc::new(config.context("--backup-s3-ca-file")?).into())
    }

    /// Sends a request whose URI has a scheme and a host.
    pub(super) async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Failure> {
        let uri = request.uri().clone();
        let request = with_host_header(request)?;
        let tls = (uri.scheme() == Some(&Scheme::HTTPS)).then(|| self.tls()).transpose()?;
        let stream = match timeout(CONNECT_MAX, Proxies::from_env().connect(&uri)).await {
            Ok(connected) => connected.map_err(anyhow::Error::new),
            Err(_) => Err(anyhow!("no connection within {CONNECT_MAX:?}")),
        };
        let stream = stream.map_err(Failure::Temporary)?;
        let Some(tls) = tls else {
            return self.round_trip(stream, request).await.map_err(Failure::Temporary);
        };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(anyhow::Error::new)?;
        let stream = tls.connect(name, stream).await.map_err(|error| {
            match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => Failure::Permanent(anyhow!(
                    "{error}; check --backup-s3-endpoint, or give its CA with --backup-s3-ca-file"
                )),
                _ => Failure::Temporary(error.into()),
            }
        })?;
        self.round_trip(stream, request).await.map_err(Failure::Temporary)
    }

    async fn round_trip(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>> {
        let (head, body) = send_once(stream, request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, self.response_bytes_max).collect().await;
        Ok(Response::from_parts(head, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
    }
}

/// Moves the host from the URI to the `Host` header, and sets `Content-Length` for PUT and POST,
/// even if the body is empty.
fn with_host_header(mut request: Request<Bytes>) -> Result<Request<Bytes>> {
    let uri = std::mem::take(request.uri_mut()).into_parts();
    let host = uri.authority.context("the address has no host")?;
    request.headers_mut().insert(header::HOST, HeaderValue::from_bytes(host.as_str().as_bytes())?);
    // Formatting turns an empty path into `/`.
    let target = uri.path_and_query.context("the address has no path")?.to_string();
    *request.uri_mut() = target.parse::<Uri>()?;
    if request.method() == Method::PUT || request.method() == Method::POST {
        let length = request.body().len();
        request.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_moves_into_its_header() {
        for (uri, host, target) in [
            ("https://sts.example?a=b", "sts.example", "/?a=b"),
            ("http://[::1]:9000/b/a%20b", "[::1]:9000", "/b/a%20b"),
        ] {
            let request = with_host_header(Request::post(uri).body(Bytes::new()).unwrap()).unwrap();
            assert_eq!(request.uri().to_string(), target);
            assert_eq!(request.headers()[header::HOST], host);
            assert_eq!(request.headers()[header::CONTENT_LENGTH], "0");
        }
    }
}
