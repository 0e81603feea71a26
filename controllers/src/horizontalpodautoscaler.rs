//! HorizontalPodAutoscalers: change the number of replicas of a workload with its load.
//!
//! Every 15 seconds each metric of an autoscaler asks for a size ([`metric`], [`replicas`]). The
//! largest one counts ([`desired`]), within the limits of minimum, maximum and `behavior`
//! ([`behavior`]). Values come from the metrics APIs ([`apis`]), which are queried before the plan. What the autoscaler did
//! lately is in the cache ([`ScalingHistory`](crate::cluster_cache::ScalingHistory)).
//!
//! If a metric has no value, the others may only make the workload grow.
//!
//! A workload without replicas is left alone, unless its autoscaler has brought it there ([`zero`]).

mod apis;
mod behavior;
mod desired;
mod metric;
mod replicas;
mod scale;
mod selected_pods;
mod status;
mod zero;

use std::collections::BTreeSet;

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscaler};
use kontiki_api::{Object, quantity::Quantity};

use self::{
    behavior::Limits, replicas::Tolerances, scale::Scale, status::Status, zero::ScaleToZero,
};
use crate::{
    Options,
    action::{Context, EventNote, Plan, Reconciliation, ReconciliationResult, Report},
    cluster_cache::{Change, ClusterCache, Key, PastScaling},
    controller::{Controller, Keys, Query},
    documents::{Document, Responses},
    options::AutoscalerOptions,
};

const BELOW_MINIMUM: &str = "Current number of replicas below Spec.MinReplicas";

pub(crate) struct HorizontalPodAutoscalerController {
    options: AutoscalerOptions,
    zero: ScaleToZero,
}

impl HorizontalPodAutoscalerController {
    pub(crate) fn new(options: &Options) -> HorizontalPodAutoscalerController {
        let zero = ScaleToZero { is_enabled: options.scale_to_zero };
        HorizontalPodAutoscalerController { options: options.autoscaler.clone(), zero }
    }
}

impl Controller for HorizontalPodAutoscalerController {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler-controller"
    }

    fn queue_name(&self) -> &'static str {
        "horizontalpodautoscaler"
    }

    fn event_source(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        // Ignore status changes. Otherwise every status write would trigger another measurement.
        if let Change::HorizontalPodAutoscaler(delta) = change
            && delta.old.map(|old| &old.spec) != delta.new.map(|new| &new.spec)
        {
            keys.extend(delta.latest().map(Key::from_object));
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.horizontal_pod_autoscalers.keys().cloned());
    }

    fn query(&self, cache: &ClusterCache, key: &Key) -> Option<Query> {
        let scaler = cache.horizontal_pod_autoscalers.get(key)?;
        if let Some(custom) = scale::custom(cache, scaler) {
            return Some(Query::Documents([custom.document()].into()));
        }
        metrics_of(cache, scaler, self.zero, &Responses::new()).map(Query::Documents)
    }

    fn follow_up(
        &self,
        cache: &ClusterCache,
        key: &Key,
        responses: &Responses,
    ) -> BTreeSet<Document> {
        let scaler = cache.horizontal_pod_autoscalers.get(key);
        let scaler = scaler.filter(|scaler| scale::custom(cache, scaler).is_some());
        scaler
            .and_then(|scaler| metrics_of(cache, scaler, self.zero, responses))
            .unwrap_or_default()
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let autoscalers = cache.horizontal_pod_autoscalers.len();
        let Some(scaler) = cache.horizontal_pod_autoscalers.get(key) else {
            let mut plan = Plan::nothing("it does not exist");
            let result = Reconciliation { autoscalers, ..Reconciliation::default() };
            plan.report = Some(Box::new(Report::Autoscaler(result)));
            return plan;
        };
        let mut plan = Plan::default();
        plan.recheck(self.options.sync_period);
        let mut status = Status::new(scaler, context.now);
        let mut result = Reconciliation { autoscalers, ..Reconciliation::default() };
        match scale::resolve(cache, scaler, context.responses) {
            Ok(scale) => {
                let observed = Observed {
                    cache,
                    scaler,
                    scale,
                    options: &self.options,
                    zero: self.zero,
                    context,
                };
                observed.plan(&mut status, &mut result, &mut plan);
            }
            Err(error) => {
                let message = format!(
                    "the HPA controller was unable to get the target's current scale: {error}"
                );
                status.set("AbleToScale", false, "FailedGetScale", message);
                plan.notes.push(EventNote::warning(&**scaler, "FailedGetScale", error.as_str()));
                plan.because(error);
                result.result = Some(ReconciliationResult::FAILED);
            }
        }
        plan.then(status.write(scaler));
        plan.report = Some(Box::new(Report::Autoscaler(result)));
        plan
    }
}

