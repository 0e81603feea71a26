//! Compares answers with those that CoreDNS gave for the same objects.

use hickory_proto::rr::Name;
use k8s_openapi::api::core::v1::{Node, Service};
use kontiki_api::typed::Object;
use kontiki_client::ObjectKey;
use kontiki_dns_settings::Settings;
use kontiki_feed::EndpointSlice;
use kontiki_json::{Value, json};

use super::*;

fn server() -> Server {
    let observed = Observed::default();
    for line in include_str!("coredns/objects.jsonl").lines() {
        let object = Value::parse(line.as_bytes()).unwrap();
        if object["kind"] == "Service" {
            let service = Arc::new(Service::from_value(object).unwrap());
            observed.set_service(&ObjectKey::new("n", service.name()), Some(&service));
        } else {
            observed.set_slice(None, Some(&Arc::new(EndpointSlice::from_value(object).unwrap())));
        }
    }
    observed.set_synced();
    let ranges = ["10.42.0.0/15", "fd42::/15"].map(|range| range.parse().unwrap());
    let zone = Zone::new("k", vec![[10, 43, 0, 10].into()], ranges.to_vec()).unwrap();
    let rewrites = r#"{"*.app": "alias.n.svc.k", "files": "nas.lan", "*.a": "*.b.a"}"#;
    let data = [("hosts", "192.0.2.1 nas.lan own.app"), ("rewrites", rewrites)];
    let data = data.map(|(key, text)| (key.to_owned(), text.to_owned()));
    let upstreams = Upstreams::default();
    *upstreams.settings().write() = Settings::parse(&data.into()).unwrap();
    Server::new(zone, Arc::new(observed), upstreams)
}

/// Returns the sorted answers, and after a `+` the additional records.
fn ask(server: &Server, name: &str, kind: &str) -> String {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), kind.parse().unwrap()));
    let answer = match server.resolve_locally(&request) {
        Decision::Answer(answer) => Message::from_vec(&encode(&answer, u16::MAX)).unwrap(),
        Decision::Forward(outside) => return format!("forward {}", outside.query.name()),
    };
    let sorted = |records: &[Record]| {
        let mut texts: Vec<String> = records.iter().map(|record| record.data.to_string()).collect();
        texts.sort();
        texts.join(", ")
    };
    match answer.metadata.response_code {
        ResponseCode::NXDomain => "NXDOMAIN".to_owned(),
        ResponseCode::NoError if answer.answers.is_empty() => "NODATA".to_owned(),
        _ if answer.additionals.is_empty() => sorted(&answer.answers),
        _ => format!("{} + {}", sorted(&answer.answers), sorted(&answer.additionals)),
    }
}

#[test]
fn answers_are_those_of_coredns() {
    let server = server();
    let mut differences = Vec::new();
    let mut count = 0;
    for line in include_str!("coredns/answers.txt").lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split(" | ").collect();
        let [name, kinds, .., expected] = columns[..] else { panic!("{line}") };
        for kind in kinds.split(' ') {
            let answer = ask(&server, name, kind);
            if answer != expected {
                differences.push(format!("{name} | {kind} | {expected} | {answer}"));
            }
            count += 1;
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
    assert!(count > 500, "{count} queries");
}

#[test]
fn rewrites_and_names_of_nodes_resolve() {
    let server = server();
    for name in ["w1", "localhost", "example.org"] {
        let node = Node::from_value(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {"addresses": [{"type": "InternalIP", "address": "10.99.0.1"}]},
        }));
        server.observed.set_node(name, Some(Arc::new(node.unwrap())));
    }
    let rows = [
        ("x.app.", "A", "10.43.0.8, alias.n.svc.k., one.n.svc.k."),
        ("x.app.", "CNAME", "alias.n.svc.k."),
        ("own.app.", "A", "192.0.2.1"),
        ("files.", "A", "192.0.2.1, nas.lan."),
        ("x.a.", "A", "forward x.b.a."),
        ("W1.", "A", "10.99.0.1"),
        ("w1.", "AAAA", "NODATA"),
        ("w1.", "NS", "forward w1."),
        ("localhost.", "A", "forward localhost."),
        ("example.org.", "A", "forward example.org."),
    ];
    for (name, kind, expected) in rows {
        assert_eq!(ask(&server, name, kind), expected, "{kind} {name}");
    }
}
