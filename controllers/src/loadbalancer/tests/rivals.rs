//! Another controller wants the same Services.

use std::time::Duration;

use kontiki_json::{Value, json};

use super::*;
use crate::cluster_cache::{Change, Delta};

/// Does something to the Service `web`, and tells the controller of the change.
fn observed(controller: &LoadBalancerController, fake: &mut Fake, act: impl FnOnce(&mut Fake)) {
    let old = fake.cache.services.get(&key("web")).unwrap().clone();
    act(fake);
    let new = fake.cache.services.get(&key("web")).unwrap();
    let change = Change::Service(Delta { old: Some(&*old), new: Some(&**new) });
    controller.wake(&fake.cache, &change, &mut Keys::new());
}

fn web(fake: &Fake) -> Value {
    fake.get(Kind::Service, &key("web")).unwrap().clone()
}

fn served() -> Fake {
    check(&[], &[node("a", 1, ""), balancer("web", "ports=a:80", "")], &expect!["web 10.99.0.1"])
}

fn write_address(fake: &mut Fake) {
    let mut service = web(fake);
    service["status"]["loadBalancer"] = json!({"ingress": [{"ip": "192.0.2.240"}]});
    fake.put(Kind::Service, service);
}

fn clear_address(fake: &mut Fake) {
    let mut service = web(fake);
    service["status"]["loadBalancer"] = json!({});
    fake.put(Kind::Service, service);
}

#[test]
fn address_of_another_writer_stays() {
    let controller = controller(&[]);
    let mut fake = served();
    observed(&controller, &mut fake, write_address);
    controller.begin_term();
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web 10.99.0.1", "the last leader may have had another pool");

    observed(&controller, &mut fake, write_address);
    testing::check(
        &controller.plan(&fake.cache, &key("web"), context()),
        &expect![[r#"
        patch Service web {metadata:{annotations:{kontiki.dev/load-balancer:null kontiki.dev/other-load-balancer:true} finalizers:[]}}
          LeftToOtherController: Kontiki leaves this Service to another controller: it was given another address"#]],
    );
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web 192.0.2.240");

    fake.add(&balancer("young", "ports=a:81 age=4", ""));
    fake.add(&balancer("waited", "ports=a:82 age=5", ""));
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "waited 10.99.0.1\nweb 192.0.2.240\nyoung");
}

#[tokio::test(start_paused = true)]
async fn address_that_is_removed_three_times_in_a_row_stays_away() {
    let controller = controller(&[]);
    let mut fake = served();
    for (pause, is_restored) in [(0, true), (0, true), (30, true), (0, true), (0, false)] {
        tokio::time::advance(Duration::from_secs(pause)).await;
        observed(&controller, &mut fake, clear_address);
        observed(&controller, &mut fake, |fake| settle(&controller, fake));
        assert_eq!(status(&fake), if is_restored { "web 10.99.0.1" } else { "web" });
    }
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web");

    let mut returned = web(&fake);
    returned["metadata"]["annotations"] = json!({});
    fake.put(Kind::Service, returned);
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web 10.99.0.1");
}

#[test]
fn restored_address_of_the_pool_is_still_announced() {
    let mut fake = served();
    let controller = controller(&["192.0.2.0/24"]);
    settle(&controller, &mut fake);
    observed(&controller, &mut fake, write_address);
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web 192.0.2.240");
    assert_eq!(web(&fake)["metadata"]["annotations"], json!({"kontiki.dev/load-balancer": "pool"}));
}

#[test]
fn a_writer_that_insists_gets_the_service_without_our_address() {
    let added = json!([{"ip": "10.99.0.1"}, {"ip": "192.0.2.1"}]);
    let of_a_node = json!([{"ip": "10.99.0.1", "ipMode": "Proxy"}]);
    for (written, left) in [(added, "web 192.0.2.1"), (of_a_node, "web")] {
        let controller = controller(&[]);
        let mut fake = served();
        for expected in ["web 10.99.0.1", "web 10.99.0.1", left] {
            let mut service = web(&fake);
            service["status"]["loadBalancer"]["ingress"] = written.clone();
            observed(&controller, &mut fake, |fake| fake.put(Kind::Service, service));
            observed(&controller, &mut fake, |fake| settle(&controller, fake));
            assert_eq!(status(&fake), expected);
        }
        let annotations = json!({"kontiki.dev/other-load-balancer": "true"});
        assert_eq!(web(&fake)["metadata"]["annotations"], annotations);
    }
}

#[test]
fn own_removals_do_not_count() {
    let controller = controller(&[]);
    let mut fake = served();
    for (ports_in_use, has_address) in [("80/TCP", false), ("", true)].repeat(5) {
        let mut node = fake.list(Kind::Node)[0].clone();
        node["metadata"]["annotations"] =
            json!({"kontiki.dev/load-balancer-ports-in-use": ports_in_use});
        fake.put(Kind::Node, node);
        observed(&controller, &mut fake, |fake| settle(&controller, fake));
        assert_eq!(status(&fake).contains("10.99.0.1"), has_address);
    }
}
