//! Asks an aggregated API server for its discovery document, which shows that it is available.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::select_ok};
use http::{HeaderMap, HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use kontiki_api::{
    Status,
    user::{MASTERS, UserInfo},
};
use kontiki_base::errors::error_chain;
use kontiki_json::Value;

use super::{Aggregated, discovered::Discovered, endpoint, identity};
use crate::{
    cache::Caches,
    dial::{Dialer, TlsConfigError},
    options::Options,
    response::BodyError,
};

/// The user of these requests, as upstream.
const USER: &str = "system:kube-aggregator";
/// How long one answer may take.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The number of concurrent retries. They may reach another endpoint of the Service.
const ATTEMPTS_MORE: usize = 4;
const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// The reason why a probe failed. The messages match Kubernetes' `Available` condition, and are
/// complete without their source errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error("{}", error_chain(.0))]
    Tls(Arc<TlsConfigError>),
    #[error("{}", .0.message)]
    NoEndpoint(Status),
    #[error("failing or missing response from {url}: Get {url:?}: {cause}")]
    Send { url: String, cause: BodyError },
    #[error("failing or missing response from {url}: bad status from {url}: {code}")]
    Status { url: String, code: u16 },
    #[error("failing or missing response from {url}: {cause}")]
    Body { url: String, cause: BodyError },
    #[error("timed out waiting for {url}")]
    TimedOut { url: String },
}

/// What is needed to reach aggregated servers.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    pub(crate) caches: &'a Caches,
    pub(crate) dialer: &'a Dialer,
    pub(crate) options: &'a Options,
}

/// The discovery documents of a server; an error if no endpoint answers.
pub(crate) async fn run(
    network: Network<'_>,
    server: &Aggregated,
) -> Result<Discovered, ProbeError> {
    let path = format!("/apis/{}", server.group_version);
    let list = match get(network, server, &path).await {
        Ok(list) => list,
        Err(_) => {
            let attempts = (0..ATTEMPTS_MORE).map(|_| get(network, server, &path).boxed());
            select_ok(attempts).await?.0
        }
    };
    let mut list = Value::parse(&list).unwrap_or_default();
    let Value::Array(resources) = list["resources"].take() else {
        // The server responded, so it counts as available, but it has no discoverable resources.
        return Ok(Discovered { is_stale: true, ..Discovered::default() });
    };
    let index = get(network, server, "/openapi/v3").await.unwrap_or_default();
    let index = Value::parse(&index).unwrap_or_default();
    let url = index["paths"][&path[1..]]["serverRelativeURL"].as_str().map(str::to_owned);
    Ok(Discovered { resources, openapi: url, is_stale: false })
}

/// A document of a server.
pub(crate) async fn get(
    network: Network<'_>,
    server: &Aggregated,
    path: &str,
) -> Result<Bytes, ProbeError> {
    let tls = server.tls.as_ref().map_err(|error| ProbeError::Tls(error.clone()))?;
    let target = endpoint::resolve(network, &server.service, tls).await;
    let target = target.map_err(ProbeError::NoEndpoint)?;
    let address = target.address;
    let url = format!("https://{address}{path}");
    let unsent = |cause| ProbeError::Send { url: url.clone(), cause };
    let mut headers = HeaderMap::new();
    let user =
        UserInfo { name: USER.to_owned(), groups: vec![MASTERS.to_owned()], ..UserInfo::default() };
    identity::set_headers(&mut headers, &user).map_err(|error| unsent(error.into()))?;
    headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
    if let Ok(host) = HeaderValue::from_bytes(address.to_string().as_bytes()) {
        headers.insert(header::HOST, host);
    }
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = path.parse::<Uri>().map_err(|error| unsent(error.into()))?;
    *request.headers_mut() = headers;
    let exchange = async {
        let response = network.dialer.send(&target, request).await;
        let response = response.map_err(|error| unsent(error.into()))?;
        if !response.status().is_success() {
            let code = response.status().as_u16();
            return Err(ProbeError::Status { url: url.clone(), code });
        }
        let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await;
        Ok(body.map_err(|cause| ProbeError::Body { url: url.clone(), cause })?.to_bytes())
    };
    let answered = tokio::time::timeout(ANSWER_MAX, exchange).await;
    answered.unwrap_or(Err(ProbeError::TimedOut { url }))
}
