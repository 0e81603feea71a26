//! Plans for IPAddresses and ServiceCIDRs.

use expect_test::{Expect, expect};

use super::{AddressController, ranges};
use crate::{
    cluster_cache::{Key, Kind},
    controller::Controller,
    testing::{self, Fake, context, key, now},
};

const SERVICE: &str =
    r#"service web ports=http:80:8080 {"spec": {"clusterIPs": ["10.43.0.7", "fd00::7"]}}"#;

fn address(name: &str, service: &str) -> String {
    format!(
        r#"IPAddress {name} labels=ipaddress.kubernetes.io/managed-by:ipallocator.k8s.io {{"spec": {{"parentRef": {{"resource": "services", "namespace": "default", "name": "{service}"}}}}}}"#
    )
}

fn check(cache: &str, key: &Key, expected: &Expect) {
    testing::check(&AddressController.plan(&testing::cache(cache), key, context()), expected);
}

#[test]
fn every_cluster_ip_has_an_ip_address_object() {
    let mut fake = Fake::new(SERVICE);
    let first = AddressController.plan(&fake.cache, &key("web"), context());
    fake.apply(first, |_| {});
    let found = fake.list(Kind::IPAddress);
    assert_eq!(found.len(), 2);
    assert_eq!(found[0]["metadata"]["labels"]["ipaddress.kubernetes.io/ip-family"], "IPv4");
    assert_eq!(found[1]["metadata"]["labels"]["ipaddress.kubernetes.io/ip-family"], "IPv6");
    assert_eq!(found[0]["spec"]["parentRef"]["name"], "web");
    assert!(AddressController.plan(&fake.cache, &key("web"), context()).is_idle());
    let kept = AddressController.plan(&fake.cache, &Key::new("", "10.43.0.7"), context());
    testing::check(&kept, &expect!["because its Service has the address"]);
    fake.remove(Kind::Service, &key("web"));
    let gone = AddressController.plan(&fake.cache, &Key::new("", "10.43.0.7"), context());
    testing::check(&gone, &expect!["delete IPAddress 10.43.0.7"]);
}

#[test]
fn address_of_another_service_is_checked_again() {
    let cache =
        format!("{SERVICE}\n{}\n{}", address("10.43.0.7", "old"), address("fd00::7", "web"));
    check(
        &cache,
        &key("web"),
        &expect![[r#"
            because 10.43.0.7 still names default/old
            recheck after 1 s"#]],
    );
    check(&cache, &Key::new("", "10.43.0.7"), &expect!["delete IPAddress 10.43.0.7"]);
}

#[test]
fn unmanaged_addresses_are_not_deleted() {
    check(
        r#"IPAddress 10.43.0.9 {"spec": {"parentRef": {"resource": "gateways", "name": "g"}}}"#,
        &Key::new("", "10.43.0.9"),
        &expect!["because it is managed by another controller"],
    );
}

fn range(cache: &str, expected: &Expect) {
    let plan = ranges::plan(&testing::cache(cache), &Key::new("", "r"), now());
    testing::check(&plan, expected);
}

#[test]
fn new_range_gets_its_finalizer_and_becomes_ready() {
    range(
        r#"ServiceCIDR r {"spec": {"cidrs": ["10.44.0.0/24"]}}"#,
        &expect![
            "patch ServiceCIDR r {metadata:{finalizers:[networking.k8s.io/service-cidr-finalizer]}}"
        ],
    );
    range(
        r#"ServiceCIDR r finalizers=networking.k8s.io/service-cidr-finalizer {"spec": {"cidrs": ["10.44.0.0/24"]}}"#,
        &expect![
            "status ServiceCIDR r {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:Kubernetes Service CIDR is ready reason: status:True type:Ready}]}}"
        ],
    );
}

#[test]
fn range_is_deleted_when_no_address_depends_on_it() {
    let leaving = r#"ServiceCIDR r finalizers=networking.k8s.io/service-cidr-finalizer {"metadata": {}, "spec": {"cidrs": ["10.44.0.0/24"]}}"#;
    let leaving = leaving.replace("r finalizers", "r deleting finalizers");
    range(
        &format!("{leaving}\n{}", address("10.44.0.7", "web")),
        &expect![[r#"
            status ServiceCIDR r {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR reason:Terminating status:False type:Ready}]}}
            because allocated addresses depend on it"#]],
    );
    let other = r#"ServiceCIDR other {"spec": {"cidrs": ["10.44.0.0/16"]}}"#;
    range(
        &format!("{leaving}\n{other}\n{}", address("10.44.0.7", "web")),
        &expect![[r#"
            because API servers may still allocate from it
            recheck after 9 s"#]],
    );
    let mut fake = Fake::new(&leaving);
    let mut object = fake.get(Kind::ServiceCIDR, &Key::new("", "r")).unwrap().clone();
    object["metadata"]["deletionTimestamp"] = testing::age(11);
    fake.put(Kind::ServiceCIDR, object);
    let plan = ranges::plan(&fake.cache, &Key::new("", "r"), now());
    testing::check(&plan, &expect!["patch ServiceCIDR r {metadata:{finalizers:[]}}"]);
}
