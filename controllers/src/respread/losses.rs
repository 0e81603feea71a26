//! Counts the recent losses of each node. Each further loss doubles the wait before pods move to it.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{meta, taints, time::elapsed};
use kontiki_json::json;

use crate::{
    action::{Action, Plan},
    replicaset::surge::annotate,
};

/// The annotation that holds [`Losses`], as in `2 lost` or `2 2026-01-02T03:04:05Z`.
const ANNOTATION: &str = "kontiki.dev/losses";
const DOUBLINGS_MAX: u32 = 8;
/// How long losses are remembered after the end of the wait.
const MEMORY: Duration = Duration::from_hours(24);

#[derive(Clone, Copy)]
struct Losses {
    count: u32,
    /// The time of the node's return, or `None` while it is lost.
    returned: Option<Timestamp>,
}

impl Losses {
    fn of(node: &Node) -> Option<Losses> {
        let (count, time) = node.metadata.annotations.as_ref()?.get(ANNOTATION)?.split_once(' ')?;
        Some(Losses { count: count.parse().ok()?, returned: meta::parse_time(time) })
    }

    fn wait(self, delay: Duration) -> Duration {
        delay.saturating_mul(1 << self.count.saturating_sub(1).min(DOUBLINGS_MAX))
    }
}

/// Returns whether a node is lost, or has been lost recently.
pub(super) fn concerns(node: &Node) -> bool {
    taints::is_unreachable(node) || Losses::of(node).is_some()
}

/// Returns whether a node has been back for long enough.
pub(super) fn has_waited(node: &Node, delay: Duration, now: Timestamp) -> bool {
    !taints::is_unreachable(node)
        && Losses::of(node).is_none_or(|losses| {
            losses.returned.is_some_and(|returned| elapsed(returned, now) >= losses.wait(delay))
        })
}

/// Records a loss or a return, forgets old losses, and schedules a recheck for the end of the wait.
pub(super) fn record(
    node: &Node,
    delay: Duration,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Action> {
    let write = |value: String| annotate(node, &json!({ANNOTATION: value}));
    let known = Losses::of(node);
    if taints::is_unreachable(node) {
        let is_new = known.is_none_or(|losses| losses.returned.is_some());
        let count = known.map_or(1, |losses| losses.count.saturating_add(1));
        return is_new.then(|| write(format!("{count} lost")));
    }
    let losses = known?;
    // A time in the future was written before the clock was set back.
    let Some(returned) = losses.returned.filter(|returned| *returned <= now) else {
        return Some(write(format!("{} {}", losses.count, meta::time(now))));
    };
    let back_for = elapsed(returned, now);
    let wait = losses.wait(delay);
    let Some(next) = [wait, wait.saturating_add(MEMORY)].into_iter().find(|end| *end > back_for)
    else {
        return forget(node);
    };
    plan.recheck(next.saturating_sub(back_for).min(MEMORY));
    None
}

/// Removes the record of a node's losses, if it has one.
pub(super) fn forget(node: &Node) -> Option<Action> {
    Losses::of(node).map(|_| annotate(node, &json!({ANNOTATION: null})))
}
