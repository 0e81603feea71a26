//! Secrets that exist before an order.

use base64::{Engine, prelude::BASE64_STANDARD};
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::Identity,
};
use kontiki_client::ObjectKey;
use kontiki_json::json;

use super::world::{Plural, World, ingress, secret};

const DAY: u64 = 24 * 3600;

#[tokio::test]
async fn an_empty_secret_is_filled_and_a_damaged_one_is_mended() {
    let mut world = World::with_pebble(DAY).await;
    let data = json!({"tls.crt": "", "tls.key": ""});
    world.api.put(&secret("shop"), json!({"metadata": {"name": "tls"}, "data": data}));
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.elect();
    let mut last = world.certificate("shop", None).await;
    for key in ["tls.key", "tls.crt"] {
        let mut damaged = world.api.get(&secret("shop")).unwrap();
        damaged["data"][key] = json!("");
        world.put("secrets", damaged);
        last = world.certificate("shop", Some(&last)).await;
    }
    assert_eq!(world.orders().await, 3);
}

/// Creates a TLS Secret with cert-manager's annotation, and returns its certificate and key.
fn put_managed(world: &World, namespace: &str, hosts: &[&str]) -> Identity {
    let hosts = hosts.iter().map(ToString::to_string).collect();
    let request = CertificateRequest::serving("old", hosts, vec![], Usage::Server);
    let identity = Authority::generate("other").unwrap().issue(&request).unwrap();
    let [chain, key] =
        [&identity.chain_pem, &identity.key_pem].map(|pem| BASE64_STANDARD.encode(pem));
    let metadata =
        json!({"name": "tls", "annotations": {"cert-manager.io/certificate-name": "old"}});
    let data =
        json!({"tls.crt": chain, "tls.key": key, "tls-combined.pem": "b2xk", "key.der": "b2xk"});
    world.api.put(&secret(namespace), json!({"metadata": metadata, "data": data}));
    identity
}

#[tokio::test]
async fn a_secret_of_cert_manager_is_taken_over_once_it_has_let_go() {
    let mut world = World::with_pebble(DAY).await;
    let old = put_managed(&world, "shop", &["shop.example"]);
    put_managed(&world, "blog", &["blog.example", "other.example"]);
    put_managed(&world, "java", &["java.example"]);
    let mut with_keystore = world.api.get(&secret("java")).unwrap();
    with_keystore["data"]["keystore.p12"] = json!("b2xk");
    world.api.put(&secret("java"), with_keystore);
    world.put("ingresses", ingress("java", 2020, &["java.example"]));
    world.put("certificates", json!({"metadata": {"namespace": "shop", "name": "old"}}));
    world.put("ingresses", ingress("shop", 2020, &["shop.example"]));
    world.put("ingresses", ingress("blog", 2020, &["blog.example"]));
    world.elect();
    assert!(world.event("shop", "SecretInUse").await.contains("delete certificate old -n shop"));
    assert!(world.event("blog", "SecretInUse").await.contains("other names"));
    assert!(world.event("java", "SecretInUse").await.contains("cannot renew its keystore.p12"));
    assert_eq!(world.orders().await, 0);

    let uid = world.api.get(&secret("shop")).unwrap()["metadata"]["uid"].clone();
    world.api.with(|all| all.remove(Plural("certificates"), &ObjectKey::new("shop", "old")));
    world.elect();
    let Identity { chain_pem, key_pem } = world.certificate("shop", Some(&old)).await;
    let stored = world.api.get(&secret("shop")).unwrap();
    assert_eq!(stored["metadata"]["uid"], uid);
    let combined = BASE64_STANDARD.encode(format!("{key_pem}\n{chain_pem}"));
    assert_eq!(stored["data"]["tls-combined.pem"], combined.as_str());
    let key_base64: String = key_pem.lines().filter(|line| !line.starts_with('-')).collect();
    assert_eq!(stored["data"]["key.der"], key_base64.as_str());
}
