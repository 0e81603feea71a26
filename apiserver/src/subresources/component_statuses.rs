//! `componentstatuses`: health of the control plane, checked on request; nothing is stored.
//!
//! The store is checked with a read; scheduler and controllers are healthy while they renew their
//! Leases.

use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::{SignedDuration, Timestamp};
use kontiki_api::{Status, meta};
use kontiki_json::{Value, json};

use super::ServeFuture;
use crate::{
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    verbs::{negotiation, response_body},
};

/// Names of the components and of their Leases in `kube-system`.
const LEASED: [(&str, &str); 2] =
    [("controller-manager", "kube-controller-manager"), ("scheduler", "kube-scheduler")];

pub(super) fn serve<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> ServeFuture<'a> {
    Box::pin(run(state, context))
}

async fn run(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let format = negotiation::negotiate(context.header(http::header::ACCEPT))?;
    let resource = context.resource()?.clone();
    let store = state.catch_up().await.map(|_| ()).map_err(|status| status.message);
    let mut all = vec![component("etcd-0", store)];
    for (name, lease) in LEASED {
        let lease = state.caches.get("coordination.k8s.io", "leases", "kube-system", lease);
        all.push(component(name, check_lease(lease.map(|lease| lease.value()), context.now)));
    }
    all.sort_by(|one, other| meta::name(one).cmp(meta::name(other)));
    let name = context.info.name.clone();
    if !name.is_empty() {
        let found = all.into_iter().find(|one| meta::name(one) == name);
        let found = found.ok_or_else(|| Status::object_not_found(&resource.row, &name))?;
        let json = found.to_string().into();
        return response_body::object(StatusCode::OK, &resource, json, format, &context.query);
    }
    response_body::list(&resource, &all, format, &context.query)
}

fn component(name: &str, health: Result<(), String>) -> Value {
    let (status, message) = match health {
        Ok(()) => ("True", "ok".to_owned()),
        Err(why) => ("False", why),
    };
    json!({
        "kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name},
        "conditions": [{"type": "Healthy", "status": status, "message": message}],
    })
}

/// Whether a Lease is renewed in time.
fn check_lease(lease: Option<Value>, now: Timestamp) -> Result<(), String> {
    let lease = lease.ok_or_else(|| "no leader: its Lease does not exist".to_owned())?;
    let spec = &lease["spec"];
    let seconds = spec["leaseDurationSeconds"].as_i64().unwrap_or_default();
    let at = spec["renewTime"].as_str().and_then(meta::parse_time);
    match at {
        Some(at) if now.duration_since(at) <= SignedDuration::from_secs(seconds) => Ok(()),
        _ => Err("no leader: its Lease has expired".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_is_healthy_while_its_lease_is_renewed() {
        let now: Timestamp = "2026-01-01T00:00:10Z".parse().unwrap();
        let lease = |at: &str| json!({"spec": {"leaseDurationSeconds": 15, "renewTime": at}});
        assert_eq!(check_lease(Some(lease("2026-01-01T00:00:00.000000Z")), now), Ok(()));
        assert!(check_lease(Some(lease("2025-12-31T23:59:00.000000Z")), now).is_err());
        assert!(check_lease(None, now).is_err());
    }
}
