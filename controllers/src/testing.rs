//! Test support: cluster caches and plans as text, and a fake API server that executes plans.
//!
//! A cache is described by one object a line: kind, name, then `attribute=value` or flags. Times
//! are ages in seconds. Uids are `Kind/name`.

pub(crate) mod api;
mod fake;
mod parse;
mod volumes;

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use expect_test::Expect;
use jiff::Timestamp;
use kontiki_json::Value;
use tokio::time::Instant;

pub(crate) use self::fake::Fake;
pub(crate) use self::parse::age;
use crate::{
    action::{Action, Context, Plan, Write},
    cluster_cache::{CachedPod, ClusterCache, Key, Moment},
    documents::Responses,
    live_owners::LiveOwners,
};

/// The current time of all tests.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(2_000_000_000).expect("a valid time")
}

/// All ages in tests are shorter than this.
const DAY: Duration = Duration::from_secs(86_400);

/// Returns the `Moment` for a wall-clock time, assuming that the wall clock never jumped.
pub(crate) fn moment(time: Timestamp) -> Moment {
    static START: LazyLock<Instant> = LazyLock::new(|| Instant::now() + DAY);
    let since = time.duration_since(now());
    let instant = match Duration::try_from(since) {
        Ok(after) => *START + after,
        Err(_) => *START - since.unsigned_abs(),
    };
    Moment { time, instant }
}

/// A context without an earlier failure.
pub(crate) fn context() -> Context<'static> {
    context_at(moment(now()))
}

pub(crate) fn context_at(moment: Moment) -> Context<'static> {
    let Moment { time, instant } = moment;
    Context {
        now: time,
        instant,
        last_failure: None,
        content: None,
        allowed: &[],
        responses: const { &Responses::new() },
        owners: const { &LiveOwners::new() },
    }
}

/// Parses a cache.
pub(crate) fn cache(text: &str) -> ClusterCache {
    Fake::new(text).cache
}

/// Returns a pod with the attributes of a line of [`cache`].
pub(crate) fn cached_pod(attributes: &str) -> Arc<CachedPod> {
    cache(&format!("pod a {attributes}")).pods.get(&key("a")).expect("it was added").clone()
}

/// A key in the namespace `default`.
pub(crate) fn key(name: &str) -> Key {
    Key::new("default", name)
}

/// Compares a plan with the expected text.
pub(crate) fn check(plan: &Plan, expected: &Expect) {
    expected.assert_eq(&render(plan));
}

/// Formats a plan: one line for each action with its Events, then reasons and recheck.
pub(crate) fn render(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for action in plan.actions() {
        lines.push(render_action(action));
        if let Some(note) = &action.on_success {
            lines.push(format!("  {}: {}", note.reason, note.message));
        }
    }
    for note in plan.notes.iter().chain(&plan.lasting) {
        lines.push(format!("{}: {}", note.reason, note.message));
    }
    for reason in &plan.reasons {
        lines.push(format!("because {reason}"));
    }
    for (kind, revision) in &plan.awaits {
        lines.push(format!("awaits {kind:?} at {revision}"));
    }
    if let Some(delay) = plan.recheck_after {
        lines.push(format!("recheck after {} s", delay.as_secs_f64()));
    }
    lines.join("\n")
}

fn render_action(action: &Action) -> String {
    match &action.write {
        Write::Create { resource, object, .. } => {
            let metadata = &object["metadata"];
            let name = metadata["name"].as_str().or(metadata["generateName"].as_str());
            format!("create {} {}", resource.kind, name.unwrap_or("?"))
        }
        Write::Patch { target, subresource, patch } => {
            let verb = subresource.unwrap_or("patch");
            format!("{verb} {} {} {}", target.resource.kind, target.name, brief(patch))
        }
        Write::Apply { target, manager, fields } => {
            format!("apply {} {} as {manager} {}", target.resource.kind, target.name, brief(fields))
        }
        Write::Finalize { target, .. } => format!("finalize {}", target.name),
        Write::Delete { target, grace_seconds, propagation } => {
            let grace = grace_seconds.map(|seconds| format!(" grace={seconds}"));
            let propagation = propagation.map(|propagation| format!(" {propagation:?}"));
            format!(
                "delete {} {}{}{}",
                target.resource.kind,
                target.name,
                grace.unwrap_or_default(),
                propagation.unwrap_or_default()
            )
        }
        Write::DeleteCollection { resource, .. } => format!("delete all {}", resource.plural),
    }
}

/// Formats a patch without quotation marks.
fn brief(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{name}:{}", brief(value))).collect();
            format!("{{{}}}", fields.join(" "))
        }
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(brief).collect();
            format!("[{}]", items.join(", "))
        }
        Value::String(text) => text.to_string(),
        other => other.to_string(),
    }
}
