//! Handles the feed's HTTP route, and streams frames to each subscribed node.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, StatusCode};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{
    Body,
    cache::{Caches, watch_cache::WatchCache},
    response,
};
use kontiki_client::{ClusterSize, Pacer};
use kontiki_feed::wire::{SETS_MAX, SetId, Subscription, line};
use kontiki_routes::{Handler, HandlerResult, Route, calling_node, decode, server_state};
use parking_lot::Mutex;
use prometheus::{IntCounter, register_int_counter};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    delay,
    demands::{Demand, Demands, StreamHandle},
    hub::Frame,
    source::Shared,
};

const CONTENT_TYPE: &str = "application/jsonl";
/// The minimum lifetime of a stream. Like a watch, a stream lasts a random time of up to twice
/// this. The node then has to reconnect, so its credentials are checked again.
const LIFETIME_MIN: Duration = Duration::from_mins(30);
/// The time between empty frames, unless the batch interval is longer. It need not grow with the
/// cluster, because each frame puts off a ping by which the node probes its silent connection.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(3);
/// The time by which a frame may be late before its node looks for another stream.
const LATENESS_MAX: Duration = Duration::from_secs(4);

static FULL_STATES: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!(
        "kontiki_feed_snapshots_total",
        "Times that a node was sent all objects instead of changes."
    )
    .expect("registered once")
});

pub(crate) struct Streams {
    shared: Arc<Shared>,
    /// Each node's stream. A node has only one, so it cannot multiply the server's work.
    open: Mutex<HashMap<String, Weak<StreamHandle>>>,
}

impl Streams {
    pub(crate) fn new(shared: Arc<Shared>) -> Streams {
        LazyLock::force(&FULL_STATES);
        Streams { shared, open: Mutex::default() }
    }

    fn replace(&self, node: &str, handle: &Arc<StreamHandle>) {
        let mut open = self.open.lock();
        if open.len() == open.capacity() {
            open.retain(|_, handle| handle.strong_count() > 0);
        }
        let former = open.insert(node.to_owned(), Arc::downgrade(handle));
        if let Some(former) = former.and_then(|former| former.upgrade()) {
            former.end.cancel();
        }
    }

    fn extend(&self, node: &str, id: u64, sets: BTreeSet<SetId>) -> HandlerResult {
        let handle = self.open.lock().get(node).and_then(Weak::upgrade);
        if !handle.is_some_and(|handle| handle.id == id && handle.extend(sets)) {
            return Err(Status::expired(format!("this server has no stream {id}; open a new one")));
        }
        Ok(response::typed(StatusCode::NO_CONTENT, CONTENT_TYPE, Body::empty()))
    }
}

impl Handler for Streams {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let state = server_state(request)?;
        let subscription = decode::<Subscription>(request)?;
        let sets = subscription.known.len() + subscription.missing.len();
        if sets > SETS_MAX {
            return Err(Status::bad_request(format!(
                "a node may follow {SETS_MAX} sets, not {sets}"
            )));
        }
        let name = calling_node(user)?;
        if let Some(id) = subscription.extends {
            return self.extend(name, id, subscription.missing);
        }
        // The stream ends when the caches become stale. Otherwise a server without a quorum would
        // keep the node on an outdated state.
        let end = state.caches.stale().child_token();
        let handle = StreamHandle::new(end.clone());
        // The first frame covers the pods that the node has got before this.
        let demands = Demands::watch(name, &state.caches, handle.clone());
        // The node may come from a server that is ahead of this server. If the node is still ahead
        // after this wait, a restored backup has undone its history.
        let current = async {
            self.shared.passed(state.catch_up().await?.0).await;
            Ok(())
        };
        let outcome = tokio::select! { biased;
            () = delay::until_refusal(&self.shared, subscription.needs_current) => {
                return Err(Status::not_ready("this server is behind the cluster".to_owned(), 1));
            }
            outcome = end.run_until_cancelled(current) => outcome,
        };
        outcome.unwrap_or_else(|| {
            Err(Status::not_ready("this server is stopping or has no quorum".to_owned(), 1))
        })?;
        self.replace(name, &handle);
        let node = Node {
            shared: self.shared.clone(),
            changed: self.shared.changed.subscribe(),
            nodes: state.caches.builtin("", "nodes").cache.clone(),
            caches: state.caches.clone(),
            subscription,
            demands,
            unsent_id: Some(handle.id),
            pacer: Pacer::default(),
            has_more: true,
            sent_behind: false,
            sent_silence_max: None,
            progress_at: Instant::now(),
            ends_at: Instant::now() + LIFETIME_MIN.mul_f64(1.0 + rand::random::<f64>()),
        };
        let frames = stream::unfold((node, end), |(mut node, end)| async move {
            let chunks = end.run_until_cancelled(node.next()).await??;
            Some((stream::iter(chunks).map(Ok), (node, end)))
        });
        Ok(response::typed(StatusCode::OK, CONTENT_TYPE, Body::stream(frames.flatten())))
    }
}

