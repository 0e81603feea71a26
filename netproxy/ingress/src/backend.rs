//! The endpoints of a port of a Service, and which one gets the next request.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use kontiki_api::ingress::annotations::Protocol;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{http1::Http1, http2::Http2};

/// Idle connections that are kept for one endpoint.
const IDLE_CONNECTIONS_MAX: usize = 1_024;
/// How long an idle connection is kept. Common servers close theirs after 60 s or more.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// How long an endpoint that could not be reached is avoided, if there are others.
const AVOIDED_FOR: Duration = Duration::from_secs(5);

/// A port of a Service.
pub(crate) struct Backend {
    pub(crate) protocol: Protocol,
    endpoints: ArcSwap<Vec<Arc<Endpoint>>>,
    next: AtomicUsize,
    start: Instant,
}

/// A pod's port, with its connections.
pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    pub(crate) http2: Http2,
    in_flight: AtomicUsize,
    /// In milliseconds since the start of the backend.
    avoided_until: AtomicU64,
    removed: AtomicBool,
    idle: Mutex<Vec<Idle>>,
}

struct Idle {
    since: Instant,
    connection: Box<Http1>,
}

/// Counts a request of an endpoint until it is dropped.
pub(crate) struct InFlight(pub(crate) Arc<Endpoint>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Relaxed);
    }
}

impl Backend {
    pub(crate) fn new(protocol: Protocol) -> Backend {
        let (endpoints, next) = (ArcSwap::default(), AtomicUsize::new(0));
        Backend { protocol, endpoints, next, start: Instant::now() }
    }

    /// Replaces the endpoints, and returns the added ones. Requests under way end on those that are
    /// removed.
    pub(crate) fn update(&self, addresses: &BTreeSet<SocketAddr>) -> Vec<Arc<Endpoint>> {
        let old = self.endpoints.load();
        if old.iter().map(|endpoint| &endpoint.address).eq(addresses) {
            return Vec::new();
        }
        let mut added = Vec::new();
        let known = |address: &SocketAddr| {
            if let Ok(place) = old.binary_search_by_key(address, |endpoint| endpoint.address) {
                return old[place].clone();
            }
            let endpoint = Arc::new(Endpoint::new(*address));
            added.push(endpoint.clone());
            endpoint
        };
        let new: Vec<Arc<Endpoint>> = addresses.iter().map(known).collect();
        for endpoint in old.iter().filter(|endpoint| !addresses.contains(&endpoint.address)) {
            endpoint.removed.store(true, Relaxed);
            endpoint.forget_idle();
        }
        self.endpoints.store(Arc::new(new));
        added
    }

    /// The endpoint for the next request: in turns, and the less busy one of two. Those in `tried`
    /// are left out.
    pub(crate) fn choose(&self, tried: &[SocketAddr]) -> Option<InFlight> {
        let endpoints = self.endpoints.load();
        let first = self.next.fetch_add(1, Relaxed);
        let in_turn = |place: usize| &endpoints[(first.wrapping_add(place)) % endpoints.len()];
        let candidates = (0..endpoints.len()).map(in_turn);
        let mut candidates = candidates.filter(|endpoint| !tried.contains(&endpoint.address));
        let mut usable = candidates.clone().filter(|endpoint| {
            let until = endpoint.avoided_until.load(Relaxed);
            until == 0 || until <= self.now()
        });
        let chosen = match (usable.next(), usable.next()) {
            (Some(one), Some(other)) => {
                let busier = one.in_flight.load(Relaxed) > other.in_flight.load(Relaxed);
                if busier { other } else { one }
            }
            (Some(one), None) => one,
            _ => candidates.next()?,
        };
        chosen.in_flight.fetch_add(1, Relaxed);
        Some(InFlight(chosen.clone()))
    }

    /// Prefers other endpoints for a while.
    pub(crate) fn avoid(&self, endpoint: &Endpoint) {
        let until = self.now() + u64::try_from(AVOIDED_FOR.as_millis()).unwrap_or(u64::MAX);
        endpoint.avoided_until.store(until, Relaxed);
        endpoint.forget_idle();
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Closes connections that were idle for long, and those that pods have closed.
    pub(crate) fn close_idle(&self) {
        for endpoint in self.endpoints.load().iter() {
            let idle = std::mem::take(&mut *endpoint.idle.lock());
            let usable = idle.into_iter().filter_map(|mut idle| {
                let usable = idle.since.elapsed() < IDLE_MAX && idle.connection.is_usable();
                usable.then_some(idle)
            });
            let usable: Vec<Idle> = usable.collect();
            endpoint.idle.lock().extend(usable);
        }
    }
}

impl Endpoint {
    fn new(address: SocketAddr) -> Endpoint {
        Endpoint {
            address,
            http2: Http2::default(),
            in_flight: AtomicUsize::new(0),
            avoided_until: AtomicU64::new(0),
            removed: AtomicBool::new(false),
            idle: Mutex::default(),
        }
    }

    /// An idle connection; the last used one, so that the others can end.
    pub(crate) fn take_idle(&self) -> Option<Box<Http1>> {
        loop {
            let mut idle = self.idle.lock().pop()?;
            if idle.connection.is_usable() {
                return Some(idle.connection);
            }
        }
    }

    /// Keeps a connection for the next request.
    pub(crate) fn keep_idle(&self, connection: Box<Http1>) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX && !self.removed.load(Relaxed) {
            idle.push(Idle { since: Instant::now(), connection });
        }
    }

    /// Closes all idle connections.
    pub(crate) fn forget_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop(idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(addresses: &[&str]) -> Backend {
        let backend = Backend::new(Protocol::Http1);
        backend.update(&addresses.iter().map(|text| text.parse().unwrap()).collect());
        backend
    }

    fn chosen(backend: &Backend, tried: &[SocketAddr]) -> String {
        backend.choose(tried).map(|one| one.0.address.to_string()).unwrap_or_default()
    }

    #[tokio::test(start_paused = true)]
    async fn endpoints_take_turns_and_busy_or_failing_ones_are_spared() {
        let backend = backend(&["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
        let six: Vec<String> = (0..6).map(|_| chosen(&backend, &[])).collect();
        assert_eq!(six[..3], ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
        assert_eq!(six[..3], six[3..]);

        let busy = backend.choose(&[]).unwrap();
        assert!((0..6).all(|_| chosen(&backend, &[]) != busy.0.address.to_string()));
        backend.avoid(&busy.0);
        drop(busy);
        assert!((0..6).all(|_| chosen(&backend, &[]) != "10.0.0.1:80"));
        tokio::time::advance(AVOIDED_FOR).await;
        assert!((0..3).any(|_| chosen(&backend, &[]) == "10.0.0.1:80"));
    }

    #[tokio::test]
    async fn failing_endpoint_is_used_if_there_is_no_other() {
        let backend = backend(&["10.0.0.1:80"]);
        let only = backend.choose(&[]).unwrap();
        backend.avoid(&only.0);
        assert_eq!(chosen(&backend, &[]), "10.0.0.1:80");
        assert_eq!(chosen(&backend, &[only.0.address]), "");
        backend.update(&BTreeSet::new());
        assert_eq!(chosen(&backend, &[]), "");
    }
}
