//! Tests of merging a status with other controllers' entries, and of the GatewayClass status.

use jiff::Timestamp;
use kontiki_api::Object;
use kontiki_json::{Value, json};

use super::world::{World, key, listeners, read, unusual, yaml};
use crate::{
    Definitions, Readable, Usage, class_status, service_key,
    types::{Gateway, HttpRoute, Route},
};

#[test]
fn objects_of_other_controllers_are_left_alone() {
    let mut world = World::with("HTTPS 443");
    world.add("HTTPRoute", "mesh", "parentRefs: [{group: '', kind: Service, name: edge}]");
    assert_eq!(world.new_status("mesh"), None);
    world.object("edge")["spec"]["gatewayClassName"] = "other".into();
    world.add("ListenerSet", "set", "parentRef: {name: edge}")["status"] =
        yaml("listeners: [{name: theirs}]");
    world.route("HTTPRoute", "{backendRefs: [{name: web, port: 80}]}");
    let policy = "targetRefs: [{name: web}], validation: {caCertificateRefs: [{name: ca}]}";
    world.add("BackendTLSPolicy", "policy", policy);
    for name in ["edge", "set", "route", "policy"] {
        assert_eq!(world.new_status(name), None, "{name}");
    }
    let class = read(world.object("/other"));
    assert_eq!(class_status(&class, &Definitions::default(), world.now), None);
    assert_eq!(world.gateways().readable(), Readable::default());
}

#[test]
fn gateway_that_loses_its_class_is_no_longer_programmed() {
    let mut world = World::with("HTTP 80");
    world.status("edge");
    world.gateway("never-served", "");
    world.remove("/kontiki");
    let status = world.status("edge");
    assert_eq!(unusual(&status), "!Accepted:Invalid !Programmed:Invalid");
    assert_eq!(status["addresses"], json!([]));
    assert_eq!(world.new_status("never-served"), None);
}

#[test]
fn foreign_entries_keep_their_place_and_stale_ones_go() {
    let mut world = World::with("HTTP 80");
    world.route("HTTPRoute", "{}");
    let own = world.status("route")["parents"][0].take();
    assert_eq!(
        own["parentRef"],
        yaml("{group: gateway.networking.k8s.io, kind: Gateway, name: edge}")
    );
    let foreign = yaml("{controllerName: example.com/other, parentRef: {name: edge}, future: 1}");
    world.object("route")["status"]["parents"] = json!([foreign, own, foreign]);
    assert_eq!(world.new_status("route"), None);
    world.object("route")["status"]["parents"] = vec![foreign.clone(); 32].into();
    assert_eq!(world.new_status("route"), None, "the list is full");
    world.object("route")["status"]["parents"] = json!([own, foreign]);
    world.remove("edge");
    assert_eq!(world.status("route")["parents"], json!([foreign]));
}

#[test]
fn condition_follows_the_generation_and_has_the_time_of_its_transition() {
    let mut world = World::with("HTTP 80");
    let foreign = yaml("{type: example.com/Audited, status: 'True'}");
    world.object("edge")["status"]["conditions"] = json!([foreign]);
    world.status("edge");
    world.object("edge")["metadata"]["generation"] = 2.into();
    world.object("edge")["spec"]["addresses"] = yaml("[{value: 192.0.2.2}]");
    let status = world.status("edge");
    assert_eq!((&status["conditions"][0], &status["addresses"]), (&foreign, &json!([])));
    for (index, time) in [(1, "1970-01-01T00:00:00Z"), (2, "1970-01-01T00:00:01Z")] {
        assert_eq!(status["conditions"][index]["lastTransitionTime"], time);
        assert_eq!(status["conditions"][index]["observedGeneration"].as_u64(), Some(2));
    }
}

#[test]
fn only_specifications_make_gateways_differ() {
    let mut world = World::with("HTTP 80");
    let before = world.gateways();
    world.status("edge");
    world.object("edge")["metadata"]["resourceVersion"] = "2".into();
    assert_eq!(world.gateways(), before);
    world.grant("HTTPRoute", "Service");
    assert_ne!(world.gateways(), before);
    let mut newer: Gateway = read(world.object("edge"));
    newer.metadata.generation = Some(2);
    newer.spec.listeners[0].port = 443;
    assert_eq!(before.gateway_status(&newer, &Usage::default(), world.now), None);
}

#[test]
fn removed_report_leaves_nothing_behind() {
    let mut world = World::with("HTTP 80");
    world.route("HTTPRoute", "{backendRefs: [{name: web, port: 80}]}");
    let route: HttpRoute = read(world.object("route"));
    let report = world.gateways().report(&route, &world);
    let mut usage = Usage::default();
    usage.add(&report);
    usage.add(&report);
    usage.remove(&report);
    assert_ne!(usage, Usage::default());
    usage.remove(&report);
    assert_eq!(usage, Usage::default());
}

