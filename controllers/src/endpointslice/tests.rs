//! Plans for the EndpointSlices of Services.

use expect_test::{Expect, expect};
use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{ENDPOINTS_MAX, EndpointSliceController, plan};
use crate::{
    cluster_cache::Kind,
    controller::Controller,
    testing::{self, Fake, context, key},
};

/// Compares the slices after the plan was executed, one endpoint a line.
fn check(cache: &str, expected: &Expect) {
    let mut fake = Fake::new(cache);
    let plan = plan(&fake.cache, &key("web"), context());
    fake.apply(plan, |_| {});
    expected.assert_eq(&render(&fake));
    let again = EndpointSliceController.plan(&fake.cache, &key("web"), context());
    assert!(again.is_idle(), "a second plan changes nothing: {}", testing::render(&again));
}

fn render(fake: &Fake) -> String {
    let mut lines = Vec::new();
    for slice in fake.list(Kind::EndpointSlice) {
        let name = slice["metadata"]["name"].as_str().unwrap();
        let ports: Vec<String> = slice["ports"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|port| format!("{}:{}", port["name"].as_str().unwrap(), port["port"]))
            .collect();
        lines.push(format!("{name} {}", ports.join(",")));
        for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
            lines.push(format!("  {}", endpoint_line(endpoint)));
        }
    }
    lines.join("\n")
}

fn endpoint_line(endpoint: &Value) -> String {
    let mut words = vec![
        endpoint["targetRef"]["name"].as_str().unwrap().to_owned(),
        endpoint["addresses"][0].as_str().unwrap().to_owned(),
    ];
    for condition in ["ready", "serving", "terminating"] {
        if endpoint["conditions"][condition] == true {
            words.push(condition.to_owned());
        }
    }
    for field in ["nodeName", "zone"] {
        words.extend(endpoint[field].as_str().map(str::to_owned));
    }
    for hint in ["forZones", "forNodes"] {
        let name = endpoint["hints"][hint][0]["name"].as_str();
        words.extend(name.map(|name| format!("{hint}:{name}")));
    }
    words.join(" ")
}

