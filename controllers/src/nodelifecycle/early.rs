//! Which pods leave an unreachable machine before their default toleration expires, and when.

use std::time::Duration;

use k8s_openapi::{
    api::{
        apps::v1::{Deployment, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::{Node, PodSpec, ReplicationController, Taint, Toleration},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{
    Object,
    taints::{NOT_READY, UNREACHABLE, tolerates},
};
use tokio::time::Instant;

use crate::{
    EarlyEviction, Options,
    cluster_cache::{CachedPod, ClusterCache, declines_early_eviction},
    pods::{self, controller},
};

/// The eviction delay for stateless pods. It is long enough that an outage of five seconds evicts
/// none of them.
const STATELESS: Duration = Duration::from_secs(7);
/// How long a node must have been tainted before replacements start ahead of the deletion. The taint
/// comes two seconds after the loss.
const TAINTED_MIN: Duration = Duration::from_secs(5);
/// The range of delays after which release 0.2.0 deleted the pods of a lost node. The exact delay
/// depended on the age of the Lease.
const FORMER_MIN: Duration = Duration::from_secs(35);
const FORMER_MAX: Duration = Duration::from_secs(45);
/// The default `tolerationSeconds` of release 0.2.0. `DEFAULT_TOLERATION` is the current default.
const FORMER_TOLERATION: Duration = Duration::from_secs(5);
const DEFAULT_TOLERATION: Duration = Duration::from_secs(300);
/// How long a leader must have observed the nodes before it evicts early.
const LEADERSHIP_MIN: Duration = Duration::from_secs(6);
/// An outage that began at most this long before the leadership may be the loss of the former
/// leader's machine. It does not get the longer delay of outages that this leader did not watch.
const ELECTION: Duration = Duration::from_secs(5);
/// The interval for rechecking whether another silent node has returned.
const RETRY: Duration = Duration::from_millis(250);
/// The highest rate at which early eviction empties nodes. Machines that are lost faster count as
/// lost together, and keep their pods.
const NODES_PER_SECOND: f64 = 1.0 / 30.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Now,
    /// A replacement may start now, but the pod itself stays for this time.
    ReplaceOnly(Duration),
    /// A replacement may start now, but the pod keeps its data until its tolerations expire.
    ReplaceAndKeep,
    In(Duration),
    /// The pod is not evicted early, for the given reason, so its tolerations apply.
    Never(&'static str),
}

/// Returns the early eviction options, or `None` if early eviction is off, or could exceed
/// `--node-eviction-rate`.
pub(super) fn options(options: &Options) -> Option<EarlyEviction> {
    options.early_eviction.filter(|_| options.node_eviction_rate >= NODES_PER_SECOND)
}

/// Decides whether and when to evict a pod early. `bound` is the time since the pod was bound to
/// its node.
pub(super) fn decide(
    options: EarlyEviction,
    cache: &ClusterCache,
    pod: &CachedPod,
    node: &Node,
    bound: Option<Duration>,
    now: Instant,
) -> Decision {
    let name = node.name();
    let Some((since, outage)) = cache.unreachable_since(name).zip(cache.outages.latest(name))
    else {
        return Decision::Never("its node's machine may still run");
    };
    if outage.is_shared && !options.ignores_mass_loss {
        return Decision::Never("its node was lost together with others, or was the last one");
    }
    // A stall of any server resets `since`, and cannot be told from a sign of life. So it puts off
    // the deletion, but not the start of a replacement, which can be taken back.
    let deletable = since + STATELESS;
    let tainted = cache.tainted_at(node, now);
    let replaceable = tainted.map_or(deletable, |at| deletable.min(at + TAINTED_MIN));
    let mut due = match delay(options, cache, pod) {
        Ok(delay) => (outage.began + delay).max(replaceable),
        Err(reason) => return Decision::Never(reason),
    };
    // An outage that began while this leader was not watching waits longer, because other nodes may
    // have been lost with it and have returned unnoticed.
    let unwatched = if options.ignores_mass_loss {
        LEADERSHIP_MIN
    } else {
        after_grace(options, FORMER_MAX).max(LEADERSHIP_MIN)
    };
    if let Some(leading) = cache.leading_since {
        let is_inherited = outage.began + ELECTION < leading;
        due = due.max(leading + if is_inherited { unwatched } else { LEADERSHIP_MIN });
    }
    if let Some(resumed) = cache.resumed(now).filter(|resumed| outage.began < *resumed) {
        due = due.max(resumed + unwatched);
    }
    // A replacement may be bound to the same node, and must not be deleted in a tight loop.
    let young = bound.map(|bound| FORMER_TOLERATION.saturating_sub(bound)).unwrap_or_default();
    match (due - now).max(young) {
        remaining if !remaining.is_zero() => Decision::In(remaining),
        _ if outage.may_be_shared && !options.ignores_mass_loss => Decision::In(RETRY),
        _ if pod.is_kept_for_its_data() => Decision::ReplaceAndKeep,
        _ if now < deletable => Decision::ReplaceOnly(deletable - now),
        _ => Decision::Now,
    }
}

/// Returns the delay between the loss of the node and the pod's deletion, or the reason why the pod
/// is not evicted early.
fn delay(
    options: EarlyEviction,
    cache: &ClusterCache,
    pod: &CachedPod,
) -> Result<Duration, &'static str> {
    let toleration = overridden_toleration(cache, pod)?;
    Ok(if toleration == FORMER_TOLERATION {
        after_grace(options, FORMER_MAX)
    } else if is_stateless(cache, pod) {
        options.grace_period.unwrap_or_default().max(STATELESS)
    } else {
        after_grace(options, FORMER_MIN)
    })
}

/// Returns whether a pod is of a kind that leaves an unreachable machine early.
pub(super) fn is_eligible(cache: &ClusterCache, pod: &CachedPod) -> bool {
    overridden_toleration(cache, pod).is_ok() && !pod.is_kept_for_its_data()
}

/// Returns the toleration that early eviction cuts short, or the reason why it does not.
fn overridden_toleration(cache: &ClusterCache, pod: &CachedPod) -> Result<Duration, &'static str> {
    // A Node does not count as a controller: it only owns the mirror pods of static pods.
    let owner = pods::controller_of(&pod.metadata).filter(|owner| owner.kind != "Node");
    if owner.is_none() || pod.is_terminal() {
        return Err("no controller would replace it");
    }
    let Some(toleration) = default_toleration(cache, pod) else {
        return Err("it has a toleration of its own");
    };
    exemption(cache, pod).map_or(Ok(toleration), Err)
}

/// Returns the grace period plus a few seconds if the operator has set a grace period, and
/// `default` otherwise.
fn after_grace(options: EarlyEviction, default: Duration) -> Duration {
    options.grace_period.map_or(default, |grace| grace + FORMER_TOLERATION)
}

/// Returns the duration of the default `unreachable` toleration that admission added to a pod, or
/// `None` if the pod's author set the toleration.
///
/// As in Kubernetes, a pod does not record where a toleration came from, so this checks the owner's
/// template. For owners without a known template, it relies on the form: admission adds exactly
/// this entry, after the not-ready toleration.
fn default_toleration(cache: &ClusterCache, pod: &CachedPod) -> Option<Duration> {
    let taint =
        Taint { key: UNREACHABLE.to_owned(), effect: "NoExecute".to_owned(), ..Taint::default() };
    let own = template(cache, pod).and_then(|spec| spec.tolerations.as_deref());
    if own.unwrap_or_default().iter().any(|toleration| tolerates(toleration, &taint)) {
        return None;
    }
    let mut rest = pod.tolerations.iter().skip_while(|toleration| !tolerates(toleration, &taint));
    // A pod has no such toleration if the DefaultTolerationSeconds admission plugin is disabled.
    let Some(first) = rest.next() else { return Some(DEFAULT_TOLERATION) };
    if rest.any(|toleration| {
        toleration.key.as_deref() == Some(NOT_READY) || tolerates(toleration, &taint)
    }) {
        return None;
    }
    let admitted = |period: &Duration| Toleration {
        key: Some(taint.key.clone()),
        operator: Some("Exists".to_owned()),
        effect: Some(taint.effect.clone()),
        toleration_seconds: i64::try_from(period.as_secs()).ok(),
        value: None,
    };
    [DEFAULT_TOLERATION, FORMER_TOLERATION].into_iter().find(|period| admitted(period) == *first)
}

/// Returns whether a replacement can safely start at once, even though the pod may still be
/// running.
pub(super) fn is_stateless(cache: &ClusterCache, pod: &CachedPod) -> bool {
    controller::<ReplicaSet>(cache, &pod.metadata).is_some()
        && !pod.has_host_path
        && !pod.requests_fencing
}

/// Returns the reason why a pod must not be replaced while it may still be running, if there is one.
fn exemption(cache: &ClusterCache, pod: &CachedPod) -> Option<&'static str> {
    let set = controller::<ReplicaSet>(cache, &pod.metadata);
    let deployment = set.and_then(|set| controller::<Deployment>(cache, &set.metadata));
    let workload = deployment.map(Object::metadata).or(set.map(Object::metadata));
    let strategy = deployment
        .and_then(|deployment| deployment.spec.as_ref()?.strategy.as_ref()?.type_.as_deref());
    let named_node = template(cache, pod).and_then(|spec| spec.node_name.as_ref());
    if pod.declines_early_eviction || workload.is_some_and(declines_early_eviction) {
        Some("it has opted out of early eviction")
    } else if named_node.is_some_and(|name| !name.is_empty()) {
        Some("its template names its node")
    } else if pod.requests_fencing {
        None
    } else if pod.has_claim() || strategy == Some("Recreate") {
        Some("its replacement could become a second writer")
    } else if pod.writes_host_path {
        Some("its replacement would start without the data in its hostPath")
    } else if has_controller(&pod.metadata, "StatefulSet") {
        Some("its StatefulSet would not replace it before its node confirms the deletion")
    } else if workload.is_some_and(|workload| has_controller(workload, "Deployment")) {
        Some("the strategy of its Deployment is not known")
    } else {
        None
    }
}

fn has_controller(of: &ObjectMeta, kind: &str) -> bool {
    pods::controller_of(of).is_some_and(|owner| owner.kind == kind)
}

/// Returns the template of the pod's controller, if that is of a built-in kind.
pub(super) fn template<'a>(cache: &'a ClusterCache, pod: &CachedPod) -> Option<&'a PodSpec> {
    let of = &pod.metadata;
    let template = match pods::controller_of(of)?.kind.as_str() {
        "ReplicaSet" => controller::<ReplicaSet>(cache, of)?.spec.as_ref()?.template.as_ref()?,
        "ReplicationController" => {
            controller::<ReplicationController>(cache, of)?.spec.as_ref()?.template.as_ref()?
        }
        "StatefulSet" => &controller::<StatefulSet>(cache, of)?.spec.as_ref()?.template,
        "Job" => &controller::<Job>(cache, of)?.spec.as_ref()?.template,
        _ => return None,
    };
    template.spec.as_ref()
}
