//! `/healthz` and `/livez` on kube-proxy's health port, and the health checks of load balancers for
//! services ([`services`]).

pub mod http;
pub mod metrics;
pub mod services;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use hyper::StatusCode;
use jiff::Timestamp;
use kontiki_base::{listen, tasks::Tasks};
use kontiki_heartbeat::WorkTracker;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::http::HealthResponse;
use crate::metrics::METRICS;

/// How long to wait before listening is retried, as in kube-proxy.
const LISTEN_RETRY: Duration = Duration::from_secs(5);

/// Metrics name objects of the cluster, so they need a token. This port has no TLS to protect one.
const NO_METRICS: &str =
    "{\"message\": \"metrics need a token; get them by HTTPS at port 10250\"}\n";

/// The proxy is unhealthy if a change is pending longer than this (twice kube-proxy's sync period).
const QUEUED_MAX: Duration = Duration::from_secs(60);

/// How long a write of rules may take before it adds to their age. A busy node is nearly always
/// writing, and would otherwise never be current.
pub(crate) const WRITE_ALLOWANCE: Duration = Duration::from_secs(5);

/// The health of the proxy: when rules were last synced, and since when a change is pending.
#[derive(Debug, Default)]
pub struct Health {
    times: Mutex<Times>,
    work: Arc<WorkTracker>,
    ignores_stale_rules: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    updated: Option<Timestamp>,
    /// A monotonic time, because the system clock may change.
    queued: Option<Instant>,
}

impl Health {
    pub fn new(work: Arc<WorkTracker>, ignores_stale_rules: bool) -> Health {
        Health { times: Mutex::default(), work, ignores_stale_rules }
    }

    /// Records that a change is pending since `since`.
    pub fn queued(&self, now: Timestamp, since: Instant) {
        METRICS.last_queued.set(now.as_duration().as_secs_f64());
        self.times.lock().queued.get_or_insert(since);
    }

    /// Records that all pending changes were applied.
    pub fn updated(&self, now: Timestamp) {
        METRICS.last_sync.set(now.as_duration().as_secs_f64());
        *self.times.lock() = Times { updated: Some(now), queued: None };
    }

    /// Whether the proxy is healthy: rules were synced once, no change is pending for too long, and
    /// no server finds the rules stale.
    fn report(&self, now: Timestamp, instant: Instant) -> (bool, String) {
        let times = *self.times.lock();
        let waits = |since| instant.saturating_duration_since(since);
        let is_late = times.queued.is_some_and(|since| waits(since) > QUEUED_MAX);
        let is_stale = is_late || self.work.has_stale_rules();
        let is_healthy = times.updated.is_some() && (!is_stale || self.ignores_stale_rules);
        let updated = times.updated.unwrap_or(Timestamp::UNIX_EPOCH);
        let text = format!(r#"{{"lastUpdated": "{updated}","currentTime": "{now}"}}"#);
        (is_healthy, text)
    }

    /// Serves the health endpoints until the tasks are stopped. Listening is retried while the
    /// address is in use.
    pub fn listen(self: &Arc<Self>, address: SocketAddr, tasks: &Tasks) {
        tasks.spawn_permanent("proxy health", self.clone(), move |health, group| async move {
            loop {
                match listen::bind(address) {
                    Ok(listener) => {
                        let health = health.clone();
                        http::serve(&listener, &group, move |path| health.answer(path)).await;
                    }
                    Err(error) => {
                        tracing::error!("cannot listen on {address} for health: {error}");
                        tokio::time::sleep(LISTEN_RETRY).await;
                    }
                }
            }
        });
    }

    fn answer(&self, path: &str) -> HealthResponse {
        let (is_healthy, text) = self.report(Timestamp::now(), Instant::now());
        let (status, text) = match path {
            "/healthz" if is_healthy => (StatusCode::OK, text),
            "/healthz" => (StatusCode::SERVICE_UNAVAILABLE, text),
            "/livez" => (StatusCode::OK, text),
            "/metrics" => (StatusCode::FORBIDDEN, NO_METRICS.to_owned()),
            _ => (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
        };
        http::response(status, "application/json", text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_refused() {
        assert_eq!(Health::default().answer("/metrics").status(), StatusCode::FORBIDDEN);
    }

    #[tokio::test(start_paused = true)]
    async fn old_rules_are_unhealthy_only_if_a_server_finds_them_stale() {
        let health = Health::default();
        let lag = kontiki_heartbeat::Lag::default();
        health.work.add_rule_lag(&lag);
        health.updated(Timestamp::now());
        lag.begin();
        tokio::time::advance(Duration::from_secs(600)).await;
        assert_eq!(health.answer("/healthz").status(), StatusCode::OK);
        health.work.set_judged_stale(true);
        assert_eq!(health.answer("/healthz").status(), StatusCode::SERVICE_UNAVAILABLE);
        lag.end();
        assert_eq!(health.answer("/healthz").status(), StatusCode::OK);
    }

    #[test]
    fn proxy_is_unhealthy_after_long_pending_change() {
        let (health, start) = (Health::default(), Instant::now());
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        // The system clock must not matter.
        let clock = Timestamp::UNIX_EPOCH;
        let is_healthy = |seconds: u64| {
            let times = [Timestamp::MIN, clock, Timestamp::MAX];
            times.map(|now| health.report(now, at(seconds)).0)
        };
        assert_eq!(is_healthy(0), [false; 3]);
        health.queued(clock, at(1));
        health.updated(clock);
        assert_eq!(is_healthy(1000), [true; 3], "a quiet cluster is healthy");
        health.queued(clock, at(1001));
        health.queued(clock, at(1050));
        assert_eq!(is_healthy(1061), [true; 3]);
        assert_eq!(is_healthy(1062), [false; 3], "since the first change, not the last");
        health.updated(clock);
        assert_eq!(is_healthy(1071), [true; 3]);
    }
}
