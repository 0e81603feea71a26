//! Which Service gets which addresses, as text.

mod rivals;

use std::collections::BTreeSet;

use expect_test::{Expect, expect};

use super::{LoadBalancerController, all_addresses};
use crate::{
    Options,
    cluster_cache::{Key, Kind},
    controller::{Controller, Keys},
    testing::{self, Fake, context, key},
};

fn controller(pool: &[&str]) -> LoadBalancerController {
    let load_balancer_pool = pool.iter().map(|range| range.parse().unwrap()).collect();
    LoadBalancerController::new(&Options { load_balancer_pool, ..Options::default() })
}

fn node(name: &str, last: u8, more: &str) -> String {
    format!(
        r#"node {name} ready {{"status": {{"addresses": [
        {{"type": "InternalIP", "address": "10.99.0.{last}"}},
        {{"type": "InternalIP", "address": "fd99::{last}"}}{more}]}}}}"#
    )
    .replace('\n', " ")
}

/// A Service with more fields of its spec.
fn balancer(name: &str, attributes: &str, spec: &str) -> String {
    format!(r#"service {name} {attributes} {{"spec": {{"type": "LoadBalancer"{spec}}}}}"#)
}

/// Plans until nothing changes.
fn settle(controller: &LoadBalancerController, fake: &mut Fake) {
    for _ in 0..20 {
        let mut keys = Keys::new();
        controller.all(&fake.cache, &mut keys);
        let plans: Vec<_> = keys.iter().map(|key| (key, controller)).collect();
        let mut idle = true;
        for (key, controller) in plans {
            let plan = controller.plan(&fake.cache, key, context());
            idle &= plan.is_idle();
            fake.apply(plan, |_| {});
        }
        if idle {
            return;
        }
    }
    panic!("the plans do not settle");
}

/// Each Service with its addresses, or with the reason for having none.
fn status(fake: &Fake) -> String {
    let line = |service: &kontiki_json::Value| {
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array().cloned();
        let addresses = ingress.unwrap_or_default();
        let addresses: Vec<&str> = addresses.iter().filter_map(|one| one["ip"].as_str()).collect();
        let problem = service["status"]["conditions"][0]["message"].as_str().unwrap_or_default();
        let name = service["metadata"]["name"].as_str().unwrap();
        [name, &addresses.join(" "), problem].join(" ").trim().to_owned()
    };
    fake.list(Kind::Service).iter().map(line).collect::<Vec<_>>().join("\n")
}

fn check(pool: &[&str], objects: &[String], expected: &Expect) -> Fake {
    let mut fake = Fake::new(&objects.join("\n"));
    settle(&controller(pool), &mut fake);
    expected.assert_eq(&status(&fake));
    fake
}

#[test]
fn service_is_taken_over_before_it_gets_addresses() {
    let controller = controller(&[]);
    let mut fake = Fake::new(&[node("a", 1, ""), balancer("web", "ports=http:80", "")].join("\n"));
    let check = |fake: &Fake, key: &Key, expected: Expect| {
        let plan = controller.plan(&fake.cache, key, context());
        testing::check(&plan, &expected);
        plan
    };
    check(&fake, &all_addresses(), expect![""]);
    let plan = check(
        &fake,
        &key("web"),
        expect![[r#"
        patch Service web {metadata:{annotations:{kontiki.dev/load-balancer:nodes} finalizers:[service.kubernetes.io/load-balancer-cleanup]}}
          EnsuringLoadBalancer: Ensuring load balancer"#]],
    );
    fake.apply(plan, |_| {});
    let plan = check(
        &fake,
        &all_addresses(),
        expect![[r#"
        status Service web {status:{loadBalancer:{ingress:[{ip:10.99.0.1 ipMode:VIP}]}}}
          EnsuredLoadBalancer: Ensured load balancer"#]],
    );
    fake.apply(plan, |_| {});
    check(&fake, &all_addresses(), expect![""]);
    let mut service = fake.get(Kind::Service, &key("web")).unwrap().clone();
    service["spec"]["type"] = "ClusterIP".into();
    fake.put(Kind::Service, service);
    let plan = check(
        &fake,
        &key("web"),
        expect![[r#"
        status Service web {status:{loadBalancer:{ingress:null}}}
        patch Service web {metadata:{annotations:{kontiki.dev/load-balancer:null} finalizers:[]}}
          DeletedLoadBalancer: Deleted load balancer
        DeletingLoadBalancer: Deleting load balancer"#]],
    );
    fake.apply(plan, |_| {});
    check(&fake, &key("web"), expect!["because it needs no load balancer from here"]);
}

#[test]
fn deleted_service_is_released() {
    let mut fake = check(
        &[],
        &[node("a", 1, ""), balancer("web", "ports=http:80", "")],
        &expect!["web 10.99.0.1"],
    );
    let mut service = fake.get(Kind::Service, &key("web")).unwrap().clone();
    service["metadata"]["deletionTimestamp"] = testing::age(1);
    fake.put(Kind::Service, service);
    let plan = controller(&[]).plan(&fake.cache, &key("web"), context());
    testing::check(
        &plan,
        &expect![[r#"
        patch Service web {metadata:{annotations:{kontiki.dev/load-balancer:null} finalizers:[]}}
          DeletedLoadBalancer: Deleted load balancer
        DeletingLoadBalancer: Deleting load balancer"#]],
    );
    fake.apply(plan, |_| {});
    assert!(fake.get(Kind::Service, &key("web")).is_none());
}

#[test]
fn a_service_with_an_address_of_the_pool_is_taken_back() {
    let pool = ["10.99.0.200-10.99.0.201"];
    for is_deleted in [false, true] {
        let web = balancer("web", "ports=http:80", "");
        let mut fake = check(&pool, &[node("a", 1, ""), web], &expect!["web 10.99.0.200"]);
        let marked = fake.get(Kind::Service, &key("web")).unwrap().clone();
        let mut service = marked.clone();
        service["metadata"].as_object_mut().unwrap().remove("annotations");
        if is_deleted {
            service["metadata"]["deletionTimestamp"] = testing::age(1);
        }
        fake.put(Kind::Service, service);
        settle(&controller(&pool), &mut fake);
        let found = fake.get(Kind::Service, &key("web"));
        let annotations = found.map(|service| &service["metadata"]["annotations"]);
        assert_eq!(annotations, (!is_deleted).then_some(&marked["metadata"]["annotations"]));
    }
}

#[test]
fn no_service_gets_the_gateway() {
    let mut controller = controller(&["10.99.0.0/24"]);
    controller.gateways = vec!["10.99.0.1".parse().unwrap()];
    let mut fake = Fake::new(&[node("a", 2, ""), balancer("web", "ports=http:80", "")].join("\n"));
    settle(&controller, &mut fake);
    assert_eq!(status(&fake), "web 10.99.0.3");
}

#[test]
fn nodes_addresses_serve_without_a_pool() {
    let outside = r#", {"type": "ExternalIP", "address": "192.0.2.7"}"#;
    let excluded = node("c", 3, "")
        .replace("ready", "ready labels=node.kubernetes.io/exclude-from-external-load-balancers:");
    let nodes = [node("a", 1, ""), node("b", 2, outside), excluded, "node d".to_owned()];
    let dual = r#", "ipFamilies": ["IPv6", "IPv4"]"#;
    let services = [balancer("dual", "ports=a:81", dual), balancer("web", "ports=a:80", "")];
    check(
        &[],
        &[nodes.to_vec(), services.to_vec()].concat(),
        &expect![[r#"
        dual fd99::1 10.99.0.1 fd99::2 192.0.2.7
        web 10.99.0.1 192.0.2.7"#]],
    );
}

#[test]
fn port_of_the_nodes_belongs_to_one_service() {
    let services = [
        balancer("new", "ports=a:80 age=10", ""),
        balancer("old", "ports=a:80 age=20", ""),
        balancer("other", "ports=a:443 age=5", ""),
    ];
    let mut fake = check(
        &[],
        &[vec![node("a", 1, "")], services.to_vec()].concat(),
        &expect![[r#"
        new  port 80/TCP of the nodes is used by Service default/old
        old 10.99.0.1
        other 10.99.0.1"#]],
    );
    fake.remove(Kind::Service, &key("old"));
    settle(&controller(&[]), &mut fake);
    expect![[r#"
        new 10.99.0.1
        other 10.99.0.1"#]]
    .assert_eq(&status(&fake));
}

#[test]
fn nodes_that_use_the_port_themselves_are_left_out() {
    let busy = |name: &str, last: u8| {
        let annotation = r#"{"metadata": {"annotations":
            {"kontiki.dev/load-balancer-ports-in-use": "22/TCP,80/TCP"}}, "status""#;
        node(name, last, "").replace(r#"{"status""#, &annotation.replace('\n', " "))
    };
    let services = [balancer("ssh", "ports=a:22", ""), balancer("web", "ports=a:8080", "")];
    check(
        &[],
        &[vec![node("a", 1, ""), busy("b", 2)], services.to_vec()].concat(),
        &expect![[r#"
        ssh 10.99.0.1
        web 10.99.0.1 10.99.0.2"#]],
    );
    check(
        &[],
        &[vec![busy("b", 2)], services.to_vec()].concat(),
        &expect![[r#"
        ssh  processes of the nodes themselves listen on port 22/TCP
        web 10.99.0.2"#]],
    );
}

#[test]
fn local_policy_lists_nodes_with_endpoints() {
    let local = r#", "externalTrafficPolicy": "Local""#;
    let slice = |node: &str| {
        format!(
            r#"slice web-1 service=web owner=Service/web {{"endpoints": [
            {{"addresses": ["10.42.0.2"], "nodeName": "{node}", "conditions": {{"ready": true}}}}]}}"#
        )
        .replace('\n', " ")
    };
    let nodes = vec![node("a", 1, ""), node("b", 2, "")];
    let web = balancer("web", "ports=a:80", local);
    check(&[], &[nodes.clone(), vec![web.clone()]].concat(), &expect!["web"]);
    check(&[], &[nodes, vec![web, slice("b")]].concat(), &expect!["web 10.99.0.2"]);
}

#[test]
fn services_of_others_are_not_touched() {
    let class = r#", "loadBalancerClass": "example.com/other""#;
    let given = balancer("given", "ports=a:81", "").replace(
        r#"{"spec""#,
        r#"{"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}, "spec""#,
    );
    let fake = check(
        &[],
        &[node("a", 1, ""), balancer("class", "ports=a:80", class), given],
        &expect![[r#"
            class
            given 192.0.2.9"#]],
    );
    assert!(fake.list(Kind::Service).iter().all(|one| one["metadata"]["finalizers"].is_null()));
}

#[test]
fn pool_gives_addresses_and_respects_wishes() {
    let dual = r#", "ipFamilies": ["IPv4", "IPv6"]"#;
    let wish = |address: &str| format!(r#", "loadBalancerIP": "{address}""#);
    let services = [
        node("a", 33, ""),
        balancer("a", "ports=a:80 age=90", dual),
        balancer("b", "ports=a:80 age=80", &wish("10.99.0.34")),
        balancer("c", "ports=a:80 age=70", &wish("10.99.0.34")),
        balancer("d", "ports=a:80 age=60", &wish("10.1.1.1")),
        balancer("e", "ports=a:80 age=50", ""),
        balancer("f", "ports=a:80 age=40", &wish("x")),
        balancer("g", "ports=a:80 age=30", ""),
    ];
    let pool = ["10.99.0.33-10.99.0.36", "fd99::100/120"];
    let mut fake = check(
        &pool,
        &services,
        &expect![[r#"
        a 10.99.0.35 fd99::101
        b 10.99.0.34
        c  10.99.0.34 is used by Service default/b
        d  10.1.1.1 is not in the pool 10.99.0.33-10.99.0.36,fd99::100/120
        e 10.99.0.36
        f  "x" is not an address
        g  no IPv4 address is free in the pool 10.99.0.33-10.99.0.36,fd99::100/120"#]],
    );
    fake.remove(Kind::Service, &key("b"));
    settle(&controller(&pool), &mut fake);
    expect![[r#"
        a 10.99.0.35 fd99::101
        c 10.99.0.34
        d  10.1.1.1 is not in the pool 10.99.0.33-10.99.0.36,fd99::100/120
        e 10.99.0.36
        f  "x" is not an address
        g  no IPv4 address is free in the pool 10.99.0.33-10.99.0.36,fd99::100/120"#]]
    .assert_eq(&status(&fake));
}

#[test]
fn leader_without_the_pool_takes_no_address_away() {
    let services = [balancer("a", "ports=a:80", ""), balancer("b", "ports=a:80", "")];
    let mut fake = check(
        &["10.99.0.64/26"],
        &services,
        &expect![[r#"
        a 10.99.0.65
        b 10.99.0.66"#]],
    );
    let before = status(&fake);
    settle(&controller(&[]), &mut fake);
    assert_eq!(status(&fake), before);
}

#[test]
fn addresses_of_hosts_are_not_given() {
    let server = r#"slice kubernetes service=kubernetes
        {"endpoints": [{"addresses": ["10.99.0.65"], "conditions": {}}]}"#;
    let objects = [node("a", 66, ""), server.replace('\n', " "), balancer("web", "ports=a:80", "")];
    check(&["10.99.0.64/26"], &objects, &expect!["web 10.99.0.67"]);
}

#[test]
fn pool_replaces_addresses_of_nodes() {
    let mut fake = check(
        &[],
        &[node("a", 1, ""), balancer("web", "ports=http:80", "")],
        &expect!["web 10.99.0.1"],
    );
    settle(&controller(&["10.99.0.64/26"]), &mut fake);
    expect!["web 10.99.0.65"].assert_eq(&status(&fake));
}

#[test]
fn no_address_is_given_twice() {
    let text: Vec<String> =
        (0..250).map(|n| balancer(&format!("s{n}"), &format!("ports=a:80 age={n}"), "")).collect();
    let controller = controller(&["10.99.1.0/24"]);
    let mut fake = Fake::new(&text.join("\n"));
    for _ in 0..10 {
        let mut keys = Keys::new();
        controller.all(&fake.cache, &mut keys);
        for key in keys {
            let plan = controller.plan(&fake.cache, &key, context());
            fake.apply(plan, |_| {});
        }
        let all: Vec<String> = status(&fake)
            .lines()
            .filter_map(|line| line.split_once(' ').map(|(_, address)| address.to_owned()))
            .collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
    }
    assert!(status(&fake).lines().all(|line| line.contains("10.99.1.")));
}

#[test]
fn services_with_one_key_share_an_address_on_different_ports() {
    let sharing = |name: &str, attributes: &str, key: &str| {
        let annotations = format!(
            r#"{{"metallb.universe.tf/loadBalancerIPs": "10.99.0.34", "metallb.io/allow-shared-ip": "{key}"}}"#
        );
        let spec = r#""spec": {"type": "LoadBalancer"}"#;
        format!(
            r#"service {name} {attributes} {{"metadata": {{"annotations": {annotations}}}, {spec}}}"#
        )
    };
    let services = [
        sharing("a", "ports=a:80 age=90", "web"),
        sharing("b", "ports=a:443 age=80", "web"),
        sharing("c", "ports=a:443 age=70", "web"),
        sharing("d", "ports=a:53 age=60", "dns"),
    ];
    check(
        &["10.99.0.33-10.99.0.36"],
        &services,
        &expect![[r#"
        a 10.99.0.34
        b 10.99.0.34
        c  10.99.0.34 is used by Service default/b
        d  10.99.0.34 is used by Service default/a"#]],
    );
}
