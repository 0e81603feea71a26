//! Computes the endpoints that a terminating pod leaves, from the Services and EndpointSlices of
//! its namespace. Does no I/O.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use k8s_openapi::api::core::v1::{Pod, Service};
use kontiki_api::{Object, selector::labels};
use kontiki_feed::{Endpoint, EndpointSlice};

use crate::wire::Removal;

/// Returns whether the Service selects the pod and removes it on termination. The selector decides,
/// because the node's EndpointSlices may not list a new pod yet.
pub(crate) fn leaves(pod: &Pod, service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    let selector = spec.selector.as_ref().filter(|pairs| !pairs.is_empty());
    selector.is_some_and(|pairs| labels::contain(&pod.metadata.labels, pairs))
        && pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some())
        && spec.type_.as_deref() != Some("ExternalName")
        && spec.publish_not_ready_addresses != Some(true)
        && !service.is_deleting()
}

/// Returns the endpoints that the pod leaves, or `None` until the slices of all its Services show
/// that it is terminating.
pub(crate) fn removal(
    pod: &Pod,
    services: &[Arc<Service>],
    slices_of: impl Fn(&Service) -> Vec<Arc<EndpointSlice>>,
) -> Option<Removal> {
    let mut revision = 0_u64;
    let mut endpoints = BTreeSet::new();
    for service in services.iter().filter(|service| leaves(pod, service)) {
        let own = slices_of(service);
        let entries: Vec<_> =
            own.iter().filter_map(|slice| Some((slice, slice.endpoint_of(pod.uid())?))).collect();
        if entries.is_empty() || !entries.iter().all(|(_, entry)| shows_end(pod, entry)) {
            return None;
        }
        for (slice, entry) in entries {
            revision = revision.max(slice.metadata.resource_version.as_ref()?.parse().ok()?);
            endpoints.extend(addresses(slice, entry));
        }
    }
    Some(Removal { revision, endpoints: endpoints.into_iter().collect() })
}

/// Returns whether a Service that the pod is to leave still has it as a ready endpoint.
pub(crate) fn is_listed_as_ready(
    pod: &Pod,
    services: &[Arc<Service>],
    slices_of: impl Fn(&Service) -> Vec<Arc<EndpointSlice>>,
) -> bool {
    let left = services.iter().filter(|service| leaves(pod, service));
    left.flat_map(|service| slices_of(service))
        .any(|slice| slice.endpoint_of(pod.uid()).is_some_and(Endpoint::is_ready))
}

/// Returns the address of an entry with each port of its slice.
pub(crate) fn addresses(
    slice: &EndpointSlice,
    entry: &Endpoint,
) -> impl Iterator<Item = SocketAddr> {
    let ports = slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok());
    ports.map(|port| SocketAddr::new(entry.address, port))
}

/// Returns whether an endpoint reflects the pod's termination. For a deleted pod, being not ready
/// is not enough, because the entry may date from before the pod became ready.
fn shows_end(pod: &Pod, entry: &Endpoint) -> bool {
    !entry.is_ready() && (entry.terminating == Some(true) || !pod.is_deleting())
}