struct Node {
    shared: Arc<Shared>,
    changed: watch::Receiver<()>,
    nodes: Arc<WatchCache>,
    caches: Arc<Caches>,
    subscription: Subscription,
    demands: Demands,
    unsent_id: Option<u64>,
    pacer: Pacer,
    has_more: bool,
    sent_behind: bool,
    sent_silence_max: Option<u16>,
    /// The time after which a frame is sent even if it is empty.
    progress_at: Instant,
    ends_at: Instant,
}

impl Node {
    /// Waits until a frame may be due. Returns `None` if the stream has to end.
    async fn wait(&mut self) -> Option<()> {
        let turn = async {
            let _ = self.changed.changed().await;
            self.pacer.wait(ClusterSize::batch_interval_for(self.nodes.len())).await;
        };
        let demand = tokio::select! { biased;
            demand = self.demands.next() => demand,
            // Batching must not use up the lateness that the node allows.
            _ = timeout_at(self.progress_at, turn) => return Some(()),
        };
        match demand {
            Demand::Sets(sets) => self.subscription.missing.extend(sets),
            Demand::Revision(revision) => {
                self.caches.wait_for(revision).await.ok()?;
                self.shared.passed(revision.0).await;
            }
        }
        self.progress_at = Instant::now();
        (self.subscription.known.len() + self.subscription.missing.len() <= SETS_MAX).then_some(())
    }

    /// Returns the parts of the next frame, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        while Instant::now() < self.ends_at {
            if !self.has_more {
                self.wait().await?;
            }
            self.changed.mark_unchanged();
            let Frame { mut header, shared, records, has_more } =
                self.shared.hub.read().frame(&mut self.subscription);
            self.has_more = has_more;
            let is_empty = header.bytes == 0 && !header.is_full_state && header.outdated.is_empty();
            header.is_behind = *self.shared.is_behind.borrow();
            if is_empty && header.is_behind == self.sent_behind && Instant::now() < self.progress_at
            {
                continue;
            }
            self.sent_behind = header.is_behind;
            header.stream = self.unsent_id.take();
            let interval = progress_interval(self.nodes.len());
            let silence_max = u16::try_from(silence_max(interval).as_secs()).ok();
            if self.sent_silence_max != silence_max {
                self.sent_silence_max = silence_max;
                header.silence_max = silence_max;
            }
            // If more frames follow, the next frame is sent even if it is empty, because new pods
            // wait for its revision.
            self.progress_at = Instant::now() + if has_more { Duration::ZERO } else { interval };
            if !header.is_full_state {
                return Some(vec![[line(&header), records].concat().into()]);
            }
            FULL_STATES.inc();
            let sets = (!records.is_empty()).then(|| records.into());
            return Some([line(&header).into()].into_iter().chain(shared).chain(sets).collect());
        }
        None
    }
}

fn progress_interval(nodes: usize) -> Duration {
    ClusterSize::batch_interval_for(nodes).max(PROGRESS_INTERVAL_MIN)
}

fn silence_max(progress_interval: Duration) -> Duration {
    progress_interval + LATENESS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowed_silence_is_short_at_any_size() {
        let seconds =
            [1, 1000, 5000, 50_000].map(|nodes| silence_max(progress_interval(nodes)).as_secs());
        assert_eq!(seconds, [7, 7, 8, 8]);
    }
}