/// Returns the metrics that an autoscaler needs; `None` if it needs none.
fn metrics_of(
    cache: &ClusterCache,
    scaler: &HorizontalPodAutoscaler,
    zero: ScaleToZero,
    responses: &Responses,
) -> Option<BTreeSet<Document>> {
    let scale = scale::resolve(cache, scaler, responses).ok()?;
    let needs_metrics =
        !zero.is_paused(scaler, scale.replicas) && out_of_bounds(scaler, scale.replicas).is_none();
    let pods = scale.pods.to_text().ok().filter(|pods| needs_metrics && !pods.is_empty())?;
    let metrics = scaler.spec.metrics.iter().flatten();
    Some(
        metrics
            .filter_map(|metric| metric::document(scaler.namespace(), &pods, metric).ok())
            .collect(),
    )
}

/// Returns the replica bound that `current` violates, with a message; `None` if it is within
/// bounds. From zero, the metrics decide.
fn out_of_bounds(scaler: &HorizontalPodAutoscaler, current: i32) -> Option<(i32, &'static str)> {
    let (min, max) = (min_replicas(scaler), scaler.spec.max_replicas);
    if current > max {
        Some((max, "Current number of replicas above Spec.MaxReplicas"))
    } else if current < min && current != 0 {
        Some((min, BELOW_MINIMUM))
    } else {
        None
    }
}

fn min_replicas(scaler: &HorizontalPodAutoscaler) -> i32 {
    scaler.spec.min_replicas.unwrap_or(1)
}

/// What a plan is made from.
struct Observed<'a> {
    cache: &'a ClusterCache,
    scaler: &'a HorizontalPodAutoscaler,
    scale: Scale<'a>,
    options: &'a AutoscalerOptions,
    zero: ScaleToZero,
    context: Context<'a>,
}