#[test]
fn class_lists_the_features_of_what_is_installed() {
    let mut world = World::new();
    let status = |class: &Value, version: &str, all: bool| {
        let definitions = Definitions {
            kinds: ["Gateway", "HTTPRoute"].map(str::to_owned).into(),
            bundle_versions: [version.to_owned()].into(),
            experimental: all,
            has_pool: all,
        };
        class_status(&read(class), &definitions, Timestamp::UNIX_EPOCH).unwrap()
    };
    let unsupported = "!SupportedVersion:UnsupportedVersion";
    for (version, all, expected, has) in [
        ("v1.6.1", false, "", [true, false, false, false]),
        ("v1.6.0-rc.1", true, "", [true, true, true, false]),
        ("v1.10.0", false, unsupported, [true, false, false, false]),
        ("", false, unsupported, [true, false, false, false]),
        ("v1.2.1", false, unsupported, [false; 4]),
    ] {
        let status = status(world.object("/kontiki"), version, all);
        assert_eq!(unusual(&status), expected, "{version}");
        let features = status["supportedFeatures"].as_array().into_iter().flatten();
        let names: Vec<&str> = features.map(|feature| feature["name"].as_str().unwrap()).collect();
        let asked = ["HTTPRouteCORS", "HTTPRouteRetry", "GatewayStaticAddresses", "TCPRoute"];
        assert_eq!(asked.map(|name| names.contains(&name)), has, "{version}");
        assert!(names.is_sorted());
    }
    world.object("/kontiki")["spec"]["parametersRef"] = yaml("name: p");
    let status = status(world.object("/kontiki"), "v1.6.1", false);
    assert_eq!(unusual(&status), "!Accepted:InvalidParameters");
}

#[test]
fn route_keeps_only_what_is_used_and_names_its_services() {
    let kept = yaml(
        "{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, status: {future: [1]}, \
         metadata: {namespace: shop, name: a}, spec: {rules: [{backendRefs: [{name: web, weight: 0, \
         filters: [{requestMirror: {backendRef: {namespace: other, name: copy}}}]}]}]}}",
    );
    let mut whole = kept.clone();
    whole["metadata"]["annotations"] = yaml("a: b");
    whole["metadata"]["managedFields"] = yaml("[{manager: kubectl}]");
    whole["spec"]["future"] = true.into();
    let route: HttpRoute = read(&whole);
    assert_eq!(route.to_value(), kept);
    assert_eq!(route.services(), [key("web"), key("other/copy")].into());
}

#[test]
fn services_of_gateways_have_valid_and_distinct_names() {
    let name =
        |name: &str| service_key(&read(&json!({"metadata": {"name": name, "uid": name}}))).name;
    assert_eq!(name("abc"), "gateway-abc-ba7816bf");
    assert_ne!(name("a.b"), name("a-b"));
    let long = name(&"1.".repeat(120));
    assert!(long.len() == 63 && !long.contains('.'), "{long}");
}

#[test]
fn misplaced_guard_closes_the_listeners_below_it_and_is_named() {
    const GUARD: &str = "kontiki.dev/allowlist-source-range";
    for (owner, expected_open) in [("/kontiki", 0), ("edge", 0), ("set", 1)] {
        let mut world = World::with("HTTP 80");
        world.object("edge")["spec"]["allowedListeners"] = yaml("namespaces: {from: Same}");
        let set = format!("parentRef: {{name: edge}}, {}", listeners("HTTP 8443, TCP 53"));
        world.add("ListenerSet", "set", &set);
        let route = "parentRefs: [{kind: ListenerSet, name: set}, {name: edge}], \
            rules: [{backendRefs: [{name: web, port: 80}]}]";
        world.add("HTTPRoute", "http", route);
        world.add("TCPRoute", "tcp", route);
        world.object(owner)["metadata"]["annotations"] = yaml(&format!("{GUARD}: 192.0.2.1"));

        let routes = world.translate("http").routes;
        let open = routes.iter().filter(|route| !route.rules[0].action.closed);
        assert_eq!(open.count(), expected_open, "{owner}");
        assert_eq!(routes.len(), expected_open + 1, "{owner}");
        assert!(world.translate("tcp").streams[0].backends.is_empty(), "{owner}");
        let of_owner = match owner {
            "/kontiki" => {
                let class = read(world.object(owner));
                class_status(&class, &Definitions::default(), world.now).unwrap()
            }
            _ => world.status(owner),
        };
        for status in [of_owner, world.status("set")] {
            assert!(unusual(&status).contains("!Accepted:UnsupportedValue"), "{status}");
            assert!(status["conditions"].to_string().contains(GUARD), "{status}");
        }
        assert!(world.status("http").to_string().contains(GUARD), "{owner}");
    }
}
