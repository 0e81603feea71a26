//! When the Service `kube-dns` exists, and whose it is.

use kontiki_json::Value;

use super::*;
use crate::{
    cluster_cache::Kind,
    testing::{Fake, context},
};

const ADDRESS: &str = "10.43.0.10";

fn controller(addresses: &[&str], is_allowed: bool) -> DnsServiceController {
    DnsServiceController::new(&Options {
        dns_addresses: addresses.iter().map(|text| text.parse().unwrap()).collect(),
        service_cluster_ip_ranges: ["10.43.0.0/16", "fd43::/112"]
            .map(|text| text.parse().unwrap())
            .into(),
        dns_service_gate: VersionGate::new(move || is_allowed),
        ..Options::default()
    })
}

fn own(fake: &Fake) -> Value {
    fake.get(Kind::Service, &Key::new(NAMESPACE, NAME)).cloned().unwrap_or_default()
}

/// Runs the controller until it is idle, and returns the reasons of its Events.
fn settle(controller: &DnsServiceController, fake: &mut Fake) -> Vec<&'static str> {
    let plan = |fake: &Fake| controller.plan(&fake.cache, &Key::new(NAMESPACE, NAME), context());
    let mut reasons = Vec::new();
    for _ in 0..2 {
        let plan = plan(fake);
        let notes = plan.actions().filter_map(|action| action.on_success.as_ref());
        reasons.extend(notes.map(|note| note.reason));
        fake.apply(plan, |_| {});
    }
    assert!(plan(fake).is_idle());
    reasons.extend(plan(fake).lasting.iter().map(|note| note.reason));
    reasons
}

#[test]
fn the_service_follows_the_cluster_version_and_the_settings() {
    let mut fake = Fake::new("");
    for (addresses, is_allowed, expected) in [
        (&[ADDRESS][..], false, json!(null)),
        (&[ADDRESS], true, json!([ADDRESS])),
        (&["fd43::a", ADDRESS, "10.43.0.11"], true, json!([ADDRESS, "fd43::a"])),
        (&[], true, json!(null)),
    ] {
        assert_eq!(settle(&controller(addresses, is_allowed), &mut fake), [""; 0]);
        assert_eq!(own(&fake)["spec"]["clusterIPs"], expected);
    }
}

#[test]
fn the_service_is_gone_while_another_one_has_its_address() {
    let controller = controller(&[ADDRESS], true);
    let mut fake = Fake::new("");
    for (namespace, protocol, expected) in [
        (NAMESPACE, "UDP", &["DnsYielded"][..]),
        (NAMESPACE, "TCP", &["DnsAddressInUse"]),
        ("shop", "UDP", &["DnsAddressInUse"]),
    ] {
        settle(&controller, &mut fake);
        assert!(own(&fake).is_object());
        let rival = json!({
            "metadata": {"namespace": namespace, "name": "coredns", "uid": "rival"},
            "spec": {"clusterIPs": [ADDRESS], "ports": [{"port": 53, "protocol": protocol}]},
        });
        fake.put(Kind::Service, rival);
        assert_eq!(settle(&controller, &mut fake), expected);
        assert!(own(&fake).is_null());
        fake.remove(Kind::Service, &Key::new(namespace, "coredns"));
    }
}

#[test]
fn the_service_is_left_to_whoever_gives_it_a_selector() {
    let mut fake = Fake::new("");
    settle(&controller(&[ADDRESS], true), &mut fake);
    let mut applied = own(&fake);
    applied["spec"]["selector"] = json!({"k8s-app": "kube-dns"});
    fake.put(Kind::Service, applied);
    assert_eq!(settle(&controller(&[ADDRESS], true), &mut fake), ["DnsYielded"]);
    settle(&controller(&[], true), &mut fake);
    assert_eq!(own(&fake)["metadata"]["labels"], json!({"k8s-app": "kube-dns"}));
}