#[test]
fn ready_pods_become_endpoints_with_node_and_zone() {
    check(
        "
        node n1 ready zone=east
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1 ready
        pod b node=n1 ip=10.42.0.2 ready labels=app:a
        ",
        &expect![[r#"
            web-104 http:8080
              a 10.42.0.1 ready serving n1 east
              b 10.42.0.2 ready serving n1 east"#]],
    );
}

#[test]
fn traffic_distribution_becomes_hints() {
    let cluster = |distribution: &str| {
        format!(
            "
            node n1 ready zone=east
            node n2 ready
            service web selector=app:a ports=http:80:8080 distribution={distribution}
            pod a node=n1 ip=10.42.0.1 ready
            pod b node=n2 ip=10.42.0.2 ready labels=app:a
            pod c node=n1 ip=10.42.0.3 labels=app:a
            "
        )
    };
    for distribution in ["PreferClose", "PreferSameZone"] {
        check(
            &cluster(distribution),
            &expect![[r#"
                web-106 http:8080
                  a 10.42.0.1 ready serving n1 east forZones:east
                  b 10.42.0.2 ready serving n2
                  c 10.42.0.3 n1 east"#]],
        );
    }
    check(
        &cluster("PreferSameNode"),
        &expect![[r#"
            web-106 http:8080
              a 10.42.0.1 ready serving n1 east forZones:east forNodes:n1
              b 10.42.0.2 ready serving n2 forNodes:n2
              c 10.42.0.3 n1 east"#]],
    );
}

#[test]
fn topology_mode_becomes_hints_by_capacity() {
    let mut fake = Fake::new(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1 ready
        pod b node=n1 ip=10.42.0.2 ready labels=app:a
        ",
    );
    let mut service = fake.get(Kind::Service, &key("web")).unwrap().clone();
    let annotations = json!({"service.kubernetes.io/topology-mode": "Auto"});
    service["metadata"]["annotations"] = annotations;
    fake.put(Kind::Service, service);
    let add_node = |fake: &mut Fake, name: &str, zone: &str| {
        fake.put(
            Kind::Node,
            json!({
                "metadata": {
                    "name": name, "uid": name, "labels": {"topology.kubernetes.io/zone": zone},
                },
                "status": {
                    "allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": "True"}],
                },
            }),
        );
    };
    add_node(&mut fake, "n1", "east");
    let first = plan(&fake.cache, &key("web"), context());
    assert_eq!(first.lasting[0].reason, "TopologyAwareHintsDisabled", "there is one zone only");
    add_node(&mut fake, "n2", "west");
    let second = plan(&fake.cache, &key("web"), context());
    assert_eq!(second.lasting[0].reason, "TopologyAwareHintsEnabled");
    fake.apply(second, |_| {});
    expect![[r#"
        web-106 http:8080
          a 10.42.0.1 ready serving n1 east forZones:west
          b 10.42.0.2 ready serving n1 east forZones:east"#]]
    .assert_eq(&render(&fake));
}

#[test]
fn deleted_pod_is_not_ready_and_terminating() {
    check(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1 ready deleting
        ",
        &expect![[r#"
            web-102 http:8080
              a 10.42.0.1 serving terminating n1"#]],
    );
}

#[test]
fn pods_without_address_and_terminal_pods_are_omitted() {
    check(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ready
        ",
        &expect!["web-102 "],
    );
    check(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1 phase=Succeeded
        ",
        &expect!["web-102 "],
    );
}

#[test]
fn not_ready_pods_are_ready_only_with_publish_not_ready_addresses() {
    check(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1
        ",
        &expect![[r#"
            web-102 http:8080
              a 10.42.0.1 n1"#]],
    );
    check(
        "
        service web selector=app:a ports=http:80:8080 publish headless
        pod a node=n1 ip=10.42.0.1
        ",
        &expect![[r#"
            web-102 http:8080
              a 10.42.0.1 ready n1"#]],
    );
}

#[test]
fn named_ports_resolve_per_pod_and_split_slices() {
    let mut fake = Fake::new(
        "
        service web selector=tier:front ports=http:80:web
        pod a node=n1 ip=10.42.0.1 ready ports=web:8080
        pod b node=n1 ip=10.42.0.2 ready ports=web:9090
        pod c node=n1 ip=10.42.0.3 ready
        ",
    );
    for mut pod in fake.list(Kind::Pod) {
        pod["metadata"]["labels"] = kontiki_json::json!({"tier": "front"});
        fake.put(Kind::Pod, pod);
    }
    let plan = plan(&fake.cache, &key("web"), context());
    fake.apply(plan, |_| {});
    expect![[r#"
        web-107 http:8080
          a 10.42.0.1 ready serving n1
        web-108 http:9090
          b 10.42.0.2 ready serving n1
        web-109 
          c 10.42.0.3 ready serving n1"#]]
    .assert_eq(&render(&fake));
}

#[test]
fn changed_endpoint_stays_in_its_slice() {
    let mut fake = Fake::new(
        "
        service web selector=app:a ports=http:80:8080
        pod a node=n1 ip=10.42.0.1 ready
        ",
    );
    let first = plan(&fake.cache, &key("web"), context());
    fake.apply(first, |_| {});
    let mut pod = fake.get(Kind::Pod, &key("a")).unwrap().clone();
    pod["status"]["conditions"][0]["status"] = "False".into();
    fake.put(Kind::Pod, pod);
    testing::check(
        &plan(&fake.cache, &key("web"), context()),
        &expect![
            "patch EndpointSlice web-102 {endpoints:[{addresses:[10.42.0.1] conditions:{ready:false serving:false terminating:false} nodeName:n1 targetRef:{kind:Pod name:a namespace:default uid:Pod/a}}]}"
        ],
    );
    fake.remove(Kind::Pod, &key("a"));
    testing::check(
        &plan(&fake.cache, &key("web"), context()),
        &expect!["patch EndpointSlice web-102 {endpoints:[]}"],
    );
}

#[test]
fn slices_are_deleted_with_their_service() {
    testing::check(
        &plan(&testing::cache("slice web-1 service=web endpoints=a"), &key("web"), context()),
        &expect![[r#"
            delete EndpointSlice web-1
            because the Service does not exist"#]],
    );
}

#[test]
fn many_endpoints_fill_slices_and_do_not_move() {
    let mut fake = Fake::new("service web selector=app:web ports=http:80:8080");
    let add = |fake: &mut Fake, from: usize, to: usize| {
        let template = Fake::new("pod web node=n1 ip=10.42.0.1 ready");
        let pod = template.get(Kind::Pod, &key("web")).unwrap().clone();
        for number in from..to {
            let mut pod = pod.clone();
            pod["metadata"]["name"] = format!("web-{number}").into();
            pod["metadata"]["uid"] = format!("Pod/web-{number}").into();
            pod["status"]["podIP"] = format!("10.42.{}.{}", number / 250, number % 250).into();
            pod["status"]["podIPs"] = Value::Null;
            fake.put(Kind::Pod, pod);
        }
    };
    let step = |fake: &mut Fake| {
        let plan = plan(&fake.cache, &key("web"), context());
        let writes = plan.actions().count();
        fake.apply(plan, |_| {});
        let sizes: Vec<usize> = fake
            .list(Kind::EndpointSlice)
            .iter()
            .map(|slice| slice["endpoints"].as_array().map_or(0, Vec::len))
            .collect();
        assert!(sizes.iter().all(|size| *size <= ENDPOINTS_MAX));
        (writes, sizes.iter().sum::<usize>(), sizes.len())
    };
    assert_eq!(step(&mut fake), (1, 0, 1), "a Service without endpoints has one empty slice");
    add(&mut fake, 0, 250);
    assert_eq!(step(&mut fake), (3, 250, 3));
    add(&mut fake, 250, 260);
    assert_eq!(step(&mut fake), (1, 260, 3), "one slice has space for all of them");
    for number in 0..200 {
        fake.remove(Kind::Pod, &key(&format!("web-{number}")));
    }
    let (_, endpoints, slices) = step(&mut fake);
    assert_eq!(endpoints, 60);
    assert!(slices <= 3);
    assert_eq!(step(&mut fake).0, 0);
}

/// After any changes one plan makes the slices right: every pod with an address is in exactly one
/// slice, and no pod that stays ready is missing in between.
#[test]
fn slices_match_pods_after_any_changes() {
    let mut random = StdRng::seed_from_u64(7);
    let mut fake = Fake::new(
        "
        node n1 ready zone=east
        service web selector=app:web ports=http:80:8080
        ",
    );
    for _ in 0..15 {
        let before = listed(&fake);
        for _ in 0..random.random_range(1..60) {
            churn(&mut fake, random.random_range(0..300), random.random_range(0..4));
        }
        let desired: Vec<String> = fake
            .list(Kind::Pod)
            .iter()
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect();
        let stay: Vec<String> =
            before.into_iter().filter(|name| desired.binary_search(name).is_ok()).collect();
        let plan = plan(&fake.cache, &key("web"), context());
        fake.apply(plan, |fake| {
            let now = listed(fake);
            assert!(
                stay.iter().all(|name| now.contains(name)),
                "a pod that stays ready is missing"
            );
        });
        let mut now = listed(&fake);
        now.sort();
        let mut desired = desired;
        desired.sort();
        assert_eq!(now, desired);
    }
}

/// Names of the pods in all slices.
fn listed(fake: &Fake) -> Vec<String> {
    fake.list(Kind::EndpointSlice)
        .iter()
        .flat_map(|slice| slice["endpoints"].as_array().cloned().unwrap_or_default())
        .map(|endpoint| endpoint["targetRef"]["name"].as_str().unwrap().to_owned())
        .collect()
}

fn churn(fake: &mut Fake, number: usize, what: u8) {
    let key = key(&format!("web-{number:03}"));
    match (fake.get(Kind::Pod, &key).cloned(), what) {
        (None, _) => {
            let mut pod = Fake::new("pod web node=n1 ready").list(Kind::Pod).remove(0);
            pod["metadata"]["name"] = json!(key.name);
            pod["metadata"]["uid"] = json!(key.name);
            pod["status"]["podIP"] = json!(format!("10.42.{}.{}", number / 250, number % 250));
            fake.put(Kind::Pod, pod);
        }
        (Some(_), 0) => fake.remove(Kind::Pod, &key),
        (Some(mut pod), 1) => {
            pod["metadata"]["deletionTimestamp"] = testing::age(0);
            fake.put(Kind::Pod, pod);
        }
        (Some(mut pod), _) => {
            pod["status"]["conditions"][0]["status"] = "False".into();
            fake.put(Kind::Pod, pod);
        }
    }
}

#[test]
fn slices_of_an_undecodable_service_are_kept() {
    let mut fake = Fake::new(
        "
        service web selector=app:a ports=http:80:8080
        pod web-1 ready ip=10.0.0.1 node=n1
        ",
    );
    let first = plan(&fake.cache, &key("web"), context());
    fake.apply(first, |_| {});
    assert_eq!(fake.list(Kind::EndpointSlice).len(), 1);
    fake.remove(Kind::Service, &key("web"));
    let metadata = json!({"namespace": "default", "name": "web", "uid": "Service/web"});
    fake.put_undecodable(Kind::Service, json!({"metadata": metadata, "spec": {"ports": 80}}));
    testing::check(
        &plan(&fake.cache, &key("web"), context()),
        &expect!["because the Service cannot be decoded"],
    );
}
