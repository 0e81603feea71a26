//! Tables of services and their routes on node `n1`.

use std::{collections::BTreeSet, sync::Arc};

use kontiki_api::typed::Object;

use super::*;

/// A service in one line of words: `ip=… port=… target=… nodeport=… etp=Local itp=Local sticky=…`.
fn service(words: &str) -> Service {
    let mut value = kontiki_json::json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "web"},
        "spec": {"clusterIPs": [], "ports": [{"port": 80}]}, "status": {"loadBalancer": {}},
    });
    for (name, text) in words.split_whitespace().filter_map(|word| word.split_once('=')) {
        let spec = &mut value["spec"];
        let number = || kontiki_json::json!(text.parse::<i32>().expect("a number"));
        match name {
            "ip" => spec["clusterIPs"] = text.split(',').collect(),
            "proto" => spec["ports"][0]["protocol"] = text.into(),
            "name" => spec["ports"][0]["name"] = text.into(),
            "port" => spec["ports"][0]["port"] = number(),
            "nodeport" => spec["ports"][0]["nodePort"] = number(),
            "etp" => spec["externalTrafficPolicy"] = text.into(),
            "itp" => spec["internalTrafficPolicy"] = text.into(),
            "external" => spec["externalIPs"] = [text].into_iter().collect(),
            "ranges" => spec["loadBalancerSourceRanges"] = text.split(',').collect(),
            "annotated" => {
                value["metadata"]["annotations"][load_balancer::SOURCE_RANGES_ANNOTATION] =
                    text.into();
            }
            "check" => spec["healthCheckNodePort"] = number(),
            "lb" => {
                value["status"]["loadBalancer"]["ingress"] = kontiki_json::json!([{ "ip": text }]);
            }
            "type" => spec["type"] = text.into(),
            "from" => {
                value["metadata"]["annotations"] =
                    kontiki_json::json!({ "kontiki.dev/load-balancer": text });
            }
            "sticky" => {
                spec["sessionAffinity"] = "ClientIP".into();
                spec["sessionAffinityConfig"] =
                    kontiki_json::json!({"clientIP": {"timeoutSeconds": number()}});
            }
            "label" => value["metadata"]["labels"] = kontiki_json::json!({ text: "other" }),
            other => panic!("{other}?"),
        }
    }
    Service::from_value(value).expect("a Service")
}

/// Endpoints as `address@node` with `!` not ready, `~` terminating but serving, all on one port. Hints
/// follow as `/ZONE` and `#NODE`.
fn slices(words: &str) -> Vec<Arc<EndpointSlice>> {
    let endpoint = |word: &str| {
        let plain = word.trim_end_matches(['!', '~']);
        let (plain, for_node) = plain.split_once('#').map_or((plain, None), |(p, n)| (p, Some(n)));
        let (plain, for_zone) = plain.split_once('/').map_or((plain, None), |(p, z)| (p, Some(z)));
        let (address, node) = plain.split_once('@').expect("address@node");
        let named = |name: Option<&str>| name.map(|name| kontiki_json::json!([{ "name": name }]));
        let hints = kontiki_json::json!({"forZones": named(for_zone), "forNodes": named(for_node)});
        let conditions = match word.chars().last() {
            Some('!') => kontiki_json::json!({"ready": false, "serving": false}),
            Some('~') => {
                kontiki_json::json!({"ready": false, "serving": true, "terminating": true})
            }
            _ => kontiki_json::json!({"ready": true}),
        };
        kontiki_json::json!({
            "addresses": [address], "nodeName": node, "conditions": conditions, "hints": hints,
        })
    };
    let slice = |family: &str, words: Vec<&str>| {
        let value = kontiki_json::json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {},
            "addressType": family, "ports": [{"name": "", "port": 8080}],
            "endpoints": words.into_iter().map(endpoint).collect::<Vec<_>>(),
        });
        Arc::new(EndpointSlice::from_value(value).expect("an EndpointSlice"))
    };
    let (v6, v4): (Vec<_>, Vec<_>) = words.split_whitespace().partition(|w| w.contains("::"));
    vec![slice("IPv4", v4), slice("IPv6", v6)]
}

