//! Keeps a feed stream open to any server. Each new stream resumes where the previous stream ended.

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
    time::Duration,
};

use http::Method;
use http_body_util::BodyExt;
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Body, BodyError, Client, Error, Informer, ListOptions};
use prometheus::{IntCounter, register_int_counter};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    fallback,
    frames::Frames,
    handle::{Feed, Position, Role},
    objects::SetChange,
    wire::{self, Header, Invalid, SetId, Subscription},
};

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How often a node whose server is behind looks for a current one.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after all servers were unavailable, as during an election.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(500);
/// How often to retry the feed while the server's release does not have it.
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long an open stream may be silent before it is reopened, unless its server names a limit.
const SILENCE_MAX: Duration = wire::PROGRESS_INTERVAL.saturating_add(Duration::from_secs(10));
/// How many sets a stream may deliver in vain before it is replaced.
const DROPPED_SETS_MAX: usize = 32;

static RECEIVED: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!(
        "kubeproxy_feed_received_bytes_total",
        "Bytes that the node has received by the feed."
    )
    .expect("registered once")
});

#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Refused(#[from] Error),
    #[error(transparent)]
    Interrupted(#[from] BodyError),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("the server has closed the stream")]
    Closed,
    #[error("the server has sent nothing for {0:?}")]
    Silent(Duration),
}

impl Feed {
    /// Starts following the feed, and watching this node's own Node and pods, until the tasks are
    /// stopped.
    pub fn start(self: &Arc<Self>, client: &Client, tasks: &Tasks) {
        self.lag.begin();
        let own = |field: &str| ListOptions::default().fields(&format!("{field}={}", self.name));
        Informer::fill(&self.own_pods, client.clone(), own("spec.nodeName"), tasks);
        Informer::fill(&self.own_node, client.clone(), own("metadata.name"), tasks);
        let mut follower = Follower {
            feed: self.clone(),
            client: client.clone(),
            tasks: tasks.clone(),
            subscribed: BTreeSet::new(),
            stream: None,
            watches: None,
            is_server_behind: false,
            is_silent: false,
            was_refused: false,
            silence_max: SILENCE_MAX,
            heard: Instant::now(),
        };
        // The loop is vital: without it, the node would look healthy with frozen rules. Its handlers
        // also keep caches that only a new process rebuilds.
        tasks.spawn_loop(TaskKind::vital("feed"), async move { follower.run().await });
    }
}

struct Follower {
    feed: Arc<Feed>,
    client: Client,
    tasks: Tasks,
    subscribed: BTreeSet<SetId>,
    /// The open stream, if it can be extended.
    stream: Option<Extendable>,
    /// The informers that stand in for the feed.
    watches: Option<Tasks>,
    is_server_behind: bool,
    /// Whether the next frame is overdue.
    is_silent: bool,
    /// Whether no server has granted the last request for a stream.
    was_refused: bool,
    silence_max: Duration,
    /// The time from which the silence of the stream counts.
    heard: Instant,
}

/// How long a stream is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    /// Until the subscription or the server has to change.
    NeedsChange,
    /// The same for a new stream, which must deliver a frame however often the needs change.
    NeedsChangeAfterFrame,
    Retry(Instant),
}

impl Until {
    fn retry_after(wait: Duration) -> Until {
        Until::Retry(Instant::now() + wait.max(RETRY_FIRST))
    }
}

async fn post(client: &Client, subscription: &Subscription) -> Result<Body, Error> {
    client
        .open(Method::POST, wire::PATH, Some(("application/json", wire::line(subscription))))
        .await
}

struct Extendable {
    id: u64,
    /// The sets that the stream delivers, including those that the node has dropped since.
    sets: BTreeSet<SetId>,
}

