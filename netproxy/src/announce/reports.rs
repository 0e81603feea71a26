//! Sends a node's announcement reports to every server.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use kontiki_base::{
    CancellationToken,
    backoff::Backoff,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::Client;
use kontiki_heartbeat::WorkTracker;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    AnnouncementReport, DrainingNode, REPORT_INTERVAL,
    announcer::Announcer,
    departure::Departure,
    forwarding::Forwarding,
    transport::{ReportChannels, Transport},
};

/// The timeout of one report.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The timeout of a stopping node's last report.
const LAST_TIMEOUT: Duration = Duration::from_millis(300);

/// How long a stopping node stays after its last report. The next holder learns of an address in
/// the response to its next report, and writes its forwarding rules before it announces it.
const TAKEOVER_TIME: Duration = REPORT_INTERVAL.saturating_mul(3);

/// The first retry delay after a failed report. Backoff is needed because servers of earlier
/// releases reject every report.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A resting node waits for this many rests for its tunnel, because a report through the API costs
/// a server that has just returned a further connection.
const RESTS_WITHOUT_TUNNEL_MAX: usize = 4;

/// How a node reaches each of the servers.
#[derive(Clone)]
pub struct Servers {
    /// The server in the same process.
    pub own: Option<Client>,
    /// The `host:port` of the others.
    pub others: watch::Receiver<Vec<String>>,
    pub channels: ReportChannels,
    /// The TLS configuration for their API.
    pub tls: rustls::ClientConfig,
    /// How long the servers are asked to keep connections going to this node after it has stopped.
    pub drain_time: Duration,
    /// Ends the reports before the rest of the node stops.
    pub departure: Departure,
}

/// Sends reports while there are offered addresses, until the tasks are stopped.
pub(crate) async fn run(
    servers: Servers,
    announcer: Arc<Announcer>,
    offered: watch::Receiver<BTreeSet<IpAddr>>,
    work: Arc<WorkTracker>,
    tasks: Tasks,
) {
    let shutdown = tasks.shutdown();
    let forwarding = Arc::new(Forwarding::default());
    let mut write_rules = Box::pin(forwarding.run());
    let drain_time = servers.drain_time;
    let start = |mut transport: Transport, closed: CancellationToken| {
        let (announcer, offered) = (announcer.clone(), offered.clone());
        let forwarding = forwarding.clone();
        let work = work.clone();
        let departure = servers.departure.clone();
        tasks.spawn_infallible(TaskKind::part("announcement reports to a server"), async move {
            let _reporter = departure.register_reporter().await;
            tokio::select! { biased;
                () = departure.begun.cancelled() => announcer.keep_only(&BTreeSet::new()),
                () = closed.cancelled() => {}
                () = send(&mut transport, &announcer, &forwarding, &work, offered.clone()) => {}
            }
            if !offered.borrow().is_empty() {
                // The node stops: others take over without waiting for it.
                let last = last_report(&announcer, &offered.borrow(), drain_time);
                let _ = timeout(LAST_TIMEOUT, transport.send(&last)).await;
                if departure.begun.is_cancelled() {
                    tokio::time::sleep(TAKEOVER_TIME).await;
                }
            }
        });
    };
    if let Some(own) = servers.own {
        start(Transport::InProcess(own), shutdown.child_token());
    }
    let tls = Arc::new(servers.tls);
    let mut others = servers.others;
    let mut known: BTreeMap<String, CancellationToken> = BTreeMap::new();
    loop {
        let current = others.borrow_and_update().clone();
        known.retain(|server, closed| {
            let keep = current.contains(server);
            if !keep {
                closed.cancel();
            }
            keep
        });
        for server in current {
            known.entry(server.clone()).or_insert_with(|| {
                let closed = shutdown.child_token();
                let channels = servers.channels.clone();
                let transport =
                    Transport::Remote { server, channels, tls: tls.clone(), client: None };
                start(transport, closed.clone());
                closed
            });
        }
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            () = &mut write_rules => return,
            Ok(()) = others.changed() => {}
        }
    }
}

/// Returns a report that offers nothing, and says where open connections continue.
fn last_report(
    announcer: &Announcer,
    offered: &BTreeSet<IpAddr>,
    drain_time: Duration,
) -> AnnouncementReport {
    let leaving = offered.iter().filter_map(|pool_address| {
        let address = announcer.own_address_beside(*pool_address)?;
        Some((*pool_address, DrainingNode { address, seconds: drain_time.as_secs() }))
    });
    AnnouncementReport { leaving: leaving.collect(), ..AnnouncementReport::default() }
}

