//! What a Service gets, as its status and Events.

use std::net::IpAddr;

use k8s_openapi::{
    api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Service, ServiceStatus},
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
};

use super::ingress;
use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::Key,
};

/// The condition of a Service without an address. Kubernetes has none for this.
const CONDITION: &str = "kontiki.dev/LoadBalancerAddress";

/// What a Service gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Addresses(Vec<IpAddr>),
    /// Nothing changes for now, for this reason.
    Unchanged(&'static str),
    /// The request cannot be met for now. The Service has only the addresses in `kept`.
    Problem {
        kept: Vec<IpAddr>,
        /// The machine-readable reason.
        reason: &'static str,
        /// The human-readable message.
        message: String,
    },
}

impl Outcome {
    /// The addresses that are written, if anything is.
    pub(super) fn addresses(&self) -> Option<Vec<IpAddr>> {
        match self {
            Outcome::Addresses(kept) | Outcome::Problem { kept, .. } => Some(kept.clone()),
            Outcome::Unchanged(_) => None,
        }
    }

    /// The write of the status, with its Event; `None` if the status is right.
    pub(super) fn action(
        self,
        service: &Service,
        context: Context<'_>,
        plan: &mut Plan,
    ) -> Option<Action> {
        let (addresses, problem) = match self {
            Outcome::Addresses(addresses) => (addresses, None),
            Outcome::Unchanged(why) => {
                plan.because(format!("{}: {why}", Key::from_object(service)));
                return None;
            }
            Outcome::Problem { kept, reason, message } => (kept, Some((reason, message))),
        };
        let event = match &problem {
            None if ingress(service).is_empty() => {
                EventNote::normal(service, "EnsuredLoadBalancer", "Ensured load balancer")
            }
            None => {
                let message = "Updated load balancer with new hosts";
                EventNote::normal(service, "UpdatedLoadBalancer", message)
            }
            Some((_, message)) => {
                let message = format!(
                    "Error syncing load balancer: failed to ensure load balancer: {message}"
                );
                EventNote::warning(service, "SyncLoadBalancerFailed", message)
            }
        };
        let mut updated = service.clone();
        let status = updated.status.get_or_insert_default();
        let known = remove_condition(status);
        if let Some((reason, message)) = problem {
            plan.because(format!("{}: {message}", Key::from_object(service)));
            let condition = known.filter(|one| one.reason == reason && one.message == message);
            status.conditions.get_or_insert_default().push(condition.unwrap_or(Condition {
                last_transition_time: Time(context.now),
                message,
                observed_generation: None,
                reason: reason.to_owned(),
                status: "False".to_owned(),
                type_: CONDITION.to_owned(),
            }));
        }
        let point = |address: IpAddr| LoadBalancerIngress {
            ip: Some(address.to_string()),
            ip_mode: Some("VIP".to_owned()),
            ..LoadBalancerIngress::default()
        };
        let points: Vec<_> = addresses.into_iter().map(point).collect();
        let ingress = Some(points).filter(|points| !points.is_empty());
        status.load_balancer = Some(LoadBalancerStatus { ingress });
        Action::update_status(service, &updated).map(|action| action.note(event))
    }
}

/// Removes the condition, and returns it.
pub(super) fn remove_condition(status: &mut ServiceStatus) -> Option<Condition> {
    let conditions = status.conditions.as_mut()?;
    let at = conditions.iter().position(|one| one.type_ == CONDITION)?;
    let known = conditions.remove(at);
    if conditions.is_empty() {
        status.conditions = None;
    }
    Some(known)
}
