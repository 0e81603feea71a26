//! Why a Service has no endpoints, or no address of a load balancer.

use ipnet::IpNet;
use kontiki_api::{Object, dns_service, k8s_openapi::api::core::v1::Service, load_balancer, meta};
use kontiki_command::{
    object::{is_true, items, ready_endpoints, selector_text, text},
    render::count,
};
use kontiki_json::{CompactString, Value};

use super::{
    facts::{Facts, PODS, SLICES},
    pod,
    report::{Cause, Explanation, name, reason_and_message},
};

const LEFT_ANNOTATION: &str = "kontiki.dev/other-load-balancer";

pub(super) fn explain(facts: &Facts, service: &Value) -> Explanation {
    let (spec, namespace) = (&service["spec"], meta::namespace(service));
    if spec["type"] == "ExternalName" {
        return Explanation::fine(format!("is another name for {}", text(&spec["externalName"])));
    }
    if dns_service::is_built_in_value(service) {
        return Explanation::fine("needs no endpoints, because each node answers at its address");
    }
    let own = format!("kubernetes.io/service-name={}", meta::name(service));
    let slices = facts.list(SLICES, namespace, &own);
    // A dual-stack Service lists every endpoint once per family, so the counts are not added.
    let family = |family: &str| {
        let slices =
            slices.unwrap_or_default().iter().filter(|slice| slice["addressType"] == family);
        ready_endpoints(&slices.cloned().collect::<Vec<_>>())
    };
    let ready = slices.map(|_| family("IPv4").max(family("IPv6")));
    let mut causes = match selector_text(&spec["selector"]) {
        Some(selector) => pod_causes(facts, service, &selector, ready),
        None if ready == Some(0) => vec![Cause::new(
            "it has no selector, so no endpoints are made for it",
            format!("give it a selector, or create an EndpointSlice with the label {own}"),
        )],
        None => Vec::new(),
    };
    if spec["type"] == "LoadBalancer"
        && items(&service["status"]["loadBalancer"]["ingress"]).is_empty()
    {
        let conditions = items(&service["status"]["conditions"]).iter().map(reason_and_message);
        let remedy = match spec["loadBalancerClass"].as_str() {
            Some(class) => format!("check the controller of the class {class}"),
            None if meta::annotation(service, LEFT_ANNOTATION).is_some() => {
                format!("check the controller that took it over, or remove the annotation {LEFT_ANNOTATION}")
            }
            None => "check that --load-balancer-pool has a free address, or that a ready node can serve it".to_owned(),
        };
        let details = conditions.chain(facts.warnings(service));
        causes.push(Cause::new("its load balancer has no address", remedy).with(details));
    }
    if spec["type"] == "LoadBalancer" {
        causes.extend(unreadable_range(service));
    }
    let state = match ready {
        None => "has an unknown number of endpoints".to_owned(),
        Some(0) => "has no ready endpoints".to_owned(),
        Some(ready) => format!("has {}", count(ready, "ready endpoint")),
    };
    Explanation::new(state, causes)
}

fn unreadable_range(service: &Value) -> Option<Cause> {
    let typed = Service::read(service).ok()?;
    let entry = load_balancer::source_ranges::<IpNet>(&typed).err()?;
    Some(Cause::new(
        format!("its load balancer admits nobody, because {entry:?} is no range"),
        format!("write ranges like 10.0.0.0/8 in {}", load_balancer::SOURCE_RANGES_ANNOTATION),
    ))
}

fn pod_causes(facts: &Facts, service: &Value, selector: &str, ready: Option<usize>) -> Vec<Cause> {
    let Some(pods) = facts.list(PODS, meta::namespace(service), selector) else {
        return Vec::new();
    };
    let has_ended = |pod: &Value| matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed");
    let pods: Vec<&Value> = pods.iter().filter(|pod| !has_ended(pod)).collect();
    if pods.is_empty() {
        let cause = Cause::new(
            format!("no running pod in its namespace has the labels {selector}"),
            "correct its selector or the labels of the pods, or start them",
        );
        return vec![cause.with(most_similar(facts, service))];
    }
    let mut causes = pod::causes_of_all(facts, &pods);
    let has_port = |pod: &Value, name: &str| {
        let containers = ["containers", "initContainers"].map(|list| items(&pod["spec"][list]));
        let mut ports = containers.into_iter().flatten().flat_map(|one| items(&one["ports"]));
        ports.any(|port| port["name"] == name)
    };
    for port in
        items(&service["spec"]["ports"]).iter().filter_map(|port| port["targetPort"].as_str())
    {
        if !pods.iter().any(|pod| has_port(pod, port)) {
            let message = format!("none of its pods has a port named {port}");
            causes
                .push(Cause::new(message, "correct its targetPort, or name the container's port"));
        }
    }
    if causes.is_empty() && ready == Some(0) && pods.iter().any(|pod| is_true(pod, "Ready")) {
        let cause = Cause::new(
            "its pods are ready, but its EndpointSlices do not have them",
            "check that the pods have addresses of its ipFamilies, and run `kontiki doctor`",
        );
        causes.push(cause.with(facts.warnings(service)));
    }
    causes
}

/// The labels of the pod that comes closest to the selector.
fn most_similar(facts: &Facts, service: &Value) -> Option<String> {
    let selector = service["spec"]["selector"].as_object()?;
    let score = |pod: &Value| -> usize {
        let of_label = |(key, value): (&CompactString, &Value)| match meta::label(pod, key) {
            Some(own) => {
                1 + own.bytes().zip(text(value).bytes()).take_while(|(a, b)| a == b).count()
            }
            None => 0,
        };
        selector.iter().map(of_label).sum()
    };
    let pods = facts.list(PODS, meta::namespace(service), "")?;
    let best = pods.iter().filter(|pod| score(pod) > 0).max_by_key(|pod| score(pod))?;
    let label = |key: &CompactString| match meta::label(best, key) {
        Some(value) => format!("{key}={value}"),
        None => format!("no {key}"),
    };
    Some(format!(
        "{} has {}",
        name(best),
        selector.keys().map(label).collect::<Vec<_>>().join(", ")
    ))
}
