//! Admission webhooks through the whole pipeline, called over HTTPS on loopback.

use std::time::Duration;

use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use kontiki_api::meta;
use kontiki_json::{Value, json};
use kontiki_testkit::{Wait, eventually};

use crate::{
    custom_resources::{SHIRTS, definition, establish, establish_definition, shirt},
    fairness::allow,
    support::{APPLY_MAX, Caller, Cluster},
    test_webhook::{Webhook, at_once, patch},
};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A webhook for ConfigMaps of the namespace `default`.
fn webhook(name: &str, client: &Value, rest: &Value) -> Value {
    let mut webhook = json!({
        "name": name, "clientConfig": client, "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "rules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"],
            "resources": ["configmaps"],
        }],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}},
    });
    kontiki_api::patch::merge(&mut webhook, rest);
    webhook
}

async fn configure(admin: &Caller, kind: &str, name: &str, webhooks: &[Value]) {
    let configuration = json!({"metadata": {"name": name}, "webhooks": webhooks});
    admin.create(&format!("{GROUP}/{kind}webhookconfigurations"), &configuration).await.ok();
}

fn map(name: &str, data: &Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// Waits until the server has been asked: webhooks apply a moment after they are written.
async fn until_asked(admin: &Caller, server: &Webhook) {
    let wait = Wait::new("the webhook applies", APPLY_MAX);
    loop {
        admin.create(&format!("{MAPS}?dryRun=All"), &map("probe", &json!({}))).await;
        if !server.reviews().is_empty() {
            return;
        }
        wait.again("not yet").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_change_and_refuse_objects() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let server = Webhook::start(&cluster, |path, request| {
        at_once(match path {
            "/label" if request["operation"] == "CREATE" => patch(&json!([
                {"op": "add", "path": "/metadata/labels", "value": {"by": "webhook"}},
            ])),
            _ if request["object"]["data"]["size"] == "7" => json!({
                "allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": "too big"},
            }),
            _ => json!({"allowed": true, "warnings": ["seen"], "auditAnnotations": {"a": "b"}}),
        })
    })
    .await;
    let all = json!({});
    let label = webhook("label.example.com", &server.client("/label"), &all);
    configure(&admin, "mutating", "label", &[label]).await;
    until_asked(&admin, &server).await;
    let size = webhook("size.example.com", &server.client("/size"), &all);
    configure(&admin, "validating", "size", &[size]).await;
    let wait = Wait::new("the webhook applies", APPLY_MAX);
    let refusal = loop {
        let big = map("big", &json!({"size": "7"}));
        let answer = admin.create(&format!("{MAPS}?dryRun=All"), &big).await;
        if answer.code == 403 {
            break answer.refusal();
        }
        wait.again("not yet").await.unwrap();
    };
    let denied = "admission webhook \"size.example.com\" denied the request: too big";
    assert_eq!(refusal, format!("403 Forbidden: {denied}"));
    server.reviews();
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("{MAPS}?fieldManager=test"))
        .header("content-type", "application/json")
        .body(Full::new(map("small", &json!({"size": "5"})).to_string().into()))
        .unwrap();
    let response = admin.send(request).await;
    assert_eq!(response.headers()["warning"], "299 - \"seen\"");
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let made: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(made["metadata"]["labels"], json!({"by": "webhook"}));
    let reviews = server.reviews();
    let [first, second] = &reviews[..] else { panic!("{reviews:?}") };
    assert_eq!(first["object"]["metadata"]["labels"], Value::Null);
    assert_eq!(second["object"]["metadata"]["labels"], json!({"by": "webhook"}));
    assert_eq!(first["oldObject"], Value::Null);
    assert_eq!(first["operation"], "CREATE");
    assert_eq!(first["options"]["fieldManager"], "test");
    assert_eq!(first["userInfo"]["username"], "admin");
    admin.delete(&format!("{MAPS}/small")).await.ok();
    let deletions = server.reviews();
    assert!(deletions.iter().all(|review| review["operation"] == "DELETE"));
    assert_eq!(deletions[1]["oldObject"]["data"]["size"], "5");
    // A connection may return to its pool just after the next call has opened another one.
    for _ in 0..20 {
        admin.create(&format!("{MAPS}?dryRun=All"), &map("probe", &json!({}))).await.ok();
    }
    assert!(server.connections() < 10, "connections are not reused");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_that_hangs_delays_only_its_own_requests() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let server = Webhook::start(&cluster, |path, _| match path {
        "/hang" => Box::pin(std::future::pending()),
        _ => at_once(json!({"allowed": true})),
    })
    .await;
    let short = json!({"timeoutSeconds": 2});
    let hangs = webhook("hang.example.com", &server.client("/hang"), &short);
    configure(&admin, "validating", "hang", &[hangs]).await;
    until_asked(&admin, &server).await;
    let refused = admin.create(MAPS, &map("stuck", &json!({}))).await;
    let expected = "500 InternalError: Internal error occurred: failed calling webhook \
                    \"hang.example.com\": failed to call webhook: Post \"https://127.0.0.1:";
    let text = refused.refusal();
    assert!(text.starts_with(expected), "{text}");
    assert!(text.ends_with("/hang?timeout=2s\": context deadline exceeded"), "{text}");

    // Another request is served from start to end while one waits for the webhook.
    let secrets = "/api/v1/namespaces/default/secrets";
    let patient = json!({"timeoutSeconds": 30, "rules": [{
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"],
        "resources": ["serviceaccounts"],
    }]});
    let hangs = webhook("patient.example.com", &server.client("/hang"), &patient);
    server.reviews();
    configure(&admin, "validating", "patient", &[hangs]).await;
    let stuck = async {
        let account = json!({"metadata": {"name": "stuck"}});
        // The request succeeds until the webhook takes effect.
        let accounts = "/api/v1/namespaces/default/serviceaccounts?dryRun=All";
        let is_refused = async || admin.create(accounts, &account).await.code != 201;
        eventually("the webhook applies", APPLY_MAX, is_refused).await.unwrap();
    };
    let free = async {
        let is_called = async || !server.reviews().is_empty();
        eventually("the webhook is called", APPLY_MAX, is_called).await.unwrap();
        admin.create(secrets, &json!({"metadata": {"name": "free"}})).await.ok();
    };
    tokio::select! { biased;
        () = stuck => panic!("another request waited until the webhook timed out"),
        () = free => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_requests_that_wait_for_a_webhook_take_no_place_from_others() {
    const WAITING: usize = 300;
    let cluster = Cluster::start_with(|options| {
        options.max_inflight = 10;
        options.max_mutating_inflight = 10;
    })
    .await;
    let admin = cluster.admin();
    allow(&cluster, &admin).await;
    let server = Webhook::start(&cluster, |_, _| Box::pin(std::future::pending())).await;
    let long = json!({"timeoutSeconds": 30});
    let hangs = webhook("hang.example.com", &server.client("/hang"), &long);
    configure(&admin, "validating", "hang", &[hangs]).await;
    let jane = cluster.user("jane", &[]);
    let waiting = futures::future::select_all((0..WAITING).map(|number| {
        let (jane, map) = (jane.clone(), map(&format!("m{number}"), &json!({})));
        Box::pin(async move {
            // The first ones may be written before the webhook applies.
            while jane.create(MAPS, &map).await.code == 201 {
                jane.delete(&format!("{MAPS}/{}", meta::name(&map))).await;
            }
        })
    }));
    let others = async {
        let mut asked = 0;
        while asked < WAITING {
            tokio::time::sleep(Duration::from_millis(10)).await;
            asked += server.reviews().len();
        }
        for number in 0..50 {
            let secret = json!({"metadata": {"name": format!("free{number}")}});
            jane.create("/api/v1/namespaces/default/secrets", &secret).await.ok();
            jane.get(MAPS).await.ok();
        }
    };
    tokio::select! { biased;
        _ = waiting => panic!("a request stopped waiting before the others were served"),
        () = others => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_calls_are_ignored_if_the_policy_says_so() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let server = Webhook::start(&cluster, |path, _| {
        at_once(if path == "/wrong" { json!({"patch": "!"}) } else { json!({"allowed": true}) })
    })
    .await;
    let wrong = |name: &str, policy: &str, condition: &str| {
        let conditions = json!([{"name": "c", "expression": condition}]);
        let rest = json!({"failurePolicy": policy, "matchConditions": conditions});
        webhook(name, &server.client("/wrong"), &rest)
    };
    let all = [
        wrong("open.example.com", "Ignore", "true"),
        wrong("closed.example.com", "Fail", "object.metadata.name == 'closed'"),
    ];
    configure(&admin, "validating", "wrong", &all).await;
    until_asked(&admin, &server).await;
    admin.create(MAPS, &map("open", &json!({}))).await.ok();
    assert_eq!(
        admin.create(MAPS, &map("closed", &json!({}))).await.refusal(),
        "500 InternalError: Internal error occurred: failed calling webhook \
         \"closed.example.com\": received invalid webhook response: validating webhook may not \
         return response.patch"
    );
    // Configurations themselves are exempt, so that this one can be removed.
    let configuration = format!("{GROUP}/validatingwebhookconfigurations/wrong");
    admin.delete(&configuration).await.ok();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_are_asked_again_after_later_changes() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let server = Webhook::start(&cluster, |path, request| {
        let set = |name: &str| {
            let path = format!("/data/{name}");
            patch(&json!([{"op": "add", "path": path, "value": "x"}]))
        };
        let has_late = request["object"]["data"]["late"] == "x";
        at_once(match path {
            "/early" if has_late => set("again"),
            "/late" => set("late"),
            _ => json!({"allowed": true}),
        })
    })
    .await;
    let again = json!({"reinvocationPolicy": "IfNeeded"});
    let all = [
        webhook("early.example.com", &server.client("/early"), &again),
        webhook("late.example.com", &server.client("/late"), &json!({})),
    ];
    configure(&admin, "mutating", "order", &all).await;
    until_asked(&admin, &server).await;
    let made = admin.create(MAPS, &map("a", &json!({"b": "c"}))).await.ok();
    assert_eq!(made["data"], json!({"b": "c", "late": "x", "again": "x"}));
    assert_eq!(server.reviews().len(), 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_see_custom_resources_in_the_version_of_their_rules() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    establish(&admin).await;
    let change = json!([{"op": "replace", "path": "/spec/size", "value": "L"}]);
    let server = Webhook::start(&cluster, move |_, _| at_once(patch(&change))).await;
    let rules = json!({"rules": [{
        "apiGroups": ["example.com"], "apiVersions": ["v1beta1"], "operations": ["CREATE"],
        "resources": ["shirts"],
    }]});
    let size = webhook("size.example.com", &server.client("/size"), &rules);
    configure(&admin, "mutating", "size", &[size]).await;
    let wait = Wait::new("the webhook applies", APPLY_MAX);
    loop {
        let uri = format!("{SHIRTS}?dryRun=All");
        let made = admin.create(&uri, &shirt(&json!({"size": "M"}))).await.ok();
        if let [review] = &server.reviews()[..] {
            assert_eq!(review["object"]["apiVersion"], "example.com/v1beta1");
            assert_eq!(made["apiVersion"], "example.com/v1");
            assert_eq!(made["spec"], json!({"replicas": 1, "size": "L"}));
            return cluster.stop().await;
        }
        wait.again("not yet").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn null_of_a_webhook_satisfies_a_required_field_without_a_type_and_is_not_stored() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let mut untyped = definition();
    let schema = &mut untyped["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["spec"]["properties"]["size"] =
        json!({"x-kubernetes-preserve-unknown-fields": true});
    establish_definition(&admin, &untyped).await;
    let without_size = shirt(&json!({"size": null}));
    assert_eq!(admin.create(SHIRTS, &without_size).await.code, 422);

    let change = json!([{"op": "add", "path": "/spec/size", "value": null}]);
    let server = Webhook::start(&cluster, move |_, _| at_once(patch(&change))).await;
    let rules = json!({"rules": [{
        "apiGroups": ["example.com"], "apiVersions": ["v1"], "operations": ["*"],
        "resources": ["shirts"],
    }]});
    let size = webhook("size.example.com", &server.client("/size"), &rules);
    configure(&admin, "mutating", "size", &[size]).await;
    let is_created = async || admin.create(SHIRTS, &without_size).await.code == 201;
    eventually("the webhook applies", APPLY_MAX, is_created).await.unwrap();
    let one = format!("{SHIRTS}/a");
    assert_eq!(admin.get(&one).await.ok()["spec"], json!({"replicas": 1}));
    let changed = admin.merge(&one, &json!({"spec": {"size": 5, "replicas": 2}})).await.ok();
    assert_eq!(changed["spec"], json!({"replicas": 2}));
    cluster.stop().await;
}
