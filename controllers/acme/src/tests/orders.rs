//! Orders that reach the authority.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use kontiki_base::tls::{self, ClientCertificates, Roots};
use kontiki_fake_api::Error;
use kontiki_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::world::{CHALLENGES, World, asking, gateway, https, ingress, secret};
use crate::{requests::Request, secret::lifetime};

const DAY: u64 = 24 * 3600;

#[tokio::test]
async fn the_next_leader_renews_with_the_same_account() {
    let mut world = World::with_pebble(7).await;
    let hosts = ["shop.example", "www.shop.example"];
    world.put("ingresses", ingress("shop", 2020, &hosts));
    world.elect();
    let first = world.certificate("shop", None).await;
    let account = world.state().account_key().await.unwrap();
    world.event("shop", "CertificateIssued").await;

    world.elect();
    let second = world.certificate("shop", Some(&first)).await;
    second.check().unwrap();
    let hosts = hosts.map(|host| (host.to_owned(), [].into())).into();
    let request = Request { hosts, ..Request::default() };
    let [old, new] =
        [&first, &second].map(|identity| lifetime(&identity.chain_pem, &request).unwrap());
    assert!(old.renewal <= jiff::Timestamp::now() && old.end < new.end);
    assert_ne!(first.key_pem, second.key_pem);
    let p256_in_pkcs8 = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEH";
    assert!(first.key_pem.contains(p256_in_pkcs8), "the key is of another kind");
    assert_eq!(world.state().account_key().await.unwrap(), account);
    assert_eq!(world.api.get(&secret("shop")).unwrap()["type"], "kubernetes.io/tls");
    assert!(world.api.get(CHALLENGES).unwrap()["data"].is_null());
    assert_eq!(world.orders().await, 2);
}

#[tokio::test]
async fn a_gateway_and_its_set_get_certificates_after_an_interrupted_order() {
    let mut world = World::with_pebble(DAY).await;
    let mut edge = gateway("infra", 2020, "shop.example");
    edge["spec"]["allowedListeners"] = json!({"namespaces": {"from": "All"}});
    world.put("gateways", edge);
    let parent = json!({"namespace": "infra", "name": "web"});
    let route = json!({"parentRefs": [(parent.clone())], "hostnames": ["shop.example"]});
    world.put("httproutes", asking("shop", 2019, &route));
    let set = json!({"parentRef": parent, "listeners": [(https("blog.example"))]});
    world.put("listenersets", asking("blog", 2021, &set));
    world.is_stalled.store(true, Relaxed);
    world.elect();
    let published = world.api.wait("a challenge", |api| api.get(CHALLENGES)).await;
    assert!(published.to_string().contains(" infra/web/http\""), "{published}");

    world.elect();
    world.is_stalled.store(false, Relaxed);
    world.certificate("infra", None).await;
    world.certificate("blog", None).await;
    assert_eq!(world.orders().await, 3);
}

#[tokio::test]
async fn the_next_leader_waits_after_a_failure() {
    let mut world = World::with_pebble(DAY).await;
    world.put("ingresses", ingress("shop", 2020, &["elsewhere.example"]));
    world.elect();
    let message = world.event("shop", "OrderFailed").await;
    assert!(message.contains("validate elsewhere.example") && message.contains("404"), "{message}");
    let metrics = prometheus::TextEncoder.encode_to_string(&prometheus::gather()).unwrap();
    let failed = metrics.split_once("kontiki_acme_orders_total{result=\"failed\"} ").unwrap().1;
    assert!(!failed.starts_with('0'));

    world.elect();
    assert_eq!(world.event("shop", "OrderFailed").await, message);
    assert_eq!(world.orders().await, 1);
}

#[tokio::test]
async fn the_next_leader_respects_retry_after() {
    let mut world = World::new();
    let listener = TcpListener::bind(world.address).await.unwrap();
    let roots = Roots { pem: world.identity.chain_pem.clone() };
    let config = tls::server_config(&world.identity, &roots, ClientCertificates::Optional, &[]);
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.elect();
    let stream = listener.accept().await.unwrap().0;
    let mut stream = config.unwrap().accept(stream).await.unwrap();
    stream.read_u8().await.unwrap();
    let response = "HTTP/1.1 429 Too Many\r\nretry-after: 86400\r\ncontent-length: 0\r\n\r\n";
    stream.write_all(response.as_bytes()).await.unwrap();
    let failed = world.event("shop", "OrderFailed").await;
    let next: jiff::Timestamp = failed.rsplit(' ').next().unwrap().parse().unwrap();
    assert_eq!(next.duration_since(jiff::Timestamp::now()).as_hours(), 23, "{failed}");

    world.put("ingresses", ingress("blog", 2020, &["blog.example"]));
    world.elect();
    assert!(world.event("blog", "OrderDelayed").await.ends_with(&next.to_string()));
    assert_eq!(world.orders().await, 1);
}

#[tokio::test]
async fn a_refused_write_costs_no_second_order() {
    let mut world = World::with_pebble(DAY).await;
    let is_full = Arc::new(AtomicBool::new(true));
    let quota = is_full.clone();
    world.api.intercept(move |request, _| {
        let writes = request.is_write() && request.path.contains("/shop/secrets");
        (writes && quota.load(Relaxed)).then_some(Err(Error::new(403, "Forbidden", "quota")))
    });
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.elect();
    assert!(world.event("shop", "SecretNotWritten").await.contains("quota"));
    is_full.store(false, Relaxed);
    world.put("ingresses", ingress("shop", 2021, &["shop.example"]));
    world.certificate("shop", None).await;
    assert_eq!(world.orders().await, 1);
}

#[tokio::test]
async fn a_secret_that_appears_during_the_order_stays() {
    let mut world = World::with_pebble(DAY).await;
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.elect();
    world.api.wait("a challenge", |api| api.get(CHALLENGES)).await;
    world.api.put(&secret("shop"), json!({"metadata": {"name": "tls"}, "data": {"a": "Yg=="}}));
    world.event("shop", "SecretNotWritten").await;
    assert_eq!(world.api.get(&secret("shop")).unwrap()["data"], json!({"a": "Yg=="}));
}

#[tokio::test]
async fn hosts_and_secrets_stay_with_their_holders() {
    let mut world = World::with_pebble(DAY).await;
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.elect();
    let first = world.certificate("shop", None).await;

    world.put("ingresses", ingress("older", 2010, &["shop.example"]));
    world.put("ingresses", ingress("shop", 2020, &["shop.example", "new.example"]));
    world.elect();
    world.event("older", "HostInUse").await;
    world.certificate("shop", Some(&first)).await;

    let mut replaced = world.api.get(&secret("shop")).unwrap();
    replaced["data"]["tls.crt"] = json!("Ym91Z2h0");
    world.put("secrets", replaced);
    world.elect();
    world.event("shop", "SecretInUse").await;
    assert_eq!(world.orders().await, 2);
}
