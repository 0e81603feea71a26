//! API priority and fairness: how many requests are served at a time, and in which order.
//!
//! ```text
//!   request ──> classify: the first FlowSchema that matches ──> its priority level
//!                 exempt level: served       Reject level: served if a seat is free
//!                 Queue level: one of the queues in the flow's hand, with fair queuing between them
//! ```
//!
//! Decisions are pure and take the time as an argument: [`classify`] (which FlowSchema), [`config`]
//! (the FlowSchemas and PriorityLevelConfigurations in force), [`shares`] (nominal limits, lending
//! and borrowing), [`width`] (seats of a request), [`queues`] with [`hand`] (fair queuing, shuffle
//! sharding), [`retry_after`] (how long rejected clients wait). This file performs them, under one
//! short lock per level; a request that finds a free seat allocates nothing.
//!
//! A [`Seat`] is held until the response is complete or, for a watch, until the initial events have
//! been sent.

pub mod classify;
pub mod config;
pub mod defaults;
pub mod demand;
pub mod dump;
pub mod hand;
mod metrics;
pub mod queues;
pub mod retry_after;
pub mod shares;
pub mod width;

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::ArcSwap;
use http::HeaderValue;
use kontiki_api::user::UserInfo;
use kontiki_json::Value;
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use crate::request_info::RequestInfo;
use classify::Matcher;
use config::DanglingCondition;
use queues::{Decision, Execution, QueueSet, RejectReason, Ticket};
use retry_after::RetryAfter;
use shares::{Limits, SeatDemand};

/// The longest time in a queue, as in kube-apiserver.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// API priority and fairness of one server.
pub struct FlowControl {
    total: u32,
    origin: Instant,
    current: ArcSwap<ActiveConfig>,
}

/// The FlowSchemas and priority levels in force.
#[derive(Default)]
struct ActiveConfig {
    schemas: Vec<Arc<FlowSchema>>,
    levels: HashMap<String, Arc<PriorityLevel>>,
}

/// A FlowSchema with its priority level and metrics.
pub struct FlowSchema {
    matcher: Matcher,
    level: Arc<PriorityLevel>,
    /// The UID of the FlowSchema, for a response header. Names are not sent, because they may
    /// reveal the configuration.
    pub schema_uid: HeaderValue,
    /// The UID of the priority level, for a response header.
    pub level_uid: HeaderValue,
    metrics: metrics::SchemaMetrics,
}

struct PriorityLevel {
    name: String,
    origin: Instant,
    /// `None` for an exempt level.
    queues: Option<Mutex<QueueSet<Waiter>>>,
    seats: Mutex<SeatSettings>,
    retry_after: Mutex<RetryAfter>,
    /// Responses that are still being sent, and until when they may hold their seats.
    sending: Mutex<Vec<(Instant, Weak<SendingSeat>)>>,
}

#[derive(Clone, Copy, Default)]
struct SeatSettings {
    limits: Limits,
    max_width: u32,
    smoothed_demand: f64,
}

/// The queue entry of a waiting request.
struct Waiter {
    schema: Arc<FlowSchema>,
    watch: bool,
    sender: oneshot::Sender<Seat>,
}

/// The seats of a request that is being served. Dropping it dispatches the next queued request.
pub struct Seat {
    schema: Arc<FlowSchema>,
    execution: Option<Execution>,
    since: Instant,
    watch: bool,
}

/// Whether a request is served now.
pub enum StartedRequest {
    Executing(Seat),
    /// It waits in a queue.
    Queued(QueuedRequest),
    /// It is rejected with 429.
    Rejected,
}

/// A request in a queue. Dropping it cancels the wait.
pub struct QueuedRequest {
    schema: Arc<FlowSchema>,
    ticket: Ticket,
    since: Instant,
    receiver: oneshot::Receiver<Seat>,
    has_left: bool,
}

/// A seat that is held while a response is sent.
pub struct SendingSeat(Mutex<Option<Seat>>);

impl FlowControl {
    /// For a server with `total` seats. Until [`FlowControl::update_config`] is called there are
    /// only the mandatory levels: `exempt` and `catch-all`.
    pub fn new(total: usize) -> FlowControl {
        let total = u32::try_from(total).unwrap_or(u32::MAX);
        let control = FlowControl { total, origin: Instant::now(), current: ArcSwap::default() };
        control.update_config(&[], &[]);
        control
    }

    /// Applies the stored objects. Returns the `Dangling` condition of each FlowSchema.
    pub fn update_config(&self, schemas: &[Value], levels: &[Value]) -> Vec<DanglingCondition> {
        let config = config::build(schemas, levels, self.total);
        let before = self.current.load();
        let mut all = HashMap::new();
        let mut uids = HashMap::new();
        for level in config.levels {
            let known = before.levels.get(&level.name);
            let same = known.filter(|known| known.queues.is_some() != level.exempt).cloned();
            let one = same.unwrap_or_else(|| Arc::new(PriorityLevel::new(&level, self.origin)));
            one.configure(&level);
            uids.insert(level.name.clone(), level.uid);
            all.insert(level.name, one);
        }
        let schema = |matcher: Matcher| {
            let level = all.get(&matcher.level)?.clone();
            let uid = uids.get(&matcher.level).map(String::as_str).unwrap_or_default();
            Some(Arc::new(FlowSchema::new(matcher, level, uid)))
        };
        let schemas = config.schemas.into_iter().filter_map(schema).collect();
        self.current.store(Arc::new(ActiveConfig { schemas, levels: all }));
        config.conditions
    }

