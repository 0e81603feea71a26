//! What `cluster-info` contains.

use kontiki_json::{Value, json};

use super::*;
use crate::{
    cluster_cache::Kind,
    testing::{Fake, context},
};

/// Runs the controller, and returns the data of the ConfigMap.
fn publish(fake: &mut Fake, virtual_address: Option<&str>) -> Value {
    let keys = ClusterKeys { root_ca: "CA".to_owned(), ..ClusterKeys::default() };
    let virtual_address = virtual_address.map(|address| address.parse().unwrap());
    let signer = BootstrapSigner { keys: watch::channel(keys).1, virtual_address };
    let key = Key::new(PUBLIC_NAMESPACE, CLUSTER_INFO);
    fake.apply(signer.plan(&fake.cache, &key, context()), |_| {});
    assert!(signer.plan(&fake.cache, &key, context()).is_idle());
    fake.get(Kind::ConfigMap, &key).unwrap()["data"].clone()
}

#[test]
fn the_address_changes_only_when_its_server_is_gone() {
    let mut fake = Fake::new("");
    let rows = [
        ("fd99::2", None, "[fd99::2]:6443"),
        ("fd99::1 fd99::2", None, "[fd99::2]:6443"),
        ("fd99::1", None, "[fd99::1]:6443"),
        ("", None, "[fd99::1]:6443"),
        ("fd99::1", Some("10.99.0.9:443"), "10.99.0.9:443"),
    ];
    for (servers, virtual_address, expected) in rows {
        let endpoints: Value =
            servers.split_whitespace().map(|address| json!({"addresses": [address]})).collect();
        let slice = json!({"endpoints": endpoints, "ports": [{"port": 6443}]});
        fake.add(&format!("slice kubernetes service=kubernetes {slice}"));
        let data = publish(&mut fake, virtual_address);
        let end = format!("data: Q0E=\n    server: https://{expected}\n");
        assert!(data[KUBECONFIG].as_str().unwrap().ends_with(&end), "{data}");
    }
}

#[test]
fn a_users_kubeconfig_is_kept_and_signed_by_the_tokens_that_may_sign() {
    let map = json!({"data": {"kubeconfig": "mine", "jws-kubeconfig-erased": "old"}});
    let mut fake = Fake::new(&format!("ConfigMap cluster-info namespace=kube-public {map}"));
    let tokens = [
        ("abcdef", "abcdef", "true", 2040),
        ("nosign", "nosign", "false", 2040),
        ("lapsed", "lapsed", "true", 2020),
        ("wrong1", "wrong2", "true", 2040),
    ];
    for (name, id, may_sign, year) in tokens {
        let token = json!({"type": "bootstrap.kubernetes.io/token", "data": {
            "token-id": STANDARD.encode(id),
            "token-secret": STANDARD.encode("0123456789abcdef"),
            "usage-bootstrap-signing": STANDARD.encode(may_sign),
            "expiration": STANDARD.encode(format!("{year}-01-01T00:00:00Z")),
        }});
        fake.add(&format!("Secret bootstrap-token-{name} namespace=kube-system {token}"));
    }
    let signature =
        "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..PcUlS4GJ1Ggia-cpNqB8Vso5hRl9QSwON9VRlKplrMs";
    let expected = json!({"jws-kubeconfig-abcdef": signature, "kubeconfig": "mine"});
    assert_eq!(publish(&mut fake, Some("10.99.0.9:443")), expected);
}
