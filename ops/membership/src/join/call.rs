//! The join request, which is authenticated by the token.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use kontiki_base::{backoff::Backoff, http1::send_once};
use kontiki_json::Value;
use kontiki_kubeconfig::{API_PORT, with_port};
use kontiki_pki::token::Token;
use rustls::pki_types::ServerName;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{net::TcpStream, time::Instant};
use tokio_rustls::TlsConnector;

use super::pin;

/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to retry while the server is unreachable or not ready, as when all start together.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The size limit of a response, which holds only a few certificates and keys.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

enum AttemptError {
    /// The server is not reachable or not ready: try again.
    Retryable(anyhow::Error),
    /// The server has refused the request.
    Permanent(anyhow::Error),
}

/// Posts a request with the token to `HOST[:PORT]`. Retries while the server is starting.
pub(crate) async fn post<Q: Serialize, R: DeserializeOwned>(
    host: &str,
    token: &Token,
    path: &str,
    request: &Q,
) -> Result<R> {
    let server = with_port(host, API_PORT);
    let body = serde_json::to_vec(request).context("cannot write the request")?;
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    let deadline = Instant::now() + RETRY_MAX;
    loop {
        let attempt = attempt(&server, token, path, Bytes::from(body.clone()));
        let failure = match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
            Ok(Ok(answer)) => {
                return serde_json::from_slice(&answer)
                    .with_context(|| format!("unexpected response from {server}"));
            }
            Ok(Err(AttemptError::Permanent(error))) => return Err(error),
            Ok(Err(AttemptError::Retryable(error))) => error,
            Err(_) => anyhow!("cannot reach {server}: no answer within {ATTEMPT_TIMEOUT:?}"),
        };
        let delay = backoff.next_delay();
        if Instant::now() + delay >= deadline {
            return Err(failure);
        }
        if backoff.failures() == 1 {
            tracing::info!("waiting for {server}: {failure:#}");
        }
        tokio::time::sleep(delay).await;
    }
}

async fn attempt(
    server: &str,
    token: &Token,
    path: &str,
    body: Bytes,
) -> Result<Bytes, AttemptError> {
    let tcp = TcpStream::connect(server).await.map_err(|error| {
        AttemptError::Retryable(anyhow!(
            "cannot reach {server}: {error}; is a Kontiki server running there?"
        ))
    })?;
    let config =
        pin::client_config(&token.ca_fingerprint).map_err(|e| AttemptError::Permanent(e.into()))?;
    let name = ServerName::try_from(kontiki_pki::API_SERVER_NAME)
        .map_err(|error| AttemptError::Permanent(error.into()))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(
        |error| match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::General(what)) => {
                AttemptError::Permanent(anyhow!("cannot join {server}: {what}"))
            }
            Some(what) => AttemptError::Permanent(anyhow!("cannot join {server}: {what}")),
            None => AttemptError::Retryable(anyhow!("cannot reach {server}: {error}")),
        },
    )?;
    let broken = |error: hyper::Error| {
        AttemptError::Retryable(anyhow!("{server} has closed the connection: {error}"))
    };
    let request = Request::post(path)
        .header(header::HOST, server)
        .header(header::AUTHORIZATION, format!("Bearer {}", token.bearer()).into_bytes())
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(body))
        .map_err(|error| AttemptError::Permanent(error.into()))?;
    let response = send_once(stream, request).await.map_err(broken)?;
    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| {
        AttemptError::Retryable(anyhow!("cannot read the response of {server}: {error}"))
    })?;
    check_status(server, status, body.to_bytes())
}

fn check_status(server: &str, status: StatusCode, body: Bytes) -> Result<Bytes, AttemptError> {
    if status.is_success() {
        return Ok(body);
    }
    let value: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = value["message"].as_str().unwrap_or("no reason given").to_owned();
    Err(match status {
        StatusCode::UNAUTHORIZED => AttemptError::Permanent(anyhow!(
            "{server} does not accept the token: it is unknown or expired; make a new one with \
             `kontiki token create` on a server"
        )),
        StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT
        | StatusCode::TOO_MANY_REQUESTS
        | StatusCode::INTERNAL_SERVER_ERROR => {
            AttemptError::Retryable(anyhow!("{server} is not ready: {message}"))
        }
        _ => AttemptError::Permanent(anyhow!("{server} refused: {message}")),
    })
}

/// The token, which a machine without certificates needs.
pub(crate) fn required_token(token: Option<&str>) -> Result<Token> {
    let Some(token) = token else {
        bail!(
            "--join needs --token TOKEN the first time; it is in `server-token` or `agent-token` \
             of a server's data folder, or comes from `kontiki token create`"
        );
    };
    Ok(token.parse()?)
}