/// Routes as text: `[cluster: ]frontend -> backend`.
fn text(routes: &[Route]) -> Vec<String> {
    let route = |route: &Route| {
        let frontend = match route.frontend {
            Frontend::Address { address, protocol, port } => {
                format!("{address} {} {port}", protocol.name())
            }
            Frontend::NodePort { family, protocol, port } => {
                format!("node {family:?} {} {port}", protocol.name())
            }
        };
        let backend = match &route.backend {
            Backend::Reject => "reject".to_owned(),
            Backend::Drop => "drop".to_owned(),
            Backend::Endpoints { endpoints, masquerade, affinity } => {
                let addresses: Vec<_> =
                    endpoints.iter().map(|e| format!("{}:{}", e.address, e.port)).collect();
                let sticky =
                    affinity.map(|timeout| format!(" sticky {timeout:?}")).unwrap_or_default();
                format!("{} masquerade {masquerade:?}{sticky}", addresses.join(","))
            }
        };
        let scope = if route.scope == ClientScope::Cluster { "cluster: " } else { "" };
        let sources: Vec<String> = route.sources.iter().map(IpNet::to_string).collect();
        let sources = match &sources[..] {
            [] => String::new(),
            _ => format!(" for {}", sources.join(",")),
        };
        format!("{scope}{frontend} -> {backend}{sources}")
    };
    routes.iter().map(route).collect()
}

