//! Signed requests to one bucket, with retries.
//!
//! The bucket is the first segment of the path. Redirects are not followed. Credentials and CA
//! certificates are read for each request, so that they can be replaced while the server runs.

use std::{ops::Range, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use jiff::Timestamp;
use kontiki_base::{backoff::Backoff, http1::send_once, https_proxy::Proxies, tls, tls::Roots};
use kontiki_config::backups::S3Location;
use kontiki_repository::OBJECT_BYTES_MAX;
use md5::{Digest, Md5};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use url::Position;

use super::{credentials::Credentials, signature, xml};

/// Attempts of a request, and the pauses between them: 7.5 seconds in all.
/// Only the leader uploads, so they need no jitter.
const ATTEMPTS_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// How long an attempt may take, and the slowest transfer that extends it.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// What the download of a whole object gets time for. The largest are indexes of repositories.
const WHOLE_OBJECT_BYTES: u64 = 2 << 20;
/// Characters of a server's message in an error.
const MESSAGE_CHARACTERS_MAX: usize = 300;

/// A successful answer.
pub(super) struct Reply {
    pub(super) etag: String,
    pub(super) text: String,
}

#[derive(Default)]
struct Operation<'a> {
    method: Method,
    key: &'a str,
    query: &'a [(&'a str, &'a str)],
    body: Bytes,
    /// The value of the header `Range`.
    range: Option<String>,
    /// The size of the answer, if it is large.
    expected: usize,
}

/// Why an attempt has failed.
enum Failure {
    Temporary(anyhow::Error),
    Permanent(anyhow::Error),
}

/// A client of one bucket.
pub(super) struct Client {
    location: S3Location,
}

impl Client {
    /// Checks that credentials and CA certificates can be read.
    pub(super) fn new(location: S3Location) -> Result<Client> {
        Credentials::load(location.credentials_file.as_deref())?;
        let client = Client { location };
        client.tls()?;
        Ok(client)
    }

    /// Sends a request for an object, or with an empty key for the bucket.
    pub(super) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply> {
        self.perform(Operation { method, key, query, body, ..Operation::default() }, reply).await
    }