impl Follower {
    async fn run(&mut self) {
        // Once synced, the store of Nodes must contain this node's own Node, if it exists.
        self.feed.own_node.synced().await;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut former = None;
        loop {
            let started = Instant::now();
            let outcome = self.follow(former.take()).await;
            // The watches for old servers do not tell how current they are.
            if self.watches.is_none() && outcome.is_err() {
                self.feed.lag.begin();
            }
            let was_open = !matches!(outcome, Err(Ended::Refused(_)));
            if outcome.is_ok() || was_open && started.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            match outcome {
                Ok(body) => former = Some(body),
                Err(Ended::Refused(Error::Api { code: 403..=405, .. })) => {
                    self.start_watches();
                    backoff.reset();
                    sleep(UPGRADE_POLL_INTERVAL).await;
                }
                Err(error) => {
                    if matches!(error, Ended::Invalid(_)) {
                        self.feed.position.send_replace(Position::default());
                    }
                    backoff.failed("follow the feed", error_chain(&error)).await;
                }
            }
        }
    }

    /// Extends the previous stream, or replaces it with a new one. Returns the open stream when the
    /// subscription or the server has to change.
    async fn follow(&mut self, mut former: Option<Body>) -> Result<Body, Ended> {
        if let Some(body) = former.take_if(|_| !self.is_server_behind && !self.is_silent) {
            match self.extend().await.map_err(|error| error.retry_after()) {
                Ok(true) => {
                    self.was_refused = false;
                    return self.read(body, Until::NeedsChange).await;
                }
                Err(Some(wait)) => return self.read(body, Until::retry_after(wait)).await,
                Ok(false) | Err(None) => former = Some(body),
            }
        }
        if former.is_some() {
            self.feed.lag.begin();
        }
        let client =
            if former.is_some() { self.client.without_retries() } else { self.client.clone() };
        let opened = self.open(&client, former.is_some() && !self.is_silent).await;
        self.was_refused = opened.is_err();
        self.heard = Instant::now();
        let error = match opened {
            Ok(body) => {
                drop(former);
                self.silence_max = SILENCE_MAX;
                self.stream = None;
                return self.read(body, Until::NeedsChangeAfterFrame).await;
            }
            Err(error) => error,
        };
        // While servers reject new streams because they are overloaded or behind, the previous
        // stream goes on delivering changes.
        let wait = error.retry_after().or(match error {
            _ if self.is_server_behind => Some(SEARCH_INTERVAL),
            Error::Api { code: 503, .. } => Some(UNAVAILABLE_PAUSE),
            _ => None,
        });
        let (Some(body), Some(wait)) = (former, wait) else {
            return Err(error.into());
        };
        tracing::debug!("keeping the former stream of the feed for {wait:?}: {error}");
        self.update_lag();
        self.read(body, Until::retry_after(wait)).await
    }

    /// Returns the subscription for what the node wants now.
    fn update_subscription(&mut self) -> Subscription {
        // This covers all changes of the node's needs so far.
        std::pin::pin!(self.feed.needs_changed.notified()).enable();
        let wanted = self.feed.wanted.lock().clone();
        self.subscribe(wanted);
        let known = self.feed.position.borrow().sets.clone();
        let missing = &self.subscribed - &known;
        Subscription { since: self.feed.revision(), missing, known, ..Subscription::default() }
    }

    /// Adds the missing sets to the open stream. Returns `false` if a new stream is needed.
    ///
    /// Sets are never taken out of a stream. Frames are under way, so a set that is dropped and
    /// added again could otherwise lack the changes in between.
    async fn extend(&mut self) -> Result<bool, Error> {
        let subscription = self.update_subscription();
        let Some(stream) = &mut self.stream else { return Ok(false) };
        stream.sets.extend(&self.subscribed);
        if stream.sets.len() > self.subscribed.len() + DROPPED_SETS_MAX {
            return Ok(false);
        }
        if subscription.missing.is_empty() {
            return Ok(true);
        }
        let subscription = Subscription { extends: Some(stream.id), ..subscription };
        let mut body = post(&self.client.without_retries(), &subscription).await?;
        // The request may have gone to a server of release 0.3.0, which begins a new stream.
        Ok(body.frame().await.is_none())
    }

    async fn open(&mut self, client: &Client, has_stream: bool) -> Result<Body, Error> {
        let mut subscription = self.update_subscription();
        // Once all servers have refused, one that is behind will do for what the node lacks.
        subscription.needs_current =
            !self.was_refused || has_stream && subscription.missing.is_empty();
        post(client, &subscription).await
    }

