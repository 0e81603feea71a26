//! A table of queries for a small cluster.

use std::sync::Arc;

use kontiki_api::typed::Object;
use kontiki_feed::EndpointSlice;

use super::*;
use crate::observed::Observed;

pub(crate) fn cluster() -> Observed {
    let observed = Observed::default();
    let service = |name: &str, spec: kontiki_json::Value| {
        let service = Service::from_value(kontiki_json::json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"namespace": "shop", "name": name}, "spec": spec,
        }))
        .expect("a Service");
        observed.set_service(&ObjectKey::new("shop", name), Some(&Arc::new(service)));
    };
    service(
        "web",
        kontiki_json::json!({
            "clusterIPs": ["10.43.0.7", "fd43::7"],
            "ports": [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}],
        }),
    );
    let headless =
        kontiki_json::json!({"clusterIP": "None", "ports": [{"name": "db", "port": 5432}]});
    service("db", headless.clone());
    service("empty", headless);
    service("far", kontiki_json::json!({"type": "ExternalName", "externalName": "example.org"}));
    let slice = |service: &str, port: u16, endpoints: kontiki_json::Value| {
        let slice = EndpointSlice::from_value(kontiki_json::json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {
                "namespace": "shop", "name": format!("{service}-1"),
                "labels": {"kubernetes.io/service-name": service},
            },
            "ports": [{"name": "db", "port": port}], "endpoints": endpoints,
        }))
        .expect("an EndpointSlice");
        observed.set_slice(None, Some(&Arc::new(slice)));
    };
    let endpoints = kontiki_json::json!([
        {"addresses": ["10.42.1.2"], "hostname": "db-0", "conditions": {"ready": true}},
        {"addresses": ["10.42.1.3"], "conditions": {"ready": true}},
        {"addresses": ["10.42.1.4"], "hostname": "db-2", "conditions": {"ready": false}},
    ]);
    slice("db", 15432, endpoints);
    let endpoints =
        kontiki_json::json!([{"addresses": ["10.42.1.2"]}, {"addresses": ["10.42.1.9"]}]);
    slice("web", 8080, endpoints);
    observed
}

pub(crate) fn zone() -> Zone {
    let ranges = ["10.42.0.0/16", "10.43.0.0/16", "fd43::/112"];
    let ranges = ranges.iter().map(|range| range.parse().expect("a range")).collect();
    Zone::new("cluster.local", vec![[10, 43, 0, 10].into()], ranges).expect("a domain")
}

fn ask(state: &State, name: &str, kind: &str) -> String {
    let name = Name::from_ascii(name).expect("a name");
    let kind = kind.parse().expect("a record type");
    match zone().resolve(state, &name, kind) {
        Resolution::Records(records) => {
            let data: Vec<_> = records.iter().map(|record| record.data.to_string()).collect();
            data.join("; ")
        }
        Resolution::Alias(target) => format!("alias {target}"),
        Resolution::NoData => "no data".to_owned(),
        Resolution::NxDomain => "no such name".to_owned(),
        Resolution::NotInZone => "not ours".to_owned(),
    }
}