    /// `None` if the bucket has no such object.
    pub(super) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let bytes = range
            .as_ref()
            .map_or(WHOLE_OBJECT_BYTES, |range| range.end.saturating_sub(range.start));
        let operation = Operation {
            method: Method::GET,
            key,
            range: range.as_ref().map(|range| {
                format!("bytes={}-{}", range.start, range.start + bytes.saturating_sub(1))
            }),
            expected: OBJECT_BYTES_MAX.min(bytes as usize),
            ..Operation::default()
        };
        let range = range.unwrap_or(0..u64::MAX);
        self.perform(operation, |response, credentials| object(response, &range, credentials)).await
    }

    pub(super) async fn delete(&self, key: &str) -> Result<()> {
        let operation = Operation { method: Method::DELETE, key, ..Operation::default() };
        self.perform(operation, |response, credentials| {
            if is_missing(response) { Ok(()) } else { reply(response, credentials).map(drop) }
        })
        .await
    }

    async fn perform<T>(
        &self,
        operation: Operation<'_>,
        interpret: impl Fn(&Response<Bytes>, &Credentials) -> Result<T, Failure>,
    ) -> Result<T> {
        let Operation { method, key, query, body, range, expected } = operation;
        let S3Location { endpoint, bucket, region, .. } = &self.location;
        let path = signature::path(format!("/{bucket}/{key}").trim_end_matches('/'));
        let (query, hashed) = (signature::query(query), body.clone());
        // Megabytes would delay the other tasks of this thread.
        let hash = move || {
            (kontiki_base::digest::sha256_hex(&hashed), STANDARD.encode(Md5::digest(&hashed)))
        };
        let (body_hash, md5) = tokio::task::spawn_blocking(hash).await?;
        let uri = if query.is_empty() { path.clone() } else { format!("{path}?{query}") };
        let host = &endpoint[Position::BeforeHost..Position::AfterPort];
        let seconds = (body.len() + expected) / BYTES_PER_SECOND_MIN;
        let limit = ATTEMPT_MAX + Duration::from_secs(seconds as u64);
        let (tls, mut backoff) = (self.tls()?, BACKOFF);
        loop {
            let credentials = Credentials::load(self.location.credentials_file.as_deref())?;
            let mut unsigned = signature::Request {
                method: method.as_str(),
                path: &path,
                query: &query,
                headers: [("host", host.to_owned())].into(),
                body_hash: &body_hash,
            };
            let mut request = Request::builder().method(&method).uri(&uri);
            if method == Method::PUT || method == Method::POST {
                request = request.header(header::CONTENT_LENGTH, body.len());
                // Buckets with Object Lock refuse uploads without this header, and AWS refuses
                // it unless the signature covers it.
                unsigned.headers.insert("content-md5", md5.clone());
            }
            for (name, value) in signature::sign(unsigned, &credentials, region, Timestamp::now()) {
                request = request.header(name, value);
            }
            if let Some(range) = &range {
                request = request.header(header::RANGE, range);
            }
            let exchange = self.exchange(tls.as_ref(), request.body(Full::new(body.clone()))?);
            let outcome = match tokio::time::timeout(limit, Box::pin(exchange)).await {
                Ok(response) => response.and_then(|response| interpret(&response, &credentials)),
                Err(_) => Err(Failure::Temporary(anyhow!("no answer within {limit:?}"))),
            };
            match outcome {
                Ok(reply) => return Ok(reply),
                Err(Failure::Temporary(_)) if backoff.failures() + 1 < ATTEMPTS_MAX => {
                    tokio::time::sleep(backoff.next_exact_delay()).await;
                }
                Err(Failure::Temporary(error) | Failure::Permanent(error)) => {
                    return Err(error.context(host.to_owned()));
                }
            }
        }
    }

    /// `None` for an endpoint with `http`.
    fn tls(&self) -> Result<Option<TlsConnector>> {
        if self.location.endpoint.scheme() == "http" {
            return Ok(None);
        }
        let path = self.location.ca_file.clone().or_else(tls::system_roots);
        let path = path.context("the system has no CA certificates; give --backup-s3-ca-file")?;
        let config = Roots::load(&path).and_then(|roots| tls::client_config(&roots, None, &[]));
        Ok(Some(Arc::new(config.context("--backup-s3-ca-file")?).into()))
    }

    /// Sends a request on a new connection.
    async fn exchange(
        &self,
        tls: Option<&TlsConnector>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, Failure> {
        let endpoint = &self.location.endpoint;
        let uri =
            endpoint.as_str().parse().map_err(|error| Failure::Permanent(anyhow!("{error}")))?;
        let stream = Proxies::from_env().connect(&uri).await;
        let stream = stream.map_err(|error| Failure::Temporary(anyhow!(error)))?;
        let Some(tls) = tls else {
            return round_trip(stream, request).await.map_err(Failure::Temporary);
        };
        let host = endpoint.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|error| Failure::Permanent(error.into()))?;
        let stream = tls.connect(name, stream).await.map_err(|error| {
            match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => Failure::Permanent(anyhow!(
                    "{error}; check --backup-s3-endpoint, or give its CA with --backup-s3-ca-file"
                )),
                _ => Failure::Temporary(error.into()),
            }
        })?;
        round_trip(stream, request).await.map_err(Failure::Temporary)
    }
}

