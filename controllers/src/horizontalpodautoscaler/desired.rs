//! The size that all metrics of an autoscaler together ask for.

use k8s_openapi::api::autoscaling::v2::{MetricSpec, MetricStatus};
use kontiki_api::Object;

use super::{
    Observed, direction,
    metric::{self, Metrics, Proposal, Unusable},
    status::Status,
};
use crate::action::{Computation, EventNote, Plan, Reconciliation, ReconciliationResult};

/// What all metrics together ask for.
pub(super) struct Desired {
    pub replicas: i32,
    /// The name of the metric that asks for most.
    pub metric: String,
}

impl Observed<'_> {
    /// The size that the metrics ask for; `None` if that is not known.
    pub(super) fn by_metrics(
        &self,
        statuses: &mut Vec<MetricStatus>,
        status: &mut Status,
        result: &mut Reconciliation,
        plan: &mut Plan,
    ) -> Option<Desired> {
        let (selector, pods) = match self.select_pods() {
            Ok(selected) => selected,
            Err(problem) => {
                status.set("ScalingActive", false, problem.reason, problem.message);
                plan.notes.push(EventNote::warning(
                    self.scaler,
                    problem.event,
                    problem.error.as_str(),
                ));
                self.report_unknown(&problem.error, plan);
                return None;
            }
        };
        let metrics = Metrics { observed: self, selector: &selector, pods: &pods };
        let mut desired = Desired { replicas: 0, metric: String::new() };
        let mut first: Option<Unusable> = None;
        let (mut unusable, specs) = (0, self.scaler.spec.metrics.as_deref().unwrap_or_default());
        for spec in specs {
            let proposal = metrics.propose(spec);
            result.computations.push(self.computation(&selector, spec, &proposal));
            match proposal {
                Ok(proposal) => {
                    statuses.push(proposal.status);
                    if desired.replicas == 0 || proposal.replicas > desired.replicas {
                        let (replicas, metric) = (proposal.replicas, proposal.name);
                        desired = Desired { replicas, metric };
                    }
                }
                Err(problem) => {
                    // Clients find the status of a metric by its place in the list.
                    statuses.push(MetricStatus::default());
                    let message = problem.message.as_str();
                    plan.notes.push(EventNote::warning(self.scaler, problem.reason, message));
                    unusable += 1;
                    first.get_or_insert(problem);
                }
            }
        }
        if let Some(first) = first {
            let error = format!(
                "invalid metrics ({unusable} invalid out of {}), first error is: {}",
                specs.len(),
                first.error
            );
            result.result = Some(ReconciliationResult::FAILED);
            if unusable == specs.len() || desired.replicas < self.scale.replicas {
                let message =
                    format!("the HPA was unable to compute the replica count: {}", first.message);
                status.set("ScalingActive", false, first.reason, message);
                self.report_unknown(&error, plan);
                return None;
            }
            plan.because(error);
        }
        let message = format!(
            "the HPA was able to successfully calculate a replica count from {}",
            desired.metric
        );
        status.set("ScalingActive", true, "ValidMetricFound", message);
        Some(desired)
    }

    fn report_unknown(&self, error: &str, plan: &mut Plan) {
        plan.notes.push(EventNote::warning(self.scaler, "FailedComputeMetricsReplicas", error));
        plan.because(error);
    }

    fn computation(
        &self,
        selector: &str,
        metric: &MetricSpec,
        proposal: &Result<Proposal, Unusable>,
    ) -> Computation {
        let document = metric::document(self.scaler.namespace(), selector, metric).ok();
        let response = document.and_then(|document| self.context.responses.get(&document.uri));
        let status = self.scaler.status.as_ref();
        let known = status.and_then(|status| status.current_replicas).unwrap_or(0);
        Computation {
            metric_type: metric.type_.clone(),
            result: match proposal {
                Ok(proposal) => ReconciliationResult {
                    action: direction(proposal.replicas, known),
                    ..ReconciliationResult::UNCHANGED
                },
                Err(_) => ReconciliationResult::FAILED,
            },
            took: response.map(|response| response.took).unwrap_or_default(),
        }
    }
}
