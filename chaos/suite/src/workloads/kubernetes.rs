//! Requests and watches on the Kubernetes API. A key is a ConfigMap or a custom resource.

use anyhow::Result;
use http::Method;
use http_body_util::BodyExt;
use kontiki_client::{Error, client::escape};
use kontiki_json::{Value, json};

use super::watchers::{End, Session};
use crate::{
    history::{Api, Item, Items, Outcome, Request},
    testbed::{Testbed, bounded},
};

pub(super) fn collection(api: Api) -> &'static str {
    match api {
        Api::CustomResources => "/apis/chaos.kontiki.dev/v1/namespaces/chaos/registers",
        _ => "/api/v1/namespaces/chaos/configmaps",
    }
}

pub(super) async fn execute(
    testbed: &Testbed,
    api: Api,
    server: &str,
    request: &Request,
) -> Result<Outcome> {
    send(testbed, api, server, request).await.or_else(|error| {
        let Some(Error::Api { code, .. }) = error.downcast_ref() else { return Err(error) };
        match code {
            404 if matches!(request, Request::Get { .. }) => Ok(Outcome::Found(None)),
            404 | 409 if request.expected().is_some() => Ok(Outcome::Conflict),
            // Agents repeat a request on another server after a 503.
            400..500 | 503 => Ok(Outcome::Refused(format!("{code}: {error}"))),
            _ => Err(error),
        }
    })
}

async fn send(testbed: &Testbed, api: Api, server: &str, request: &Request) -> Result<Outcome> {
    let all = collection(api);
    let key = request.keys().first().map_or("", String::as_str);
    let one = format!("{all}/{key}");
    let reply = match request {
        Request::Get { .. } => {
            return Ok(Outcome::Found(Some(item(&testbed.get_json(server, &one).await?))));
        }
        Request::List => return list(testbed, server, &format!("{all}?limit=3")).await,
        Request::StaleList => {
            return list(testbed, server, &format!("{all}?resourceVersion=0")).await;
        }
        Request::Put { value, .. } => {
            testbed.apply(server, &one, &object(api, key, *value)).await?
        }
        Request::Swap { expected: 0, value, .. } => {
            testbed.send(server, Method::POST, all, &object(api, key, *value)).await?
        }
        Request::Swap { expected, value, .. } => {
            let mut object = object(api, key, *value);
            object["metadata"]["resourceVersion"] = expected.to_string().into();
            testbed.send(server, Method::PUT, &one, &object).await?
        }
        Request::Delete { expected, .. } => {
            let options = json!({ "preconditions": { "resourceVersion": expected.to_string() } });
            return Ok(Outcome::Written(
                testbed.send(server, Method::DELETE, &one, &options).await?.revision,
            ));
        }
    };
    Ok(Outcome::Written(item(&serde_json::from_slice(&reply.body)?).revision))
}

/// All pages of a list.
async fn list(testbed: &Testbed, server: &str, path: &str) -> Result<Outcome> {
    let path = format!("{path}&labelSelector=register");
    let mut page = testbed.get_json(server, &path).await?;
    let (revision, mut items) = (item(&page).revision, Items::new());
    loop {
        items.extend(
            page["items"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|object| (name(object), item(object))),
        );
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(Outcome::Listed(revision, items)),
            Some(token) => {
                page =
                    testbed.get_json(server, &format!("{path}&continue={}", escape(token))).await?
            }
        }
    }
}

pub(super) async fn watch(api: Api, session: &mut Session<'_>) -> Result<End> {
    let path = format!(
        "{}?watch=true&labelSelector=register&allowWatchBookmarks=true&resourceVersion={}&timeoutSeconds={}",
        collection(api),
        session.position,
        session.duration.as_secs()
    );
    let client = session.testbed.kubernetes(session.server, session.connection)?;
    let mut body = match bounded(client.stream(&path)).await {
        Err(error) if error.downcast_ref().is_some_and(Error::is_expired) => {
            return Ok(End::Compacted);
        }
        other => other?,
    };
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(buffer.drain(..=end).as_slice())?;
            let object = &event["object"];
            let Item { value, revision } = item(object);
            let events = match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => vec![(name(object), Some(value))],
                Some("DELETED") => vec![(name(object), None)],
                Some("BOOKMARK") => Vec::new(),
                _ if object["code"] == 410 => return Ok(End::Compacted),
                _ => return Ok(End::Closed),
            };
            session.deliver(revision, events);
        }
    }
    Ok(End::Closed)
}

fn object(api: Api, key: &str, value: u64) -> Value {
    let (version, kind) = match api {
        Api::CustomResources => ("chaos.kontiki.dev/v1", "Register"),
        _ => ("v1", "ConfigMap"),
    };
    json!({
        "apiVersion": version,
        "kind": kind,
        "metadata": { "name": key, "labels": { "register": "" } },
        "data": { "value": value.to_string() },
    })
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap_or_default().to_owned()
}

/// A damaged value becomes 0, which no client writes.
fn item(object: &Value) -> Item {
    let number = |text: &Value| text.as_str().and_then(|text| text.parse().ok()).unwrap_or(0);
    Item {
        value: number(&object["data"]["value"]),
        revision: number(&object["metadata"]["resourceVersion"]),
    }
}