async fn round_trip(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>> {
    let (head, body) = send_once(stream, request).await?.into_parts();
    let body = Limited::new(body, OBJECT_BYTES_MAX).collect().await;
    Ok(Response::from_parts(head, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
}

/// The reply in a response, or the error.
fn reply(response: &Response<Bytes>, credentials: &Credentials) -> Result<Reply, Failure> {
    let (status, text) = (response.status(), String::from_utf8_lossy(response.body()));
    // Completing an upload can fail after its status 200 was sent.
    if status.is_success() && !text.contains("<Error>") {
        let etag = response.headers().get(header::ETAG).and_then(|value| value.to_str().ok());
        return Ok(Reply { etag: etag.unwrap_or_default().to_owned(), text: text.into_owned() });
    }
    Err(failure(response, credentials))
}

/// The bytes of `range` in the response to a download. An object may look like an error.
fn object(
    response: &Response<Bytes>,
    range: &Range<u64>,
    credentials: &Credentials,
) -> Result<Option<Bytes>, Failure> {
    let start = match response.status() {
        // A server may ignore the range.
        StatusCode::OK => range.start as usize,
        StatusCode::PARTIAL_CONTENT => 0,
        StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Some(Bytes::new())),
        _ if is_missing(response) => return Ok(None),
        _ => return Err(failure(response, credentials)),
    };
    let mut bytes = response.body().slice(start.min(response.body().len())..);
    bytes.truncate(range.end.saturating_sub(range.start) as usize);
    Ok(Some(bytes))
}

/// The status alone could be that of a missing bucket, or of a proxy.
fn is_missing(response: &Response<Bytes>) -> bool {
    response.status() == StatusCode::NOT_FOUND
        && xml::text(&String::from_utf8_lossy(response.body()), "Code").as_deref()
            == Some("NoSuchKey")
}

fn failure(response: &Response<Bytes>, credentials: &Credentials) -> Failure {
    let (status, text) = (response.status(), String::from_utf8_lossy(response.body()));
    let [code, message] =
        ["Code", "Message"].map(|name| xml::text(&text, name).unwrap_or_default());
    let said = credentials.redact(&format!("{code} {message}"));
    let said: String =
        said.trim().chars().filter(|c| !c.is_control()).take(MESSAGE_CHARACTERS_MAX).collect();
    let error = if said.is_empty() { anyhow!("{status}") } else { anyhow!("{status}: {said}") };
    let is_temporary = status.is_success()
        || matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
        || (status == StatusCode::BAD_REQUEST && code == "RequestTimeout");
    if is_temporary { Failure::Temporary(error) } else { Failure::Permanent(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_are_cut_to_their_range_and_only_a_missing_key_is_none() {
        let credentials =
            Credentials { id: "I".to_owned(), secret: "S".to_owned(), session_token: None };
        for (status, body, expected) in [
            (206, "<Error>", Some(Some("<Error>"))),
            (200, "0123456789", Some(Some("2345678"))),
            (200, "0", Some(Some(""))),
            (416, "<Code>InvalidRange</Code>", Some(Some(""))),
            (404, "<Code>NoSuchKey</Code>", Some(None)),
            (404, "<Code>NoSuchBucket</Code>", None),
            (403, "", None),
        ] {
            let response = Response::builder().status(status).body(Bytes::from(body)).unwrap();
            let found = object(&response, &(2..9), &credentials).ok();
            assert_eq!(found, expected.map(|text| text.map(Bytes::from)), "{status} {body}");
        }
    }

    #[test]
    fn only_temporary_errors_are_retried_and_none_shows_credentials() {
        let (id, secret) = ("KEYID".to_owned(), "SECRET".to_owned());
        let credentials = Credentials { id, secret, session_token: Some("TOKEN".to_owned()) };
        let error = |code: &str, message: &str| {
            format!("<Error><Code>{code}</Code><Message>{message}</Message><X>KEYID</X></Error>")
        };
        for (status, body, expected) in [
            (200, String::new(), "ok"),
            (200, error("InternalError", ""), "again 200 OK: InternalError"),
            (503, "<html>".to_owned(), "again 503 Service Unavailable"),
            (400, error("RequestTimeout", ""), "again 400 Bad Request: RequestTimeout"),
            (507, error("Full", "no room"), "stop 507 Insufficient Storage: Full no room"),
            (301, error("PermanentRedirect", ""), "stop 301 Moved Permanently: PermanentRedirect"),
            (403, error("No", "KEYID\n TOKEN"), "stop 403 Forbidden: No [redacted] [redacted]"),
        ] {
            let response = Response::builder().status(status).body(body.into()).unwrap();
            let outcome = match reply(&response, &credentials) {
                Ok(_) => "ok".to_owned(),
                Err(Failure::Temporary(error)) => format!("again {error}"),
                Err(Failure::Permanent(error)) => format!("stop {error}"),
            };
            assert_eq!(outcome, expected);
        }
    }
}