impl Observed<'_> {
    fn plan(&self, status: &mut Status, result: &mut Reconciliation, plan: &mut Plan) {
        let message = "the HPA controller was able to get the target's current scale";
        status.set("AbleToScale", true, "SucceededGetScale", message);
        let current = self.scale.replicas;
        let past =
            self.cache.scaling.get(&Key::from_object(self.scaler)).cloned().unwrap_or_default();
        if past.is_new() {
            result.recommended.push(current);
        }
        result.result = Some(ReconciliationResult::UNCHANGED);
        let mut metrics = Vec::new();
        let (desired, reason) = if self.zero.is_paused(self.scaler, current) {
            let message = "scaling is disabled since the replica count of the target is zero";
            status.set("ScalingActive", false, "ScalingDisabled", message);
            plan.because("its target is scaled to 0");
            (0, String::new())
        } else if let Some((nearest, reason)) = out_of_bounds(self.scaler, current) {
            (nearest, reason.to_owned())
        } else {
            let Some(desired) = self.by_metrics(&mut metrics, status, result, plan) else {
                status.measured(current, metrics);
                result.result = Some(ReconciliationResult::FAILED);
                return;
            };
            let reason = match desired.replicas.cmp(&current) {
                std::cmp::Ordering::Greater => format!("{} above target", desired.metric),
                std::cmp::Ordering::Less => "All metrics below target".to_owned(),
                std::cmp::Ordering::Equal if current == 0 => BELOW_MINIMUM.to_owned(),
                std::cmp::Ordering::Equal => String::new(),
            };
            result.recommended.push(desired.replicas);
            let initial = past.is_new().then_some(current);
            (self.limit(desired.replicas, past, initial, status), reason)
        };
        status.measured(current, metrics);
        let keeps_pods = current > 0 && desired > 0;
        self.zero.correct(self.scaler, keeps_pods, status);
        self.resize(desired, &reason, status, result, plan);
    }

    /// Brings the desired size within the limits.
    fn limit(
        &self,
        desired: i32,
        mut past: PastScaling,
        initial: Option<i32>,
        status: &mut Status,
    ) -> i32 {
        past.recommend(initial.as_slice(), self.context.instant);
        let limits = Limits {
            min: min_replicas(self.scaler),
            max: self.scaler.spec.max_replicas,
            behavior: self.scaler.spec.behavior.as_ref(),
            downscale_stabilization: self.options.downscale_stabilization,
            past: &past,
            now: self.context.instant,
        };
        let allowed = limits.apply(self.scale.replicas, desired);
        status.set("AbleToScale", true, allowed.able.0, allowed.able.1);
        status.set("ScalingLimited", allowed.is_limited, allowed.limit.0, allowed.limit.1);
        // The minimum may have been raised while the workload was at zero.
        allowed.replicas.max(limits.min)
    }

    /// Changes the size of the target if it is not the desired one.
    fn resize(
        &self,
        desired: i32,
        reason: &str,
        status: &mut Status,
        result: &mut Reconciliation,
        plan: &mut Plan,
    ) {
        let current = self.scale.replicas;
        if desired == current {
            status.desired(current, false);
            result.desired_replicas = Some(current);
            return;
        }
        // A refused change is reported, and tried again with the next measurement.
        if let Some(failure) = self.context.last_failure.filter(|failure| failure.verb == "Scale") {
            let error = &failure.message;
            let message =
                format!("the HPA controller was unable to update the target scale: {error}");
            status.set("AbleToScale", false, "FailedUpdateScale", message);
            plan.because(format!("its target could not be scaled: {error}"));
            result.result = Some(ReconciliationResult::FAILED);
            return;
        }
        if self.zero.record(self.scaler, desired, status) {
            plan.because("its condition ScaledToZero is written first");
            plan.recheck(zero::RECHECK);
            return;
        }
        let size = format!("New size: {desired}; reason: {reason}");
        let failed = format!("{size}; error: {{error}}");
        plan.then([self
            .scale
            .resize(desired)
            .note(EventNote::normal(self.scaler, "SuccessfulRescale", size))
            .note_failure(EventNote::warning(self.scaler, "FailedRescale", failed))]);
        let message =
            format!("the HPA controller was able to update the target scale to {desired}");
        status.set("AbleToScale", true, "SucceededRescale", message);
        status.desired(desired, true);
        result.desired_replicas = Some(desired);
        if let Some(result) = &mut result.result {
            result.action = direction(desired, current);
        }
    }

    /// The tolerances of `behavior`, or else those of all autoscalers.
    fn tolerances(&self) -> Tolerances {
        let behavior = self.scaler.spec.behavior.as_ref();
        let of = |rules: Option<&HPAScalingRules>| {
            let own = Quantity::parse(&rules?.tolerance.as_ref()?.0).ok()?;
            Some(own.to_f64())
        };
        let down = of(behavior.and_then(|behavior| behavior.scale_down.as_ref()));
        let up = of(behavior.and_then(|behavior| behavior.scale_up.as_ref()));
        let tolerance = self.options.tolerance;
        Tolerances { down: down.unwrap_or(tolerance), up: up.unwrap_or(tolerance) }
    }
}

/// Returns the `action` metric label for a change in replicas.
fn direction(desired: i32, current: i32) -> &'static str {
    match desired.cmp(&current) {
        std::cmp::Ordering::Greater => "scale_up",
        std::cmp::Ordering::Less => "scale_down",
        std::cmp::Ordering::Equal => "none",
    }
}

#[cfg(test)]
mod tests;