/// Service, endpoints, routes.
const ROWS: &[(&str, &str, &[&str])] = &[
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1 10.42.2.2@n2",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080,10.42.2.2:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1 proto=UDP port=53",
        "10.42.1.2@n1",
        &["10.43.0.1 udp 53 -> 10.42.1.2:8080 masquerade OutsideCluster"],
    ),
    ("ip=10.43.0.1", "", &["10.43.0.1 tcp 80 -> reject"]),
    ("ip=10.43.0.1", "10.42.1.2@n1!", &["10.43.0.1 tcp 80 -> reject"]),
    // Terminating endpoints are used only without ready ones.
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1~ 10.42.1.3@n1!",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1~ 10.42.1.3@n1",
        &["10.43.0.1 tcp 80 -> 10.42.1.3:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1 nodeport=30080",
        "10.42.1.2@n1",
        &[
            "10.43.0.1 tcp 80 -> 10.42.1.2:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> 10.42.1.2:8080 masquerade Always",
        ],
    ),
    (
        "ip=10.43.0.1 nodeport=30080 etp=Local",
        "10.42.1.2@n1 10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.1.2:8080,10.42.2.2:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> 10.42.1.2:8080 masquerade Never",
            "cluster: node V4 tcp 30080 -> 10.42.1.2:8080,10.42.2.2:8080 masquerade Never",
        ],
    ),
    // The Service of a Gateway: the proxy itself listens at the node port.
    (
        "ip=10.43.0.1 nodeport=8080 etp=Local lb=192.0.2.7",
        "198.51.100.11@n1 198.51.100.12@n2",
        &[
            "10.43.0.1 tcp 80 -> 198.51.100.11:8080,198.51.100.12:8080 masquerade OutsideCluster",
            "192.0.2.7 tcp 80 -> 198.51.100.11:8080 masquerade Never",
            "cluster: 192.0.2.7 tcp 80 -> 198.51.100.11:8080,198.51.100.12:8080 masquerade Never",
        ],
    ),
    // Pods of other nodes connect to this node's address, so the response must come from this node.
    (
        "ip=10.43.0.1 etp=Local from=nodes lb=198.51.100.12",
        "10.42.1.2@n1 10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.1.2:8080,10.42.2.2:8080 masquerade OutsideCluster",
            "198.51.100.11 tcp 80 -> 10.42.1.2:8080 masquerade Never",
        ],
    ),
    // Without local endpoints, packets of external clients are dropped, not rejected.
    (
        "ip=10.43.0.1 nodeport=30080 etp=Local",
        "10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> drop",
            "cluster: node V4 tcp 30080 -> 10.42.2.2:8080 masquerade Never",
        ],
    ),
    // A local endpoint that is terminating is better than none.
    (
        "ip=10.43.0.1 nodeport=30080 etp=Local itp=Local",
        "10.42.1.2@n1~ 10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.1.2:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> 10.42.1.2:8080 masquerade Never",
            "cluster: node V4 tcp 30080 -> 10.42.2.2:8080 masquerade Never",
        ],
    ),
    ("ip=10.43.0.1 itp=Local", "10.42.2.2@n2", &["10.43.0.1 tcp 80 -> drop"]),
    (
        "ip=10.43.0.1 proto=SCTP port=3868 nodeport=30080",
        "10.42.1.2@n1",
        &[
            "10.43.0.1 sctp 3868 -> 10.42.1.2:8080 masquerade OutsideCluster",
            "node V4 sctp 30080 -> 10.42.1.2:8080 masquerade Always",
        ],
    ),
    (
        "ip=10.43.0.1 sticky=30",
        "10.42.2.2@n2",
        &["10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster sticky 30s"],
    ),
    (
        "ip=10.43.0.1 external=192.0.2.7 lb=192.0.2.8",
        "10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster",
            "192.0.2.7 tcp 80 -> 10.42.2.2:8080 masquerade Always",
            "192.0.2.8 tcp 80 -> 10.42.2.2:8080 masquerade Always",
        ],
    ),
    // Source ranges apply only to the load balancer's address, and may overlap.
    (
        "ip=10.43.0.1 external=192.0.2.7 lb=192.0.2.8 ranges=10.1.0.0/16,10.0.0.0/8,fd00::/8",
        "",
        &[
            "10.43.0.1 tcp 80 -> reject",
            "192.0.2.7 tcp 80 -> reject",
            "192.0.2.8 tcp 80 -> reject for 10.0.0.0/8",
        ],
    ),
    // The annotation counts if the field is empty, and admits nobody if it cannot be read.
    (
        "ip=10.43.0.1 lb=192.0.2.8 annotated=10.1.0.0/16,10.3.0.0/16",
        "",
        &["10.43.0.1 tcp 80 -> reject", "192.0.2.8 tcp 80 -> reject for 10.1.0.0/16,10.3.0.0/16"],
    ),
    (
        "ip=10.43.0.1 lb=192.0.2.8 annotated=office ranges=10.0.0.0/8",
        "",
        &["10.43.0.1 tcp 80 -> reject", "192.0.2.8 tcp 80 -> reject for 10.0.0.0/8"],
    ),
    (
        "ip=10.43.0.1 lb=192.0.2.8 annotated=10.1.0.0/16,office",
        "10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster",
            "192.0.2.8 tcp 80 -> drop",
        ],
    ),
    // As in kube-proxy, ranges of the other family do not restrict an address.
    (
        "ip=10.43.0.1 lb=192.0.2.8 ranges=fd00::/8",
        "",
        &["10.43.0.1 tcp 80 -> reject", "192.0.2.8 tcp 80 -> reject"],
    ),
    // A range with leading zeros must not be dropped, because that would allow all clients.
    (
        "ip=10.43.0.1 lb=192.0.2.8 ranges=172.016.001.0/24",
        "",
        &["10.43.0.1 tcp 80 -> reject", "192.0.2.8 tcp 80 -> reject for 172.16.1.0/24"],
    ),
    // The node's address is in the range, so the load balancer's address is allowed too.
    (
        "ip=10.43.0.1 lb=192.0.2.8 ranges=198.51.100.0/24",
        "",
        &[
            "10.43.0.1 tcp 80 -> reject",
            "192.0.2.8 tcp 80 -> reject for 192.0.2.8/32,198.51.100.0/24",
        ],
    ),
    (
        "ip=10.43.0.1 lb=192.0.2.8 ranges=10.0.0.0/8,0.0.0.0/0",
        "",
        &["10.43.0.1 tcp 80 -> reject", "192.0.2.8 tcp 80 -> reject"],
    ),
    // The load balancer uses the nodes' addresses, and each node routes only its own.
    (
        "ip=10.43.0.1 lb=198.51.100.12 from=nodes ranges=10.0.0.0/8",
        "10.42.2.2@n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster",
            "198.51.100.11 tcp 80 -> 10.42.2.2:8080 masquerade Always for 10.0.0.0/8",
        ],
    ),
    ("ip=10.43.0.1 from=nodes", "", &["10.43.0.1 tcp 80 -> reject"]),
    // Port 22 is the node's own.
    ("ip=10.43.0.1 port=22 lb=198.51.100.12 from=nodes", "", &["10.43.0.1 tcp 22 -> reject"]),
    (
        "ip=10.43.0.1 port=22 lb=192.0.2.8 from=pool",
        "",
        &["10.43.0.1 tcp 22 -> reject", "192.0.2.8 tcp 22 -> reject"],
    ),
    (
        "ip=10.43.0.1,fd43::1 nodeport=30080",
        "10.42.2.2@n2 fd42::2@n1",
        &[
            "10.43.0.1 tcp 80 -> 10.42.2.2:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> 10.42.2.2:8080 masquerade Always",
            "fd43::1 tcp 80 -> fd42::2:8080 masquerade OutsideCluster",
            "node V6 tcp 30080 -> fd42::2:8080 masquerade Always",
        ],
    ),
    // Hints: the node's own endpoints, then those of its zone, if all ready endpoints have hints.
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1/east#n1 10.42.1.3@n3/east#n3 10.42.2.2@n2/west#n2",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1 nodeport=30080 etp=Local",
        "10.42.1.2@n1/west#n2 10.42.1.3@n3/east#n3 10.42.2.2@n2/west#n2",
        &[
            "10.43.0.1 tcp 80 -> 10.42.1.3:8080 masquerade OutsideCluster",
            "node V4 tcp 30080 -> 10.42.1.2:8080 masquerade Never",
            "cluster: node V4 tcp 30080 -> 10.42.1.3:8080 masquerade Never",
        ],
    ),
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1/east 10.42.1.3@n3! 10.42.2.2@n2/west",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1",
        "10.42.1.2@n1/east 10.42.2.2@n2",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080,10.42.2.2:8080 masquerade OutsideCluster"],
    ),
    (
        "ip=10.43.0.1",
        "10.42.3.2@n3/west 10.42.2.2@n2/west",
        &["10.43.0.1 tcp 80 -> 10.42.2.2:8080,10.42.3.2:8080 masquerade OutsideCluster"],
    ),
    // Without ready endpoints, those that are terminating are used in all zones.
    (
        "ip=10.43.0.1",
        "10.42.3.2@n3/west~ 10.42.1.2@n1/east~",
        &["10.43.0.1 tcp 80 -> 10.42.1.2:8080,10.42.3.2:8080 masquerade OutsideCluster"],
    ),
    // No routes: headless, ExternalName, another proxy. An unknown port name has no endpoints.
    ("ip=None", "10.42.1.2@n1", &[]),
    ("ip=10.43.0.1 type=ExternalName", "10.42.1.2@n1", &[]),
    ("ip=10.43.0.1 label=service.kubernetes.io/service-proxy-name", "10.42.1.2@n1", &[]),
    ("ip=10.43.0.1 name=http", "10.42.1.2@n1", &["10.43.0.1 tcp 80 -> reject"]),
];

