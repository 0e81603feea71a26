//! Responses to creates, compared with recorded ones of Kubernetes.
//!
//! `answers/` holds one table per kind. Its first line names the path and the object that all rows
//! begin with; each other line changes that object (`with`, a merge patch) and says what must come
//! of it: `refused` (the message after "is invalid: "), or what the created object `has`, and the
//! `warnings` if there are any.
//!
//! `KONTIKI_ANSWERS` names a file of answers that another server gave: a line of JSON for each
//! creation with `path`, `request` and `code`, and the `message`, `causes`, `warnings` or `object`
//! of the answer. [`another_server_answers_the_same`] lists every difference.

use std::{collections::BTreeMap, fmt::Write};

use http::Request;
use http_body_util::{BodyExt, Full};
use kontiki_api::patch;
use kontiki_json::{Value, json};

use crate::support::{Caller, Cluster};

const TABLES: &[(&str, &str)] = &[
    ("clusterroles", include_str!("answers/clusterroles.jsonl")),
    ("configmaps", include_str!("answers/configmaps.jsonl")),
    ("cronjobs", include_str!("answers/cronjobs.jsonl")),
    ("csidrivers", include_str!("answers/csidrivers.jsonl")),
    ("daemonsets", include_str!("answers/daemonsets.jsonl")),
    ("deployments", include_str!("answers/deployments.jsonl")),
    ("endpointslices", include_str!("answers/endpointslices.jsonl")),
    ("events", include_str!("answers/events.jsonl")),
    ("flowschemas", include_str!("answers/flowschemas.jsonl")),
    ("horizontalpodautoscalers", include_str!("answers/horizontalpodautoscalers.jsonl")),
    ("ingresses", include_str!("answers/ingresses.jsonl")),
    ("jobs", include_str!("answers/jobs.jsonl")),
    ("leases", include_str!("answers/leases.jsonl")),
    ("limitranges", include_str!("answers/limitranges.jsonl")),
    ("networkpolicies", include_str!("answers/networkpolicies.jsonl")),
    ("nodes", include_str!("answers/nodes.jsonl")),
    ("persistentvolumeclaims", include_str!("answers/persistentvolumeclaims.jsonl")),
    ("persistentvolumes", include_str!("answers/persistentvolumes.jsonl")),
    ("poddisruptionbudgets", include_str!("answers/poddisruptionbudgets.jsonl")),
    ("pods", include_str!("answers/pods.jsonl")),
    ("podtemplates", include_str!("answers/podtemplates.jsonl")),
    ("priorityclasses", include_str!("answers/priorityclasses.jsonl")),
    ("replicationcontrollers", include_str!("answers/replicationcontrollers.jsonl")),
    ("resourcequotas", include_str!("answers/resourcequotas.jsonl")),
    ("rolebindings", include_str!("answers/rolebindings.jsonl")),
    ("runtimeclasses", include_str!("answers/runtimeclasses.jsonl")),
    ("serviceaccounts", include_str!("answers/serviceaccounts.jsonl")),
    ("services", include_str!("answers/services.jsonl")),
    ("statefulsets", include_str!("answers/statefulsets.jsonl")),
];

struct CreateResponse {
    code: u16,
    body: Value,
    warnings: Vec<String>,
}

async fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "t"}})).await.ok();
    let account = json!({"metadata": {"name": "default"}});
    admin.create("/api/v1/namespaces/t/serviceaccounts", &account).await.ok();
    (cluster, admin)
}

async fn create(admin: &Caller, path: &str, object: &Value) -> CreateResponse {
    let request = Request::post(format!("{path}?dryRun=All&fieldValidation=Strict"))
        .header("content-type", "application/json")
        .body(Full::new(object.to_string().into()))
        .unwrap();
    let response = admin.send(request).await;
    let code = response.status().as_u16();
    let headers = response.headers().get_all("warning").iter();
    let warnings = headers.map(|value| warning(value.to_str().unwrap())).collect();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    CreateResponse { code, body: serde_json::from_slice(&bytes).unwrap_or_default(), warnings }
}

/// The text of `299 - "TEXT"`.
fn warning(header: &str) -> String {
    let text =
        header.split_once('"').map_or("", |(_, text)| text.strip_suffix('"').unwrap_or(text));
    text.replace("\\\"", "\"").replace("\\\\", "\\")
}

