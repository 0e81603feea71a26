//! Receives the reports of nodes that announce load balancer addresses, on their tunnels and at
//! `/kontiki/v1/announcements`.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::Request;
use kontiki_api::{Status, user::UserInfo};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_netproxy::announce::{
    AnnouncementReport, AnnouncementResponse, CHANNEL, leader::Nodes,
};
use kontiki_raft::{Store, mutations::Mutation};
use kontiki_routes::{Handler, HandlerResult, Route, calling_node, decode, json};
use kontiki_tunnel::{Channel, ChannelError, server::Agents};
use parking_lot::Mutex;
use tokio::time::sleep;

/// The maximum number of addresses in a report.
const ADDRESSES_MAX: usize = 10_000;
/// The pause after each answer, which keeps a faulty node from filling the thread of the tunnels.
const PAUSE: Duration = Duration::from_millis(20);
/// The delay from which this server counts as late with its requests.
const LATE: Duration = Duration::from_millis(50);

/// Receives the nodes' announcement reports, and assigns addresses while this server leads.
#[derive(Clone)]
pub struct Announcements {
    store: Store,
    nodes: Arc<Mutex<Nodes>>,
    /// Since when a task has been waiting for the runtime of requests.
    waiting_since: Arc<Mutex<Option<Instant>>>,
    requests: Tasks,
}

impl Announcements {
    /// Takes reports on the tunnels of `agents`, and returns the handler of the API's route.
    pub fn start(store: &Store, agents: &Agents, tasks: &Tasks) -> Announcements {
        let this = Announcements {
            store: store.clone(),
            nodes: Arc::default(),
            waiting_since: Arc::default(),
            requests: tasks.child_on_this_runtime(),
        };
        let serving = this.clone();
        agents.serve(CHANNEL, move |channel| serving.clone().serve(channel));
        this
    }

    async fn serve(self, mut channel: Channel) {
        if let Err(error) = self.exchange(&mut channel).await {
            tracing::debug!(node = channel.peer, "announcement reports have ended: {error}");
        }
    }

    async fn exchange(&self, channel: &mut Channel) -> Result<(), ChannelError> {
        loop {
            let report = channel.receiver.receive().await?;
            self.check_delay_of_requests();
            channel.sender.send(&self.answer(&channel.peer, report)).await?;
            sleep(PAUSE).await;
        }
    }

    /// Reports on tunnels overtake requests in a busy server, whose senders would then look overdue.
    fn check_delay_of_requests(&self) {
        let now = Instant::now();
        let mut waiting_since = self.waiting_since.lock();
        match *waiting_since {
            Some(since) if now - since >= LATE => self.nodes.lock().excuse_requests(since, now),
            Some(_) => {}
            None => {
                *waiting_since = Some(now);
                let waiting_since = self.waiting_since.clone();
                let task = async move { *waiting_since.lock() = None };
                self.requests.spawn_infallible(TaskKind::logged("delay of requests"), task);
            }
        }
    }

    fn answer(&self, name: &str, mut report: AnnouncementReport) -> AnnouncementResponse {
        if Mutation::KeepStaleAddress.is_on() {
            report.rules_age_ms = None;
        }
        let term = self.store.leadership().borrow().fence.map(|fence| fence.term);
        let mut nodes = self.nodes.lock();
        let now = Instant::now();
        let rest = nodes.let_rest(name, &report, now);
        rest.unwrap_or_else(|| nodes.handle_report(name, report, term, now))
    }
}

impl Handler for Announcements {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let name = calling_node(user)?;
        let report = AnnouncementReport { is_request: true, ..decode(request)? };
        if report.offered.len().max(report.held.len()).max(report.leaving.len()) > ADDRESSES_MAX {
            return Err(Status::bad_request(format!("more than {ADDRESSES_MAX} addresses")));
        }
        json(&self.answer(name, report))
    }
}
