//! The annotations that restrict access, from an Ingress to real requests.

pub(super) mod basic;
pub(super) mod certificates;
pub(super) mod classes;
pub(super) mod external;
mod named;
mod paths;
mod routes;
pub(super) mod snippets;
pub(super) mod sources;
mod trailers;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use kontiki_json::{Value, json};

use super::world::{Reply, World, echo, get, ingress, pod};

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// The header of `alice:secret`.
const ALICE: (&str, &str) = ("authorization", "Basic YWxpY2U6c2VjcmV0");

const PASSWORD: [(&str, &str); 2] = [("auth-type", "basic"), ("auth-secret", "users")];

/// Starts a proxy with an annotated Ingress from `shop.example` to an echo pod. Tests set the
/// client address in `X-Forwarded-For`.
async fn shop(annotations: Pairs<'_>) -> World {
    let world = World::with(|options| {
        options.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
        options.external_names = true;
    })
    .await;
    world.service("web", &[pod(echo).await]).await;
    annotate(&world, annotations).await;
    world
}

async fn annotate(world: &World, annotations: Pairs<'_>) {
    world.apply(annotated(ingress("shop", "shop.example", "/", "web"), annotations)).await;
}

/// Another Ingress for the host and pod of [`shop`].
fn rule(name: &str, kind: &str, path: &str, annotations: Pairs<'_>) -> Value {
    let mut object = annotated(ingress(name, "shop.example", path, "web"), annotations);
    object["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!(kind);
    object
}

fn annotated(mut ingress: Value, annotations: Pairs<'_>) -> Value {
    let mut all = json!({});
    for (name, value) in annotations {
        all[format!("nginx.ingress.kubernetes.io/{name}").as_str()] = json!(*value);
    }
    ingress["metadata"]["annotations"] = all;
    ingress
}

fn secret(name: &str, entries: Pairs<'_>) -> Value {
    let mut data = json!({});
    for (key, value) in entries {
        data[*key] = json!(BASE64_STANDARD.encode(value));
    }
    json!({"kind": "Secret", "metadata": {"name": name}, "data": data})
}

async fn ask(world: &World, path: &str, headers: Pairs<'_>) -> Reply {
    let mut request = get(path);
    for (name, value) in headers {
        let name: http::HeaderName = name.parse().unwrap();
        request.headers_mut().insert(name, value.as_bytes().try_into().unwrap());
    }
    world.send(request).await
}

async fn status(world: &World, headers: Pairs<'_>) -> u16 {
    ask(world, "/", headers).await.0.as_u16()
}

fn from(address: &str) -> (&str, &str) {
    ("x-forwarded-for", address)
}

#[track_caller]
fn assert_lines(echoed: &str, expected: &[&str]) {
    for line in expected {
        assert!(echoed.lines().any(|actual| actual == *line), "{line:?} is not in:\n{echoed}");
    }
}
