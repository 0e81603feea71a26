//! Tests of the gateway with the services of one member. The expected responses are those of etcd
//! 3.4.23, without ids of member and cluster.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use kontiki_base::{CancellationToken, tasks::Tasks};
use tonic::body::Body;
use tonic_health::server::HealthReporter;

use super::*;
use crate::etcd::{api::Api, tests::member};

async fn services() -> (tempfile::TempDir, Arc<Services>) {
    let directory = tempfile::tempdir().unwrap();
    let store = member(directory.path()).await;
    let api = Api::new(store, None, CancellationToken::new());
    let every = Duration::from_secs(600);
    let services = Services::new(api, every, HealthReporter::new(), &Tasks::new()).unwrap();
    (directory, Arc::new(services))
}

async fn post(services: &Arc<Services>, path: &str, body: &str) -> Response<Body> {
    let body = Full::new(Bytes::copy_from_slice(body.as_bytes()));
    answer(services.clone(), Request::post(path).body(body).unwrap()).await
}

/// Removes member, cluster and term from a response.
fn plain(text: &[u8]) -> String {
    let mut text = String::from_utf8(text.to_vec()).unwrap();
    for field in ["\"cluster_id\":\"", "\"member_id\":\"", "\"raft_term\":\""] {
        while let Some(at) = text.find(field) {
            let end = at + field.len() + text[at + field.len()..].find('"').unwrap() + 1;
            let comma = usize::from(text[end..].starts_with(','));
            text.replace_range(at..end + comma, "");
        }
    }
    text.replace(",}", "}")
}

/// Path, request, status and response, in turn.
const STEPS: &[(&str, &str, u16, &str)] = &[
    ("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#, 200, r#"{"header":{"revision":"2"}}"#),
    (
        "kv/range",
        r#"{"key":"Zm9v","sort_order":"DESCEND","limit":"5","nonsense":1}"#,
        200,
        r#"{"header":{"revision":"2"},"kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}],"count":"1"}"#,
    ),
    (
        "kv/range",
        r#"{"key":"Zm9v","revision":99}"#,
        400,
        r#"{"error":"etcdserver: mvcc: required revision is a future revision","message":"etcdserver: mvcc: required revision is a future revision","code":11}"#,
    ),
    (
        "kv/range",
        "",
        400,
        r#"{"error":"etcdserver: key is not provided","message":"etcdserver: key is not provided","code":3}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"result":"EQUAL","target":"VERSION","key":"Zm9v","version":"1"}],"success":[{"request_put":{"key":"Zm9v","value":"eA=="}}],"failure":[{"request_range":{"key":"Zm9v"}}]}"#,
        200,
        r#"{"header":{"revision":"3"},"succeeded":true,"responses":[{"response_put":{"header":{"revision":"3"}}}]}"#,
    ),
    (
        "lease/grant",
        r#"{"TTL":10,"ID":7}"#,
        200,
        r#"{"header":{"revision":"3"},"ID":"7","TTL":"10"}"#,
    ),
    (
        "lease/grant",
        r#"{"TTL":10,"ID":7}"#,
        412,
        r#"{"error":"etcdserver: lease already exists","message":"etcdserver: lease already exists","code":9}"#,
    ),
    (
        "lease/keepalive",
        r#"{"ID":7}{"ID":7}"#,
        200,
        "{\"result\":{\"header\":{\"revision\":\"3\"},\"ID\":\"7\",\"TTL\":\"10\"}}\n{\"result\":{\"header\":{\"revision\":\"3\"},\"ID\":\"7\",\"TTL\":\"10\"}}\n",
    ),
    (
        "lease/keepalive",
        r#"{"ID":8}"#,
        200,
        "{\"result\":{\"header\":{\"revision\":\"3\"},\"ID\":\"8\"}}\n",
    ),
    (
        "lease/timetolive",
        r#"{"ID":99}"#,
        200,
        r#"{"header":{"revision":"3"},"ID":"99","TTL":"-1"}"#,
    ),
    (
        "kv/lease/revoke",
        r#"{"ID":99}"#,
        404,
        r#"{"error":"etcdserver: requested lease not found","message":"etcdserver: requested lease not found","code":5}"#,
    ),
    (
        "auth/authenticate",
        r#"{"name":"a","password":"b"}"#,
        412,
        r#"{"error":"etcdserver: authentication is not enabled","message":"etcdserver: authentication is not enabled","code":9}"#,
    ),
    ("nothing", "{}", 404, "Not Found\n"),
];

#[tokio::test(flavor = "multi_thread")]
async fn responses_equal_those_of_etcds_gateway() {
    let (_directory, services) = services().await;
    for (path, body, code, expected) in STEPS {
        let answer = post(&services, &format!("/v3/{path}"), body).await;
        let found = answer.status();
        let text = plain(&answer.into_body().collect().await.unwrap().to_bytes());
        assert_eq!((found.as_u16(), text.as_str()), (*code, *expected), "{path} {body}");
    }
    let get = Request::get("/v3/kv/range").body(Full::new(Bytes::new())).unwrap();
    assert_eq!(answer(services, get).await.status(), StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_continues_after_the_client_has_sent_everything() {
    let (_directory, services) = services().await;
    let put = r#"{"key":"Zm9v","value":"YmFy"}"#;
    post(&services, "/v3/kv/put", put).await;
    let create = r#"{"create_request":{"key":"Zm9v","start_revision":"1"}}"#;
    let answer = post(&services, "/v3/watch", create).await;
    assert_eq!(answer.status(), 200);
    assert_eq!(answer.headers()["content-type"], "application/json");
    let mut body = answer.into_body();
    let mut line = async || {
        let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
        plain(&frame)
    };
    assert_eq!(line().await, "{\"result\":{\"header\":{\"revision\":\"2\"},\"created\":true}}\n");
    for revision in [2, 3] {
        let event = line().await;
        assert!(event.contains(&format!("\"mod_revision\":\"{revision}\"")), "{event}");
        assert!(
            event.starts_with("{\"result\":{\"header\":") && event.ends_with("}}\n"),
            "{event}"
        );
        post(&services, "/v3/kv/put", put).await;
    }
    let wrong = post(&services, "/v3/watch", "{").await;
    assert_eq!(wrong.status(), 400);
}
