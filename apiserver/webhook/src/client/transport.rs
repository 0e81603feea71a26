//! One request to a webhook, on a pool of HTTP/1.1 connections.
//!
//! Kontiki's API client is unsuitable here, because it requires TLS and probes its connection twice
//! a second.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper_util::rt::TokioExecutor;
use kontiki_api::duration;
use kontiki_base::{errors::error_chain, https_proxy::Proxies, tls};
use kontiki_client::Proxy;
use kontiki_kubeconfig::{Access, public_roots};
use rustls::{RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;
use tower::BoxError;

use crate::pool::{Pool, Stream};

const ANSWER_BYTES_MAX: usize = 1 << 20;

/// The reason why a call failed. The message omits the URL and the body, which may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("cannot connect to the webhook: {0}")]
    Unreachable(String),
    #[error("the connection to the webhook broke: {0}")]
    Interrupted(String),
    #[error("the webhook did not answer within {0:?}")]
    Timeout(Duration),
    #[error("the webhook answered {code}")]
    Status { code: StatusCode, is_transient: bool },
    #[error("the webhook's answer has more than {ANSWER_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the webhook's answer is not the expected JSON, at line {0}, column {1}")]
    Json(usize, usize),
    #[error("the webhook's answer has another apiVersion or kind than the review")]
    OtherType,
}

pub(super) struct Transport {
    url: Uri,
    headers: HeaderMap,
    pool: Pool,
}

impl Transport {
    pub(super) fn load(path: &Path, timeout: Duration) -> anyhow::Result<Transport> {
        let (url, access) = kontiki_kubeconfig::load_webhook(path)?;
        let url = with_timeout(url, timeout)?;
        let tls = (url.scheme_str() == Some("https")).then(|| secure(&url, &access));
        let tls = tls.transpose().with_context(|| format!("kubeconfig {}", path.display()))?;
        let proxies = Arc::new(Proxies::from_env());
        let connector = Connector { tls, proxy: access.route.proxy, proxies };
        let pool = Pool::new("kube-apiserver", TokioExecutor::new(), move |uri| {
            connector.clone().connect(uri)
        });
        Ok(Transport { url, headers: access.route.headers, pool })
    }

    pub(super) async fn post(&self, body: Bytes) -> Result<Bytes, Error> {
        let sending = self.pool.post(self.url.clone(), self.headers.clone(), body);
        let response = sending.await.map_err(|error| {
            let cause = error_chain(std::error::Error::source(&error).unwrap_or(&error));
            if error.is_connect() { Error::Unreachable(cause) } else { Error::Interrupted(cause) }
        })?;
        let code = response.status();
        if !code.is_success() {
            // As in Kubernetes, 429 and all server errors except 503 are retried, as is any error
            // with `Retry-After`.
            let is_transient = matches!(code.as_u16(), 429 | 500..=502 | 504..)
                || response.headers().contains_key(header::RETRY_AFTER);
            return Err(Error::Status { code, is_transient });
        }
        match Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await {
            Ok(answer) => Ok(answer.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(Error::TooLarge),
            Err(error) => Err(Error::Interrupted(error_chain(&*error))),
        }
    }
}

/// Adds the timeout to the URL to tell the webhook how long it has, as client-go does.
fn with_timeout(url: Uri, timeout: Duration) -> anyhow::Result<Uri> {
    let mut pairs: Vec<&str> = url.query().into_iter().flat_map(|query| query.split('&')).collect();
    if pairs.iter().any(|pair| pair.starts_with("timeout=")) {
        return Ok(url);
    }
    let own = format!("timeout={}", duration::format(timeout).replace('µ', "u"));
    pairs.push(&own);
    let target = format!("{}?{}", url.path(), pairs.join("&"));
    let mut parts = url.into_parts();
    parts.path_and_query = Some(target.parse()?);
    Ok(Uri::from_parts(parts)?)
}

fn secure(url: &Uri, access: &Access) -> anyhow::Result<(TlsConnector, ServerName<'static>)> {
    let Access { roots, identity, route, .. } = access;
    let mut config = if route.unverified {
        tls::install_provider();
        tls::client_builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
    } else {
        let roots = roots.clone().map_or_else(public_roots, Ok)?;
        tls::external::client_config(tls::certificates(&roots.pem)?)?
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    if let Some(identity) = identity {
        let credentials = tls::Credentials::from(identity);
        credentials.key()?;
        config.client_auth_cert_resolver = Arc::new(credentials);
    }
    if route.unverified {
        tls::insecure::skip_verification(&mut config);
    }
    let name = route.server_name.as_deref().or(url.host()).unwrap_or_default();
    let parsed = ServerName::try_from(name.trim_matches(['[', ']']).to_owned());
    Ok((Arc::new(config).into(), parsed.with_context(|| format!("server name {name:?}"))?))
}

#[derive(Clone)]
struct Connector {
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The proxy from the kubeconfig, which overrides the proxies from the environment.
    proxy: Option<Proxy>,
    proxies: Arc<Proxies>,
}

impl Connector {
    async fn connect(self, uri: Uri) -> Result<Stream, BoxError> {
        let tcp = match self.proxy {
            Some(proxy) => proxy.connect(uri).await?,
            None => self.proxies.connect(&uri).await?,
        };
        tcp.set_nodelay(true)?;
        Ok(match self.tls {
            Some((tls, name)) => Stream::new(tls.connect(name, tcp).await?),
            None => Stream::new(tcp),
        })
    }
}