    /// The first FlowSchema that matches a request.
    pub fn classify(&self, user: &UserInfo, info: &RequestInfo) -> Option<Arc<FlowSchema>> {
        let current = self.current.load();
        let found = current.schemas.iter().find(|schema| schema.matcher.matches(user, info));
        found.or(current.schemas.last()).cloned()
    }

    /// Recomputes each level's borrowed seats, based on its demand since the last call. Also
    /// releases the seats of responses that clients do not read.
    pub fn update_borrowing(&self, now: Instant) {
        let since = now.saturating_duration_since(self.origin);
        let current = self.current.load();
        let levels: Vec<&Arc<PriorityLevel>> =
            current.levels.values().filter(|level| level.queues.is_some()).collect();
        let demands: Vec<(Limits, SeatDemand)> =
            levels.iter().map(|level| level.take_demand(since)).collect();
        let allocation = shares::allocate(&demands);
        metrics::FAIR_FRACTION.set(allocation.fair_fraction);
        for ((level, limit), target) in
            levels.iter().zip(&allocation.limits).zip(&allocation.targets)
        {
            metrics::TARGET.with_label_values(&[&level.name]).set(*target);
            level.set_limit(*limit, since);
            level.release_expired(now);
        }
    }

    /// The longest time in a queue for a request whose deadline is in `left`.
    pub fn wait_max(left: Duration) -> Duration {
        (left / 4).min(WAIT_MAX)
    }
}

impl PriorityLevel {
    fn new(level: &config::LevelConfig, origin: Instant) -> PriorityLevel {
        let queues = (!level.exempt).then(|| {
            Mutex::new(QueueSet::new(level.queuing, level.limits.nominal, origin.elapsed()))
        });
        PriorityLevel {
            name: level.name.clone(),
            origin,
            queues,
            seats: Mutex::default(),
            retry_after: Mutex::default(),
            sending: Mutex::default(),
        }
    }

    fn configure(&self, level: &config::LevelConfig) {
        let mut seats = self.seats.lock();
        let changed = seats.limits != level.limits;
        seats.limits = level.limits;
        seats.max_width = width::max(level.limits.nominal, level.queuing);
        drop(seats);
        metrics::limits(&self.name, level.limits);
        let Some(queues) = &self.queues else { return };
        queues.lock().set_queuing(level.queuing);
        if changed {
            self.set_limit(level.limits.nominal, self.now());
        }
    }

