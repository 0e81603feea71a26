//! Services, their endpoints, Ingresses and network policies.

use kontiki_api::meta;
use kontiki_json::Value;

use crate::{
    family::{
        CREATED, DELETED, INFO, Kind, RESOURCE_VERSION, at, custom, each, info, items, printed,
        text,
    },
    samples::Samples,
};

#[rustfmt::skip]
pub(super) static ENDPOINTS: Kind = Kind::new(("", "endpoints"), "endpoint", &[
    CREATED,
    INFO,
    custom("_address", "1 for each address and port.", addresses),
    custom("_ports", "1 for each port.", |endpoints, samples| {
        let ports = items(endpoints, "subsets").iter().flat_map(|subset| items(subset, "ports"));
        ports.for_each(|port| add_port(&[], port, samples));
    }),
]);

#[rustfmt::skip]
pub(super) static ENDPOINT_SLICE: Kind =
Kind::new(("discovery.k8s.io", "endpointslices"), "endpointslice", &[
    CREATED,
    info("_info", &[("addresstype", "addressType")]),
    custom("_endpoints", "1 for each address, with its conditions.", endpoints),
    custom("_ports", "1 for each port.",
        |slice, samples| items(slice, "ports").iter().for_each(|one| add_port(&[], one, samples))),
]);

#[rustfmt::skip]
pub(super) static INGRESS: Kind = Kind::new(("networking.k8s.io", "ingresses"), "ingress", &[
    CREATED,
    RESOURCE_VERSION,
    custom("_info", "1, with the class.", class),
    custom("_path", "1 for each path, with its backend.", paths),
    custom("_tls", "1 for each host with a certificate.", certificates),
]);

#[rustfmt::skip]
pub(super) static NETWORK_POLICY: Kind =
Kind::new(("networking.k8s.io", "networkpolicies"), "networkpolicy", &[
    CREATED,
    custom("_spec_egress_rules", "Number of egress rules.",
        |policy, samples| samples.add(&[], items(policy, "spec.egress").len() as f64)),
    custom("_spec_ingress_rules", "Number of ingress rules.",
        |policy, samples| samples.add(&[], items(policy, "spec.ingress").len() as f64)),
]);

#[rustfmt::skip]
pub(super) static SERVICE: Kind = Kind::new(("", "services"), "service", &[
    CREATED,
    DELETED,
    info("_info", &[
        ("cluster_ip", "spec.clusterIP"),
        ("external_name", "spec.externalName"),
        ("load_balancer_ip", "spec.loadBalancerIP"),
        ("external_traffic_policy", "spec.externalTrafficPolicy"),
    ]),
    each("_spec_external_ip", "spec.externalIPs", &[("external_ip", "")]),
    info("_spec_type", &[("type", "spec.type")]),
    each("_status_load_balancer_ingress", "status.loadBalancer.ingress",
        &[("ip", "ip"), ("hostname", "hostname")]),
])
.named_by(&[("service", "metadata.name"), ("uid", "metadata.uid")]);

fn add_port(labels: &[(&str, &str)], port: &Value, samples: &mut Samples) {
    let number = printed(port, "port");
    let own = [
        ("port_name", text(port, "name")),
        ("port_protocol", text(port, "protocol")),
        ("port_number", &number),
    ];
    samples.add(&[labels, &own].concat(), 1);
}

fn addresses(endpoints: &Value, samples: &mut Samples) {
    /// Addresses times ports could be millions of samples.
    const SAMPLES_MAX: usize = 10_000;
    let all = items(endpoints, "subsets").iter().flat_map(|subset| {
        let lists = [("addresses", "true"), ("notReadyAddresses", "false")].into_iter();
        let addresses = lists.flat_map(|(list, ready)| {
            items(subset, list).iter().map(move |one| [("ip", text(one, "ip")), ("ready", ready)])
        });
        addresses.flat_map(|labels| items(subset, "ports").iter().map(move |port| (labels, port)))
    });
    all.take(SAMPLES_MAX).for_each(|(labels, port)| add_port(&labels, port, samples));
}

fn endpoints(slice: &Value, samples: &mut Samples) {
    for endpoint in items(slice, "endpoints") {
        let [ready, serving, terminating] =
            ["ready", "serving", "terminating"].map(|name| printed(&endpoint["conditions"], name));
        // Only the first address of an endpoint has a meaning.
        let labels = [
            ("address", text(&endpoint["addresses"][0], "")),
            ("ready", &ready),
            ("serving", &serving),
            ("terminating", &terminating),
            ("hostname", text(endpoint, "hostname")),
            ("targetref_kind", text(endpoint, "targetRef.kind")),
            ("targetref_name", text(endpoint, "targetRef.name")),
            ("targetref_namespace", text(endpoint, "targetRef.namespace")),
            ("endpoint_nodename", text(endpoint, "nodeName")),
            ("endpoint_zone", text(endpoint, "zone")),
        ];
        samples.add(&labels, 1);
    }
}

fn class(ingress: &Value, samples: &mut Samples) {
    let class = meta::annotation(ingress, "kubernetes.io/ingress.class");
    let class = class.or_else(|| at(ingress, "spec.ingressClassName").as_str());
    samples.add(&[("ingressclass", class.unwrap_or("_default"))], 1);
}

fn paths(ingress: &Value, samples: &mut Samples) {
    for rule in items(ingress, "spec.rules") {
        for path in items(rule, "http.paths") {
            let port = printed(path, "backend.service.port.number");
            let is_named = !at(path, "backend.service.port.name").is_null();
            let labels = [
                ("host", text(rule, "host")),
                ("path", text(path, "path")),
                ("path_type", text(path, "pathType")),
                ("service_name", text(path, "backend.service.name")),
                ("service_port", if is_named { "0" } else { &port }),
                ("resource_api_group", text(path, "backend.resource.apiGroup")),
                ("resource_kind", text(path, "backend.resource.kind")),
                ("resource_name", text(path, "backend.resource.name")),
            ];
            samples.add(&labels, 1);
        }
    }
}

fn certificates(ingress: &Value, samples: &mut Samples) {
    for tls in items(ingress, "spec.tls") {
        for host in items(tls, "hosts") {
            samples.add(&[("tls_host", text(host, "")), ("secret", text(tls, "secretName"))], 1);
        }
    }
}