    fn subscribe(&mut self, sets: BTreeSet<SetId>) {
        self.subscribed
            .difference(&sets)
            .for_each(|id| self.feed.set_changed(*id, SetChange::Dropped));
        self.feed.position.send_modify(|position| position.sets.retain(|id| sets.contains(id)));
        self.subscribed = sets;
    }

    /// Applies frames, and returns the stream at a frame boundary.
    async fn read(&mut self, mut body: Body, until: Until) -> Result<Body, Ended> {
        let mut frames = Frames::default();
        let mut has_frame = until != Until::NeedsChangeAfterFrame;
        frames.discards_records = self.feed.role == Role::Discards;
        loop {
            let may_leave = has_frame && frames.is_between_frames();
            let due = async {
                match until {
                    Until::Retry(time) => sleep_until(time).await,
                    _ if self.is_server_behind => {}
                    _ => self.feed.needs_changed.notified().await,
                }
            };
            let next = tokio::select! {
                biased;
                () = due, if may_leave => return Ok(body),
                next = body.frame() => next.ok_or(Ended::Closed)??,
                () = sleep_until(self.heard + self.silence_max) => {
                    // The stream is kept until another one is open, because a server that is only
                    // overloaded may refuse that.
                    self.is_silent = true;
                    self.heard = Instant::now();
                    return may_leave.then_some(body).ok_or(Ended::Silent(self.silence_max));
                }
            };
            self.heard = Instant::now();
            let mut chunk = next.into_data().unwrap_or_default();
            RECEIVED.inc_by(chunk.len() as u64);
            while let Some((header, records)) = frames.next(&mut chunk)? {
                self.stop_watches().await;
                self.is_server_behind = header.is_behind;
                self.is_silent = false;
                if let Some(seconds) = header.silence_max {
                    self.silence_max = Duration::from_secs(seconds.into());
                }
                if let Some(id) = header.stream {
                    self.stream = Some(Extendable { id, sets: self.subscribed.clone() });
                }
                self.apply(header, &records)?;
                self.update_lag();
                has_frame = true;
            }
        }
    }

    fn update_lag(&self) {
        if self.is_server_behind || self.is_silent {
            self.feed.lag.begin();
        } else {
            self.feed.lag.end();
            self.feed.lag.begin_after(self.silence_max);
        }
    }

    fn apply(&self, header: Header, records: &[u8]) -> Result<(), Invalid> {
        let feed = &self.feed;
        // A stream that was kept open still delivers sets that the node has dropped since.
        let is_subscribed = |id: &SetId| self.subscribed.contains(id);
        if feed.role == Role::Applies {
            feed.objects.apply(&header, records, &feed.name, |id, change| {
                // Changes of a set that was dropped and added again arrive before the whole set.
                let applies = matches!(change, SetChange::Whole(_))
                    || feed.position.borrow().sets.contains(&id);
                if is_subscribed(&id) && applies {
                    feed.set_changed(id, change);
                }
            })?;
        }
        feed.size.set(feed.objects.nodes.len());
        feed.position.send_modify(|position| {
            position.revision = header.revision;
            for id in &header.outdated {
                position.sets.remove(id);
            }
            position.sets.extend(header.complete.into_iter().filter(is_subscribed));
        });
        Ok(())
    }

    fn start_watches(&mut self) {
        if self.watches.is_some() {
            return;
        }
        tracing::info!("the server has no feed; watching whole objects until it is upgraded");
        self.feed.lag.end();
        self.feed.is_watching.send_replace(true);
        self.subscribe(BTreeSet::new());
        self.feed.position.send_replace(Position::default());
        let watches = self.watches.insert(self.tasks.child());
        if self.feed.role == Role::Applies {
            fallback::watch(&self.feed.objects, &self.client, watches);
        }
    }

    async fn stop_watches(&mut self) {
        let Some(watches) = self.watches.take() else { return };
        watches.stop().await;
        self.feed.is_watching.send_replace(false);
        self.feed.copy_own_node();
    }
}