#[test]
fn a_headless_slice_has_no_endpoints() {
    let here = LocalNode { name: "n1", zone: None, addresses: &[], listening: &BTreeSet::new() };
    let count = |slices: &[_]| candidates(slices, None, Family::V4, here).len();
    let mut slices = slices("10.42.1.2@n1");
    assert_eq!(count(&slices), 1);
    let label = ("service.kubernetes.io/headless".to_owned(), String::new());
    Arc::make_mut(&mut slices[0]).metadata.labels = Some([label].into());
    assert_eq!(count(&slices), 0);
}

#[test]
fn services_become_routes() {
    for (words, endpoints, expected) in ROWS {
        let listening = BTreeSet::from([(Protocol::Tcp, 22)]);
        let addresses = &[[198, 51, 100, 11].into()];
        let here = LocalNode { name: "n1", zone: Some("east"), addresses, listening: &listening };
        let routes = routes(&service(words), &slices(endpoints), here);
        assert_eq!(text(&routes), *expected, "{words} | {endpoints}");
    }
}

#[test]
fn endpoint_in_two_slices_is_used_once() {
    let both: Vec<_> = [slices("10.42.1.2@n1!"), slices("10.42.1.2@n1")].concat();
    let (addresses, listening) = (&[], &BTreeSet::new());
    let here = LocalNode { name: "n1", zone: None, addresses, listening };
    let found = candidates(&both, None, Family::V4, here);
    assert_eq!((found.len(), found[0].is_ready), (1, true));
}

#[test]
fn only_local_traffic_policy_has_health_check_port() {
    let rows = [
        ("ip=10.43.0.1 type=LoadBalancer etp=Local check=32000", Some(32000)),
        ("ip=10.43.0.1 type=LoadBalancer check=32000", None),
        ("ip=10.43.0.1 type=NodePort etp=Local check=32000", None),
        ("ip=10.43.0.1 type=LoadBalancer etp=Local", None),
    ];
    for (words, expected) in rows {
        assert_eq!(health_check_port(&service(words)), expected, "{words}");
    }
    let slices = slices("10.42.1.2@n1 10.42.1.3@n1! 10.42.1.4@n1~ 10.42.2.2@n2 10.42.1.2@n1");
    assert_eq!(count_ready_local(&slices, "n1"), 1);
    assert_eq!(count_ready_local(&slices, "n3"), 0);
}
