//! The runtime state of a rule's action.

use std::{
    net::IpAddr,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_routing::{
    BackendKey, ObjectKey, Source,
    action::{Action, Balance, Destination, Filter, HeaderChanges, Settings, may_change},
};
use tokio::sync::Semaphore;

use crate::{
    access::Gate, backend::Backend, error_response::ErrorResponse, metrics::Requests, named::Names,
    resolver::Resolver,
};

/// 2^64 divided by the golden ratio. Steps of this size spread any number of requests evenly.
const TURN: u64 = 0x9e37_79b9_7f4a_7c15;
/// The maximum number and total size of the headers that a ConfigMap may add.
const HEADERS_MAX: (usize, usize) = (100, 32 << 10);

/// An action with the runtime state that its requests need. Traffic is split into shares: one per
/// backend, followed by one for the canary.
pub(crate) struct LiveTarget {
    pub(crate) action: Action,
    pub(crate) gate: Option<Arc<Gate>>,
    /// Whether requests and responses are forwarded without further processing.
    pub(crate) is_plain: bool,
    /// Limits the number of mirrored requests in flight.
    pub(crate) mirrored: OnceLock<Arc<Semaphore>>,
    source: Source,
    /// One backend for each of the action's keys. For an `ExternalName`, only the backend's
    /// connector is used.
    backends: Box<[Arc<Backend>]>,
    /// The metrics of each share. There is always at least one entry.
    metrics: Box<[Arc<Requests>]>,
    turn: AtomicU64,
}

impl LiveTarget {
    pub(crate) fn new(source: &Source, mut action: Action, resolver: &mut Resolver) -> LiveTarget {
        static DEFAULTS: LazyLock<Arc<Settings>> = LazyLock::new(Arc::default);
        if action.settings == *DEFAULTS {
            action.settings = DEFAULTS.clone();
        }
        action.backends.shrink_to_fit();
        action.filters.shrink_to_fit();
        for filter in &mut action.filters {
            if let Filter::ResponseHeadersFrom(key) = filter
                && let Some(changes) =
                    resolver.referenced.config_map(key).and_then(|map| headers_in(&map))
            {
                *filter = Filter::ResponseHeaders(changes);
            }
        }
        let backends = action.backend_keys().map(|key| resolver.backend(key)).collect();
        let shares = action.backends.len() + usize::from(action.canary.is_some());
        let metrics =
            (0..shares.max(1)).map(|share| Requests::for_route(source, service(&action, share).1));
        LiveTarget {
            metrics: metrics.collect(),
            gate: action.access.as_ref().map(|access| resolver.gate(access)),
            is_plain: is_plain(&action),
            source: source.clone(),
            backends,
            mirrored: OnceLock::new(),
            turn: AtomicU64::new(rand::random()),
            action,
        }
    }

    /// Picks the share of the next request by weight. Returns `None` if there is no share to pick.
    pub(crate) fn next_share(&self) -> Option<usize> {
        if let [only] = &*self.action.backends {
            return (only.weight > 0).then_some(0);
        }
        let mut weights = self.action.backends.iter().map(|backend| u128::from(backend.weight));
        let total: u128 = weights.clone().sum();
        let point = (u128::from(self.turn.fetch_add(TURN, Relaxed)) * total) >> 64;
        let mut sum = 0;
        weights.position(|weight| {
            sum += weight;
            point < sum
        })
    }

    /// Returns the backend for `key`, which must be a reference into this action, because keys are
    /// compared by address.
    pub(crate) fn backend(&self, key: &BackendKey) -> Option<&Arc<Backend>> {
        if let [only] = &*self.backends {
            return Some(only);
        }
        let place = self.action.backend_keys().position(|known| std::ptr::eq(known, key))?;
        self.backends.get(place)
    }

    /// Whether this guard may refuse a request that `rule` admits.
    pub(crate) fn adds_to(&self, rule: &LiveTarget) -> bool {
        let guard = &self.action;
        guard.closed || !guard.filters.is_empty() || guard.checks() != rule.action.checks()
    }

    pub(crate) fn has_pods(&self, key: &BackendKey) -> bool {
        key.external.is_some() || self.backend(key).is_some_and(|backend| !backend.is_empty())
    }

    pub(crate) fn metrics(&self, share: usize) -> &Requests {
        &self.metrics[share]
    }

    /// Kind, namespace and name of the object that has the rule.
    pub(crate) fn route(&self) -> String {
        format!("{}/{}", self.source.kind.name(), self.source.key)
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.source.key.namespace
    }

    /// Returns whether the rule exists for a client that has connected to this address of the node.
    pub(crate) fn is_served_at(&self, local: IpAddr) -> bool {
        let ranges = self.action.addresses.as_deref();
        ranges.is_none_or(|all| all.iter().any(|range| range.contains(&local)))
    }

    /// Returns `NAMESPACE/NAME` of a share's Service, or `None` if the share names no Service.
    pub(crate) fn service(&self, share: usize) -> Option<String> {
        let (namespace, name) = service(&self.action, share);
        (!name.is_empty())
            .then(|| format!("{}/{name}", namespace.unwrap_or(&self.source.key.namespace)))
    }
}

/// Returns the endpoints of a key: its pods, or the addresses of its `ExternalName`.
pub(crate) async fn locate(
    key: &BackendKey,
    pods: &Arc<Backend>,
    names: &Names,
) -> Result<Arc<Backend>, ErrorResponse> {
    let Some((host, port)) = key.external.as_deref() else { return Ok(pods.clone()) };
    let tls_of = key.tls.is_some().then_some(pods);
    Ok(Box::pin(names.backend_with(host, *port, key.protocol, tls_of)).await?)
}

fn service(action: &Action, share: usize) -> (Option<&str>, &str) {
    let key: &ObjectKey =
        match (action.backends.get(share).map(|backend| &backend.to), &action.canary) {
            (Some(Destination::Backend(key)), _) => &key.service,
            (Some(Destination::Missing { service }), _) => return (None, service),
            (None, Some(canary)) => &canary.backend.service,
            _ => return (None, ""),
        };
    (Some(key.namespace.as_str()), key.name.as_str())
}

fn is_plain(action: &Action) -> bool {
    // The pattern has no `..`, so that a new field cannot be forgotten here.
    let Action {
        filters,
        backends,
        settings,
        access,
        canary,
        error_pages,
        closed: _,
        https_redirect: _,
        addresses: _,
    } = action;
    filters.is_empty()
        && backends.iter().all(|backend| backend.filters.is_empty())
        && action.backend_keys().all(|key| key.external.is_none())
        && settings.balance == Balance::LeastBusy
        && settings.request_timeout.is_none()
        && access.is_none()
        && canary.is_none()
        && error_pages.is_none()
}

/// Parses the headers in a ConfigMap. Returns `None` if any header is invalid, or if they exceed
/// [`HEADERS_MAX`]. An empty value removes its header, as in ingress-nginx.
fn headers_in(map: &ConfigMap) -> Option<HeaderChanges> {
    let mut changes = HeaderChanges::default();
    let mut bytes = 0;
    for (index, (name, value)) in map.data.iter().flatten().enumerate() {
        bytes += name.len() + value.len();
        if index >= HEADERS_MAX.0 || bytes > HEADERS_MAX.1 {
            return None;
        }
        let name = name.parse().ok().filter(may_change)?;
        match value.trim() {
            "" => changes.remove.push(name),
            value => changes.set.push((name, value.as_bytes().try_into().ok()?)),
        }
    }
    Some(changes)
}
