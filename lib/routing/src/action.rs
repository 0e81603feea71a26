//! What happens to the requests that a rule matches.

mod balance;
mod cors;
mod filter;
mod path;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use ipnet::IpNet;
use kontiki_client::ObjectKey;

pub use self::{
    balance::{Affinity, Balance, Canary, CanaryValue},
    cors::{Cors, CorsDialect},
    filter::{
        DirectResponse, Filter, HeaderChanges, Mirror, MirrorTarget, Redirect, Replacement,
        ResponseHeader, Responses, may_change,
    },
    path::PathChange,
};
use crate::access::{Access, Sources};
pub use crate::{
    backend::{BackendKey, Protocol},
    template::{Template, UnknownVariable, Variable},
};

/// The handling of a matched request. The default has no backend, and so responds with 500.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Action {
    /// The filters, which are applied in order and before the filters of the chosen backend.
    pub filters: Vec<Filter>,
    pub backends: Vec<WeightedBackend>,
    /// Rules with equal settings should share them.
    pub settings: Arc<Settings>,
    /// Whether HTTP requests are redirected to HTTPS.
    pub https_redirect: bool,
    /// Whether all requests get 503, because a restriction of access is not supported.
    pub closed: bool,
    pub access: Option<Arc<Access>>,
    pub canary: Option<Box<Canary>>,
    pub error_pages: Option<Box<ErrorPages>>,
    /// The rule exists only for clients that have connected to one of these addresses of the node.
    pub addresses: Option<Arc<[IpNet]>>,
}

impl Action {
    /// Sends all requests to one destination.
    pub fn forward(to: Destination) -> Action {
        let backends = vec![WeightedBackend { to, weight: 1, filters: Vec::new() }];
        Action { backends, ..Action::default() }
    }

    /// Returns the checks that decide which clients are admitted, for comparison. Rate limits
    /// exclude no client, so they are left out.
    pub fn checks(&self) -> Option<impl PartialEq> {
        let Access { certificate, sources, basic, external, satisfy_any, limits: _, is_widened: _ } =
            self.access.as_deref()?;
        let authenticates = certificate.is_some() || basic.is_some() || external.is_some();
        let checks = (certificate, sources, basic, external, satisfy_any);
        (authenticates || *sources != Sources::default()).then_some(checks)
    }

    /// Returns all backends that may get a request, possibly with duplicates.
    pub fn backend_keys(&self) -> impl Iterator<Item = &BackendKey> {
        let weighted = self.backends.iter().filter_map(|backend| match &backend.to {
            Destination::Backend(key) => Some(key),
            Destination::Missing { .. } | Destination::Invalid => None,
        });
        let mirrors = self.all_filters().filter_map(|filter| match filter {
            Filter::Mirror(mirror) => match &mirror.target {
                MirrorTarget::Backend(key) => Some(key),
                MirrorTarget::Url(_) => None,
            },
            _ => None,
        });
        let canary = self.canary.iter().map(|canary| &canary.backend);
        let pages = self.error_pages.iter().filter_map(|pages| pages.backend.as_ref());
        weighted.chain(mirrors).chain(canary).chain(pages)
    }

    /// The ConfigMaps that filters need.
    pub fn config_maps(&self) -> impl Iterator<Item = &ObjectKey> {
        self.all_filters().filter_map(|filter| match filter {
            Filter::ResponseHeadersFrom(key) => Some(key),
            _ => None,
        })
    }

    fn all_filters(&self) -> impl Iterator<Item = &Filter> {
        self.filters.iter().chain(self.backends.iter().flat_map(|backend| &backend.filters))
    }
}

/// A backend with its share of the requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WeightedBackend {
    pub to: Destination,
    pub weight: u32,
    pub filters: Vec<Filter>,
}

/// The resolved target of a backend reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    Backend(BackendKey),
    /// Responds with 503, as for an Ingress whose Service does not exist.
    Missing {
        service: String,
    },
    /// Responds with 500, as Gateway API requires.
    Invalid,
}

/// The limits, timeouts and retries for forwarding requests to pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Largest request body in bytes.
    pub body_max: Option<u64>,
    /// Whether a request body of unknown length is read first, so that pods are told its length.
    pub buffers_requests: bool,
    /// The timeout for connecting to a pod.
    pub connect_timeout: Duration,
    /// The idle timeout for reading from a pod.
    pub read_timeout: Duration,
    /// The idle timeout for sending a request to a pod. The default is `read_timeout`.
    pub send_timeout: Option<Duration>,
    /// The timeout for all attempts together, until the end of the response.
    pub request_timeout: Option<Duration>,
    /// The timeout for each attempt, until the end of its response.
    pub attempt_timeout: Option<Duration>,
    pub retry: Retry,
    pub balance: Balance,
    /// Whether pods are told to close the connection after each request.
    pub close_connections: bool,
    /// The response rate limit: the number of initial unthrottled bytes, and the bytes per second
    /// after that.
    pub response_rate: Option<(u64, u64)>,
    pub access_log: bool,
    /// Whether the redirect to HTTPS keeps a slash at the end of the URL.
    pub preserve_trailing_slash: bool,
}

impl Settings {
    /// A timeout that never expires in practice, but can be added to a time without overflow.
    pub const NO_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            body_max: None,
            buffers_requests: true,
            connect_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(60),
            send_timeout: None,
            request_timeout: None,
            attempt_timeout: None,
            retry: Retry::default(),
            balance: Balance::default(),
            close_connections: false,
            response_rate: None,
            access_log: true,
            preserve_trailing_slash: true,
        }
    }
}

/// The retry policy of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The number of attempts, including the first. The proxy also has its own limit.
    pub attempts: u32,
    /// Whether to retry if a pod cannot be reached, or closes the connection without a response.
    pub on_error: bool,
    pub on_timeout: bool,
    pub on_invalid_response: bool,
    pub statuses: Vec<u16>,
    pub repeatable: Repeatable,
    /// The wait before another attempt.
    pub backoff: Duration,
    /// The time limit for starting retries, measured from the first attempt.
    pub within: Option<Duration>,
}

impl Default for Retry {
    fn default() -> Retry {
        Retry {
            attempts: 4,
            on_error: true,
            on_timeout: false,
            on_invalid_response: false,
            statuses: Vec::new(),
            repeatable: Repeatable::Reads,
            backoff: Duration::ZERO,
            within: None,
        }
    }
}

/// Which requests may be retried after a pod has received them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeatable {
    /// `GET`, `HEAD` and `OPTIONS` without a body.
    Reads,
    /// All but `POST`, `PATCH` and `LOCK`, as in nginx.
    Idempotent,
    All,
}

/// The error pages that are served if the rule's backend has no pod, and in place of responses with
/// certain status codes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorPages {
    /// The backend that serves the pages. With `None`, the proxy serves its own pages.
    pub backend: Option<BackendKey>,
    pub statuses: Vec<u16>,
    /// Whether responses of pods are replaced too, and not only those of the proxy.
    pub intercept: bool,
    /// The headers that describe the rule to the error backend.
    pub headers: Vec<(http::HeaderName, http::HeaderValue)>,
}