#[test]
fn dns_records_follow_the_specification() {
    let observed = cluster();
    let rows = [
        ("web.shop.svc.cluster.local.", "A", "10.43.0.7"),
        ("web.shop.svc.cluster.local.", "AAAA", "fd43::7"),
        ("WEB.shop.SVC.Cluster.local.", "A", "10.43.0.7"),
        ("web.shop.svc.cluster.local.", "MX", "no data"),
        ("web.other.svc.cluster.local.", "A", "no such name"),
        ("nope.shop.svc.cluster.local.", "A", "no such name"),
        // Search lists try such names first; "no data" would end the search.
        ("example.org.shop.svc.cluster.local.", "A", "no such name"),
        ("example.org.svc.cluster.local.", "A", "no such name"),
        ("example.org.cluster.local.", "A", "no such name"),
        ("_http._tcp.web.shop.svc.cluster.local.", "SRV", "0 50 80 web.shop.svc.cluster.local."),
        ("_dns._udp.web.shop.svc.cluster.local.", "SRV", "0 50 53 web.shop.svc.cluster.local."),
        ("_http._udp.web.shop.svc.cluster.local.", "SRV", "no such name"),
        ("_tcp.web.shop.svc.cluster.local.", "A", "no data"),
        ("_sctp.web.shop.svc.cluster.local.", "A", "no such name"),
        ("db.shop.svc.cluster.local.", "A", "10.42.1.2; 10.42.1.3"),
        ("db.shop.svc.cluster.local.", "AAAA", "no data"),
        ("empty.shop.svc.cluster.local.", "A", "no such name"),
        ("db-0.db.shop.svc.cluster.local.", "A", "10.42.1.2"),
        ("10-42-1-3.db.shop.svc.cluster.local.", "A", "10.42.1.3"),
        ("db-2.db.shop.svc.cluster.local.", "A", "no such name"),
        (
            "_db._tcp.db.shop.svc.cluster.local.",
            "SRV",
            "0 50 15432 10-42-1-3.db.shop.svc.cluster.local.; \
             0 50 15432 db-0.db.shop.svc.cluster.local.",
        ),
        ("far.shop.svc.cluster.local.", "A", "alias example.org."),
        ("10-42-1-2.shop.pod.cluster.local.", "A", "10.42.1.2"),
        ("fd42--2.shop.pod.cluster.local.", "AAAA", "fd42::2"),
        ("nonsense.shop.pod.cluster.local.", "A", "no such name"),
        ("7.0.43.10.in-addr.arpa.", "PTR", "web.shop.svc.cluster.local."),
        ("2.1.42.10.in-addr.arpa.", "PTR", "db-0.db.shop.svc.cluster.local."),
        ("9.1.42.10.in-addr.arpa.", "PTR", "10-42-1-9.web.shop.svc.cluster.local."),
        ("4.1.42.10.in-addr.arpa.", "PTR", "no such name"),
        ("9.9.43.10.in-addr.arpa.", "PTR", "no such name"),
        ("8.8.8.8.in-addr.arpa.", "PTR", "not ours"),
        ("cluster.local.", "NS", "ns.dns.cluster.local."),
        ("ns.dns.cluster.local.", "A", "10.43.0.10"),
        ("kube-dns.kube-system.svc.cluster.local.", "A", "10.43.0.10"),
        ("dns-version.cluster.local.", "TXT", "1.1.0"),
        ("svc.cluster.local.", "A", "no data"),
        ("shop.svc.cluster.local.", "A", "no data"),
        ("shop.pod.cluster.local.", "A", "no data"),
        ("example.org.", "A", "not ours"),
    ];
    for (name, kind, expected) in rows {
        assert_eq!(ask(&observed.read(), name, kind), expected, "{kind} {name}");
    }
}

#[test]
fn removed_objects_are_removed_from_all_indexes() {
    let observed = cluster();
    observed.set_service(&ObjectKey::new("shop", "web"), None);
    let state = observed.read();
    assert_eq!(ask(&state, "web.shop.svc.cluster.local.", "A"), "no such name");
    assert_eq!(ask(&state, "7.0.43.10.in-addr.arpa.", "PTR"), "no such name");
}

#[test]
fn many_ports_neither_hide_addresses_nor_multiply_without_a_limit() {
    use kontiki_json::{Value, json};

    let ports: Value = (1..=1000).map(|port| json!({"port": port})).collect();
    let endpoints: Value =
        (1..=200).map(|last| json!({"addresses": [format!("10.42.7.{last}")]})).collect();
    let slice = EndpointSlice::from_value(json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {
            "namespace": "shop", "name": "wide", "labels": {"kubernetes.io/service-name": "empty"},
        },
        "ports": ports, "endpoints": endpoints,
    }));
    let observed = cluster();
    observed.set_slice(None, Some(&Arc::new(slice.expect("an EndpointSlice"))));
    for (kind, count) in [("A", 200), ("SRV", TARGETS_MAX)] {
        let answer = ask(&observed.read(), "empty.shop.svc.cluster.local.", kind);
        assert_eq!(answer.split(';').count(), count, "{kind}");
    }
}

#[test]
fn many_addresses_of_one_family_do_not_hide_the_other() {
    use kontiki_json::{Value, json};

    let observed = cluster();
    let many = (0..5000).map(|number| format!("10.42.{}.{}", number / 250, number % 250 + 1));
    for (family, addresses) in [("IPv4", many.collect()), ("IPv6", vec!["fd00::1".to_owned()])] {
        let endpoints: Value =
            addresses.iter().map(|address| json!({"addresses": [address.as_str()]})).collect();
        let slice = EndpointSlice::from_value(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family,
            "metadata": {
                "namespace": "shop", "name": family.to_lowercase(),
                "labels": {"kubernetes.io/service-name": "empty"},
            },
            "endpoints": endpoints,
        }));
        observed.set_slice(None, Some(&Arc::new(slice.expect("an EndpointSlice"))));
    }
    let answer = ask(&observed.read(), "empty.shop.svc.cluster.local.", "AAAA");
    assert!(answer.contains("fd00::1"), "{answer}");
}
