//! The fuzz target for queries, which every pod can send.

use hickory_proto::rr::Name;
use kontiki_testkit::fuzz;

use super::*;
use crate::dns::zone::tests::{cluster, zone};

const QUESTIONS: &[(&str, RecordType)] = &[
    ("web.shop.svc.cluster.local.", RecordType::A),
    ("db-0.db.shop.svc.cluster.local.", RecordType::AAAA),
    ("_db._tcp.db.shop.svc.cluster.local.", RecordType::SRV),
    ("far.shop.svc.cluster.local.", RecordType::CNAME),
    ("10-42-1-2.shop.pod.cluster.local.", RecordType::A),
    ("7.0.43.10.in-addr.arpa.", RecordType::PTR),
];

fn query(questions: &[(&str, RecordType)]) -> Vec<u8> {
    let mut query = Message::new(7, hickory_proto::op::MessageType::Query, OpCode::Query);
    for (name, kind) in questions {
        query.add_query(Query::query(Name::from_ascii(name).unwrap(), *kind));
    }
    query.to_vec().unwrap()
}

#[test]
fn every_answer_is_readable_and_fits() {
    let observed = cluster();
    observed.set_synced();
    let server = Server::new(zone(), Arc::new(observed), Upstreams::default());
    let mut examples: Vec<Vec<u8>> = QUESTIONS.chunks(1).map(query).collect();
    examples.push(query(&QUESTIONS.repeat(20)));
    fuzz::run("dns", 3000, |seed| {
        let Some(request) = decode(&fuzz::damaged(seed, &examples)) else { return };
        let Decision::Answer(answer) = server.resolve_locally(&request) else { return };
        let bytes = encode(&answer, udp_limit(&request));
        assert!(bytes.len() <= usize::from(udp_limit(&request)), "{} bytes", bytes.len());
        assert_eq!(Message::from_vec(&bytes).unwrap().metadata.id, request.metadata.id);
    });
}