/// Sends reports to one server.
async fn send(
    transport: &mut Transport,
    announcer: &Announcer,
    forwarding: &Forwarding,
    work: &WorkTracker,
    mut offered: watch::Receiver<BTreeSet<IpAddr>>,
) {
    let mut ticks = interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    let mut last = BTreeSet::new();
    let mut held_changes = announcer.changes();
    // A rest also holds after a failure, so that a server that returns is not stormed.
    let mut rest = None::<Duration>;
    loop {
        if let Some(time) = rest {
            tokio::select! { biased;
                Ok(()) = held_changes.changed() => rest = None,
                Ok(()) = offered.changed() => rest = None,
                () = take_rest(time, || transport.lacks_tunnel()) => {}
            }
        }
        // The server is told once that nothing is offered any more.
        if last.is_empty() && offered.wait_for(|offered| !offered.is_empty()).await.is_err() {
            return;
        }
        ticks.tick().await;
        held_changes.mark_unchanged();
        last.clone_from(&offered.borrow_and_update());
        let report = AnnouncementReport {
            offered: last.clone(),
            held: announcer.addresses(),
            rules_age_ms: Some(work.status().rules_age_ms),
            ..AnnouncementReport::default()
        };
        let answer = match timeout(TIMEOUT, transport.send(&report)).await {
            Ok(Ok(answer)) => answer,
            // The server is starting, has stopped, or runs an earlier release.
            Ok(Err(error)) => {
                tracing::debug!("heartbeat failed: {error}");
                backoff.wait().await;
                continue;
            }
            Err(_) => continue,
        };
        backoff.reset();
        rest = answer.rest_ms.map(|millis| Duration::from_millis(millis.into()));
        if let Some(term) = answer.term {
            forwarding.follow(answer.forward).await;
            announcer.follow(term, &answer.addresses);
        }
    }
}

async fn take_rest(time: Duration, lacks_tunnel: impl Fn() -> bool) {
    for _ in 0..RESTS_WITHOUT_TUNNEL_MAX {
        tokio::time::sleep(time.mul_f64(rand::random_range(0.5..1.5))).await;
        if !lacks_tunnel() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::announce::AnnouncementResponse;

    /// Lets a node report its offers to a leader that gives it all of them, and then hands them
    /// over. Returns how long the handover waited.
    async fn hand_over(offered: BTreeSet<IpAddr>) -> Duration {
        let response = AnnouncementResponse {
            term: Some(1),
            addresses: offered.clone(),
            ..AnnouncementResponse::default()
        };
        let body = serde_json::to_string(&response).unwrap();
        let leader = tower::service_fn(move |_| {
            std::future::ready(Ok::<_, Infallible>(http::Response::new(body.clone())))
        });
        let departure = Departure::default();
        let servers = Servers {
            channels: ReportChannels::default(),
            own: Some(Client::in_process(leader)),
            others: watch::channel(Vec::new()).1,
            tls: kontiki_base::tls::client_builder()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth(),
            drain_time: Duration::from_mins(1),
            departure: departure.clone(),
        };
        let announcer = Arc::new(Announcer::default());
        let offers = watch::Sender::new(offered.clone());
        let tasks = Tasks::new();
        let reporting =
            run(servers, announcer.clone(), offers.subscribe(), Arc::default(), tasks.clone());
        tasks.spawn_infallible(TaskKind::logged("announcement reports"), reporting);
        sleep(REPORT_INTERVAL * 2).await;
        assert_eq!(announcer.addresses(), offered);

        let start = Instant::now();
        departure.hand_over().await;
        assert_eq!(announcer.addresses(), BTreeSet::new());
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rest_is_longer_without_a_tunnel_but_ends() {
        for (lacks_tunnel, seconds) in [(false, 4..=12), (true, 16..=48)] {
            let start = Instant::now();
            take_rest(Duration::from_secs(8), || lacks_tunnel).await;
            assert!(seconds.contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_node_gives_up_its_addresses_and_waits_for_the_next_holder() {
        let offered = BTreeSet::from([IpAddr::from([10, 0, 0, 200])]);
        assert_eq!(hand_over(offered).await, TAKEOVER_TIME);
        assert_eq!(hand_over(BTreeSet::new()).await, Duration::ZERO);
    }
}
