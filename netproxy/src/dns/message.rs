//! Decodes queries, and encodes responses within a client's size limit.

use hickory_proto::op::{Edns, Message, MessageType, ResponseCode};

use crate::metrics::METRICS;

/// The largest response over UDP, which avoids fragmentation (the value of DNS flag day 2020).
const UDP_PAYLOAD_MAX: u16 = 1232;

/// Decodes a query. Responses are ignored, because a forged sender could otherwise make two servers
/// answer each other forever.
pub(super) fn decode(raw: &[u8]) -> Option<Message> {
    Message::from_vec(raw)
        .ok()
        .filter(|message| message.metadata.message_type == MessageType::Query)
}

pub(super) fn respond(request: &Message, code: ResponseCode) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.metadata.response_code = code;
    // The question is repeated only if there is exactly one. A query with several is rejected
    // anyway, and they might not fit into the response.
    if let [query] = &request.queries[..] {
        response.add_query(query.clone());
    }
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_PAYLOAD_MAX);
        response.set_edns(edns);
    }
    response
}

pub(super) fn udp_limit(request: &Message) -> u16 {
    match &request.edns {
        Some(edns) => edns.max_payload().clamp(512, UDP_PAYLOAD_MAX),
        None => 512,
    }
}

/// Encodes a response, and truncates it to the client's limit.
pub(super) fn encode(answer: &Message, limit: u16) -> Vec<u8> {
    let code = answer.metadata.response_code;
    METRICS.dns_responses.with_label_values(&[code_label(code)]).inc();
    let whole = answer.to_vec().unwrap_or_default();
    if whole.len() <= usize::from(limit) {
        return whole;
    }
    // Additional records only save further queries, so a response without them is complete.
    if !answer.additionals.is_empty() {
        let mut bare = answer.clone();
        bare.additionals.clear();
        if let Some(bytes) = bare.to_vec().ok().filter(|bytes| bytes.len() <= usize::from(limit)) {
            return bytes;
        }
    }
    truncate(answer, usize::from(limit)).to_vec().unwrap_or_default()
}

/// Returns a truncated response with as many records as fit, for clients that do not retry over
/// TCP.
fn truncate(answer: &Message, limit: usize) -> Message {
    let with = |count: usize| {
        let mut short = answer.truncate();
        short.add_answers(answer.answers.iter().take(count).cloned());
        short
    };
    let fits = |count: usize| with(count).to_vec().is_ok_and(|bytes| bytes.len() <= limit);
    // A binary search, because a response may have thousands of records.
    let mut fitting = 0;
    let mut too_many = answer.answers.len() + 1;
    while too_many - fitting > 1 {
        let middle = usize::midpoint(fitting, too_many);
        if fits(middle) {
            fitting = middle;
        } else {
            too_many = middle;
        }
    }
    with(fitting)
}

fn code_label(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::Refused => "REFUSED",
        ResponseCode::ServFail => "SERVFAIL",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::{
        op::Query,
        rr::{Name, RData, Record, RecordType, rdata::A},
    };

    use super::*;

    #[test]
    fn truncated_response_contains_records_that_fit() {
        let name = Name::from_ascii("web.default.svc.cluster.local.").expect("a name");
        let mut request = Message::query();
        request.add_query(Query::query(name.clone(), RecordType::A));
        let answer = |count: u8| {
            let mut answer = respond(&request, ResponseCode::NoError);
            let address =
                |last| Record::from_rdata(name.clone(), 5, RData::A(A::new(10, 42, 0, last)));
            answer.add_answers((0..count).map(address));
            answer
        };
        for (count, limit, kept) in
            [(10, 512, 10), (100, 512, 29), (100, 1232, 74), (100, u16::MAX, 100)]
        {
            let bytes = encode(&answer(count), limit);
            let seen = Message::from_vec(&bytes).expect("a message");
            assert!(bytes.len() <= usize::from(limit));
            assert_eq!((seen.answers.len(), seen.metadata.truncation), (kept, kept < count.into()));
        }
        let mut crowded = answer(10);
        crowded.add_additionals(answer(100).answers);
        let seen = Message::from_vec(&encode(&crowded, 512)).expect("a message");
        assert_eq!((seen.answers.len(), seen.metadata.truncation), (10, false));
    }

    #[test]
    fn a_response_is_no_query() {
        let query = Message::query();
        assert!(decode(&query.to_vec().unwrap()).is_some());
        assert!(decode(&encode(&respond(&query, ResponseCode::NotImp), 512)).is_none());
    }
}
