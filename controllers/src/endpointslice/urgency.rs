//! Decides how soon a change has to show in a Service's EndpointSlices and Endpoints.

use k8s_openapi::api::core::v1::Service;
use kontiki_api::Object;

use super::{
    address_types, endpoint::address, is_headless, is_managed, service_name, unreachable::is_lost,
};
use crate::{
    cluster_cache::{CachedPod, Change, ClusterCache, Delta, Key},
    controller::Urgency,
    pods,
};

pub(crate) fn of(cache: &ClusterCache, change: &Change<'_>, service: &Key) -> Urgency {
    match change {
        Change::Pod(delta) => cache
            .services
            .get(service)
            .map_or(Urgency::Urgent, |service| of_pod(cache, delta, service)),
        // Nearly all of these are the controller's own writes.
        Change::EndpointSlice(Delta { old: Some(_), new: Some(_) })
        | Change::Endpoints(Delta { old: Some(_), new: Some(_) }) => Urgency::Minor,
        _ => Urgency::Urgent,
    }
}

fn of_pod(cache: &ClusterCache, delta: &Delta<'_, CachedPod>, service: &Service) -> Urgency {
    // A node stops a pod only when the slices show its deletion, also if it was never ready.
    let is_ending = |pod: &CachedPod| pod.is_deleting() && pod.status.pod_ip.is_some();
    if needs_each_pod(service)
        || delta.old.is_some_and(is_in_use)
        || delta.new.is_some_and(is_ending) && !delta.old.is_some_and(is_ending)
        || delta.sides().any(|pod| pods::is_ready(pod) && !has_stand_in(cache, service, pod))
    {
        Urgency::Urgent
    } else if delta.new.is_some_and(is_in_use) {
        Urgency::Ordinary
    } else {
        Urgency::Minor
    }
}

/// Returns whether one endpoint cannot stand in for another.
fn needs_each_pod(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return true };
    let policies = [&spec.internal_traffic_policy, &spec.external_traffic_policy];
    is_headless(service)
        || spec.publish_not_ready_addresses == Some(true)
        || policies.into_iter().flatten().any(|policy| policy == "Local")
}

fn is_in_use(pod: &CachedPod) -> bool {
    pods::is_ready(pod) && pods::is_active(pod)
}

/// Returns whether the slices show another pod that serves all that `pod` could.
fn has_stand_in(cache: &ClusterCache, service: &Service, pod: &CachedPod) -> bool {
    let slices = cache.endpoint_slices.in_namespace(service.namespace());
    let own =
        slices.filter(|slice| service_name(slice) == Some(service.name()) && is_managed(slice));
    let mut published =
        own.flat_map(|slice| slice.endpoints.iter().flatten()).filter_map(|endpoint| {
            endpoint.conditions.as_ref()?.ready.filter(|is_ready| *is_ready)?;
            let name = endpoint.target_ref.as_ref()?.name.as_deref()?;
            cache.pods.get(&Key::new(service.namespace(), name))
        });
    let families = address_types(service);
    // The slices alone are not enough, because a write that removes the other pod may be under way.
    published.any(|other| {
        other.name() != pod.name()
            && is_in_use(other)
            && !is_lost(cache, other)
            && other.named_ports == pod.named_ports
            && families.iter().all(|family| address(other, family).is_some())
    })
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::{
        Urgency::{Minor, Ordinary, Urgent},
        *,
    };
    use crate::{
        cluster_cache::Kind,
        endpointslice::plan,
        testing::{Fake, cached_pod, context, key},
    };

    /// Returns a cluster in which the Service `web` has one endpoint.
    fn cluster(node: &str, field: &str, value: Value) -> Fake {
        let mut fake = Fake::new(&format!(
            "node live ready
            service web selector=app:web ports=http:80:80
            pod other owner=web-a node={node} ip=10.42.0.2 ready"
        ));
        let mut service = fake.get(Kind::Service, &key("web")).unwrap().clone();
        service["spec"][field] = value;
        fake.put(Kind::Service, service);
        fake.apply(plan(&fake.cache, &key("web"), context()), |_| {});
        fake
    }

    #[test]
    fn a_stand_in_must_still_be_ready_and_have_the_same_ports() {
        let mut fake = cluster("live", "type", json!("ClusterIP"));
        let service = fake.cache.services.get(&key("web")).unwrap().clone();
        assert!(has_stand_in(&fake.cache, &service, &cached_pod("")));
        assert!(!has_stand_in(&fake.cache, &service, &cached_pod("ports=web:81")));
        fake.add("pod other owner=web-a node=live ip=10.42.0.2");
        assert!(!has_stand_in(&fake.cache, &service, &cached_pod("")));
    }

    #[test]
    fn a_change_waits_only_if_no_request_fails_meanwhile() {
        let clusters = [
            cluster("live", "type", json!("ClusterIP")),
            cluster("lost", "type", json!("ClusterIP")),
            cluster("live", "clusterIP", json!("None")),
            cluster("live", "externalTrafficPolicy", json!("Local")),
            cluster("live", "publishNotReadyAddresses", json!(true)),
        ];
        for (before, after, if_served, if_unserved) in [
            ("", Some(""), Minor, Minor),
            ("ip=10.42.0.1", Some("ready"), Ordinary, Urgent),
            ("ip=10.42.0.1", Some("deleting"), Urgent, Urgent),
            ("deleting", Some("deleting"), Urgent, Urgent),
            ("ip=10.42.0.1 ready", Some(""), Urgent, Urgent),
            ("ip=10.42.0.1 ready", Some("ready deleting"), Urgent, Urgent),
            ("ip=10.42.0.1 ready", None, Urgent, Urgent),
            ("ip=10.42.0.1 ready deleting", Some("deleting"), Minor, Urgent),
            ("ip=10.42.0.1 deleting", None, Minor, Minor),
        ] {
            let old = cached_pod(before);
            let new = after.map(|attributes| cached_pod(&format!("ip=10.42.0.1 {attributes}")));
            let change = Change::Pod(Delta { old: Some(&*old), new: new.as_deref() });
            let urgencies = clusters.each_ref().map(|fake| of(&fake.cache, &change, &key("web")));
            assert_eq!(
                urgencies,
                [if_served, if_unserved, Urgent, Urgent, Urgent],
                "{before} {after:?}"
            );
        }
    }
}