    fn set_limit(&self, limit: u32, now: Duration) {
        if let Some(queues) = &self.queues {
            queues.lock().set_limit(limit, now);
            metrics::CURRENT_LIMIT.with_label_values(&[&self.name]).set(f64::from(limit));
            self.dispatch();
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Serves queued requests while there are free seats.
    fn dispatch(&self) {
        let Some(queues) = &self.queues else { return };
        loop {
            let next = queues.lock().dispatch(self.now());
            let Some((Waiter { schema, watch, sender }, execution)) = next else { return };
            schema.metrics.waiting.dec();
            // Outside of the lock: if the receiver is gone, the seat is dropped here and dispatches
            // again.
            let _ = sender.send(Seat::new(schema, Some(execution), watch));
        }
    }

    /// The demand for seats since the last call.
    fn take_demand(&self, now: Duration) -> (Limits, SeatDemand) {
        let mut seats = self.seats.lock();
        let Some(queues) = &self.queues else { return (seats.limits, SeatDemand::default()) };
        let demand = queues.lock().take_demand(now);
        let smoothed =
            shares::smooth(seats.smoothed_demand, demand.average(), demand.standard_deviation());
        seats.smoothed_demand = smoothed;
        metrics::demand(&self.name, &demand, smoothed);
        (seats.limits, SeatDemand { high_watermark: demand.high_watermark(), smoothed })
    }

    fn release_expired(&self, now: Instant) {
        let mut expired = Vec::new();
        self.sending.lock().retain(|(until, sending)| {
            let Some(sending) = sending.upgrade() else { return false };
            if *until <= now {
                expired.push(sending);
                return false;
            }
            true
        });
        expired.iter().for_each(|sending| sending.release());
    }
}

impl FlowSchema {
    fn new(matcher: Matcher, level: Arc<PriorityLevel>, level_uid: &str) -> FlowSchema {
        let header = |uid: &str| {
            HeaderValue::from_bytes(uid.as_bytes()).unwrap_or(HeaderValue::from_static(""))
        };
        let metrics = metrics::SchemaMetrics::new(&level.name, &matcher.name);
        FlowSchema {
            schema_uid: header(&matcher.uid),
            level_uid: header(level_uid),
            matcher,
            level,
            metrics,
        }
    }

    /// Counts a rejected request and returns its `Retry-After`.
    pub fn retry_after_seconds(&self) -> u64 {
        self.level.retry_after.lock().retry_after_seconds(self.level.now().as_secs())
    }

    /// Serves, queues or rejects a request. `width` is called with the level's maximum seats per
    /// request, and estimates the seats that this request needs. It is not called for exempt
    /// levels.
    pub fn start_request(
        self: &Arc<FlowSchema>,
        user: &UserInfo,
        info: &RequestInfo,
        width: impl FnOnce(u32) -> u32,
    ) -> StartedRequest {
        let watch = info.verb == "watch";
        let level = &self.level;
        let Some(queues) = &level.queues else {
            return StartedRequest::Executing(Seat::new(self.clone(), None, watch));
        };
        let mut hasher = DefaultHasher::new();
        self.matcher.name.hash(&mut hasher);
        self.matcher.flow(user, info).hash(&mut hasher);
        let max_width = level.seats.lock().max_width;
        let width = width(max_width);
        self.metrics.width.observe(f64::from(width));
        let mut receiver = None;
        let waiter = || {
            let (sender, seat) = oneshot::channel();
            receiver = Some(seat);
            Waiter { schema: self.clone(), watch, sender }
        };
        let decision = queues.lock().start_request(hasher.finish(), width, level.now(), waiter);
        match (decision, receiver) {
            (Decision::Execute(execution), _) => {
                self.metrics.wait_executed.observe(0.0);
                StartedRequest::Executing(Seat::new(self.clone(), Some(execution), watch))
            }
            (Decision::Queue(ticket, length), Some(receiver)) => {
                self.metrics.waiting.inc();
                self.metrics.queue_length.observe(metrics::count(length));
                level.dispatch();
                let (schema, since) = (self.clone(), Instant::now());
                StartedRequest::Queued(QueuedRequest {
                    schema,
                    ticket,
                    since,
                    receiver,
                    has_left: false,
                })
            }
            (Decision::Reject(reason), _) => {
                metrics::rejected(&level.name, &self.matcher.name, reason);
                self.metrics.wait_rejected.observe(0.0);
                StartedRequest::Rejected
            }
            (Decision::Queue(..), None) => StartedRequest::Rejected,
        }
    }
}

impl Seat {
    fn new(schema: Arc<FlowSchema>, execution: Option<Execution>, watch: bool) -> Seat {
        let metrics = &schema.metrics;
        metrics.dispatched.inc();
        metrics.executing.inc();
        if let Some(execution) = &execution {
            metrics.seats.add(i64::from(execution.width()));
        }
        Seat { schema, execution, since: Instant::now(), watch }
    }

    /// Holds the seat while a response is sent, but not longer than `until`: a client that does not
    /// read must not occupy it.
    pub fn while_sending(self, until: Instant) -> Arc<SendingSeat> {
        let level = self.schema.level.clone();
        let limited = self.execution.is_some();
        let sending = Arc::new(SendingSeat(Mutex::new(Some(self))));
        if limited {
            let mut all = level.sending.lock();
            all.retain(|(_, one)| one.strong_count() > 0);
            all.push((until, Arc::downgrade(&sending)));
        }
        sending
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let metrics = &self.schema.metrics;
        metrics.executing.dec();
        let duration = self.since.elapsed().as_secs_f64();
        if self.watch { &metrics.duration_watch } else { &metrics.duration }.observe(duration);
        let Some(execution) = self.execution.take() else { return };
        metrics.seats.sub(i64::from(execution.width()));
        let level = &self.schema.level;
        if let Some(queues) = &level.queues {
            queues.lock().finish_request(execution, level.now());
            level.dispatch();
        }
    }
}

impl SendingSeat {
    /// Releases the seat before the response ends.
    fn release(&self) {
        let seat = self.0.lock().take();
        drop(seat);
    }
}

impl QueuedRequest {
    /// Waits for a seat for at most `limit`; `None` after a timeout.
    pub async fn seat(mut self, limit: Duration) -> Option<Seat> {
        let received = tokio::time::timeout(limit, &mut self.receiver).await;
        let waited = self.since.elapsed().as_secs_f64();
        if let Ok(Ok(seat)) = received {
            self.has_left = true;
            self.schema.metrics.wait_executed.observe(waited);
            return Some(seat);
        }
        self.leave(RejectReason::TimeOut);
        None
    }

    fn leave(&mut self, reason: RejectReason) {
        self.has_left = true;
        let level = &self.schema.level;
        let Some(queues) = &level.queues else { return };
        // Otherwise it was dispatched just now, and the seat is dropped with the receiver.
        if queues.lock().cancel(self.ticket, level.now()) {
            self.schema.metrics.waiting.dec();
        }
        metrics::rejected(&level.name, &self.schema.matcher.name, reason);
        self.schema.metrics.wait_rejected.observe(self.since.elapsed().as_secs_f64());
        level.dispatch();
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        if !self.has_left {
            self.leave(RejectReason::Cancelled);
        }
    }
}

#[cfg(test)]
mod tests;