/// Normalizes random values and times.
fn normalize(value: &mut Value, uid: &str) {
    match value {
        Value::String(text) if !uid.is_empty() && text == uid => *text = "UID".into(),
        Value::String(text) if text.starts_with("kube-api-access-") => {
            *text = "kube-api-access-XXXXX".into();
        }
        Value::Array(items) => {
            // One distribution of Kubernetes adds a certificate of its own.
            items.retain(|item| item["configMap"]["name"] != "openshift-service-ca.crt");
            items.iter_mut().for_each(|item| normalize(item, uid));
        }
        Value::Object(fields) => {
            let drawn = ["clusterIP", "clusterIPs", "healthCheckNodePort", "nodePort", "uid"];
            let times = ["creationTimestamp", "lastPhaseTransitionTime", "lastTransitionTime"];
            for field in drawn.into_iter().chain(times).chain(["managedFields"]) {
                fields.shift_remove(field);
            }
            fields.values_mut().for_each(|field| normalize(field, uid));
        }
        _ => {}
    }
}

/// The differences of two values; with `partly`, additional fields are ignored.
fn differences(at: &str, expected: &Value, found: &Value, partly: bool, out: &mut Vec<String>) {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => {
            for (key, value) in expected {
                let found = found.get(key).unwrap_or(&Value::Null);
                differences(&format!("{at}.{key}"), value, found, partly, out);
            }
            let more = found.iter().filter(|(key, _)| !partly && !expected.contains_key(key));
            out.extend(more.map(|(key, value)| format!("{at}.{key}: not expected: {value}")));
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
                differences(&format!("{at}[{index}]"), expected, found, partly, out);
            }
        }
        _ if expected != found => out.push(format!("{at}: expected {expected}, found {found}")),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_responses_match_tables() {
    let (cluster, admin) = start().await;
    let mut wrong = String::new();
    for (name, table) in TABLES {
        let mut rows = table.lines().map(|line| {
            serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{line}: {error}"))
        });
        let first = rows.next().unwrap();
        let path = first["path"].as_str().unwrap();
        for row in rows {
            let mut object = first["object"].clone();
            patch::merge(&mut object, &row["with"]);
            let outcome = create(&admin, path, &object).await;
            for found in compare_row(&row, outcome) {
                writeln!(wrong, "{name}: {}\n    {found}", row["with"]).unwrap();
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    cluster.stop().await;
}

fn compare_row(row: &Value, outcome: CreateResponse) -> Vec<String> {
    let mut wrong = Vec::new();
    let message = outcome.body["message"].as_str().unwrap_or_default();
    let refused = message.split_once(" is invalid: ").map_or(message, |(_, what)| what);
    let expected = row["refused"].as_str().unwrap_or_default();
    if refused != expected {
        wrong.push(format!("expected {expected:?}, found {refused:?}"));
    }
    let warnings = row.get("warnings").cloned().unwrap_or_else(|| json!([]));
    differences("warnings", &warnings, &json!(outcome.warnings), false, &mut wrong);
    let mut object = outcome.body;
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    normalize(&mut object, &uid);
    if let Some(expected) = row.get("has") {
        differences("", expected, &object, true, &mut wrong);
    }
    wrong
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_server_answers_the_same() {
    let Some(file) = std::env::var_os("KONTIKI_ANSWERS") else {
        println!("KONTIKI_ANSWERS names no file of answers");
        return;
    };
    let answers = std::fs::read_to_string(file).unwrap();
    let (cluster, admin) = start().await;
    let mut agreed: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut report = String::new();
    for (number, line) in answers.lines().enumerate() {
        let row: Value = serde_json::from_str(line).unwrap();
        let path = row["path"].as_str().unwrap();
        let outcome = create(&admin, path, &row["request"]).await;
        let wrong = compare(&row, outcome);
        let resource = path.rsplit('/').next().unwrap_or_default().to_owned();
        let counts = agreed.entry(resource.clone()).or_default();
        counts.0 += usize::from(wrong.is_empty());
        counts.1 += 1;
        if !wrong.is_empty() {
            writeln!(report, "{} {resource} {}", number + 1, row["request"]).unwrap();
            wrong.iter().for_each(|wrong| writeln!(report, "    {wrong}").unwrap());
        }
    }
    println!("{report}");
    for (resource, (same, all)) in &agreed {
        println!("{resource}: {same} of {all} agree");
    }
    cluster.stop().await;
    assert!(report.is_empty(), "there are differences");
}

fn compare(row: &Value, outcome: CreateResponse) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut body = outcome.body;
    differences("code", &row["code"], &json!(outcome.code), false, &mut wrong);
    let warnings = row.get("warnings").cloned().unwrap_or_else(|| json!([]));
    differences("warnings", &warnings, &json!(outcome.warnings), false, &mut wrong);
    if let Some(message) = row.get("message") {
        differences("message", message, &body["message"], false, &mut wrong);
        if let Some(causes) = row.get("causes") {
            differences("causes", causes, &body["details"]["causes"], false, &mut wrong);
        }
        return wrong;
    }
    let mut object = row["object"].clone();
    let uid = body["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    for object in [&mut object, &mut body] {
        normalize(object, &uid);
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.shift_remove("namespace");
        }
    }
    differences("", &object, &body, false, &mut wrong);
    wrong
}
