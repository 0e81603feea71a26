//! Backends: ReferenceGrants, protocols and BackendTLSPolicies.

use kontiki_routing::{
    BackendKey, Protocol,
    action::Destination,
    backend_tls::{Authorities, SubjectName},
};

use super::world::{World, key, listeners, unusual, yaml};

const WEB: &str = "{backendRefs: [{name: web, port: 80}]}";
const TRUSTED: &str = "hostname: web.test, caCertificateRefs: [{name: ca}]";

/// The backends of `route`; `None` for an invalid one.
fn backends(world: &mut World) -> Vec<Option<BackendKey>> {
    let translated = world.translate("route");
    let rules = translated.routes.into_iter().flat_map(|route| route.rules);
    let http = rules.flat_map(|rule| rule.action.backends).map(|backend| backend.to);
    let streams =
        translated.streams.into_iter().flat_map(|stream| stream.backends).map(|(to, _)| to);
    let key = |to| match to {
        Destination::Backend(key) => Some(key),
        Destination::Invalid => None,
        other => panic!("{other:?}"),
    };
    http.chain(streams).map(key).collect()
}

fn add_policy(world: &mut World, name: &str, target: &str, validation: &str) {
    let spec = format!("targetRefs: [{{name: web, {target}}}], validation: {{{validation}}}");
    world.add("BackendTLSPolicy", name, &spec);
}

#[test]
fn invalid_backend_keeps_its_share_and_the_route_is_accepted() {
    for kind in ["HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"] {
        for (backend, reason) in [
            ("name: none, port: 80", "BackendNotFound"),
            ("name: web, port: 81", "BackendNotFound"),
            ("name: web, port: 80, kind: Bucket", "InvalidKind"),
            ("name: web, port: 80, group: example.com", "InvalidKind"),
            ("name: loop, port: 80", "InvalidKind"),
            ("name: external, port: 80", "InvalidKind"),
            ("name: web, port: 80, namespace: other", "RefNotPermitted"),
            ("name: none, port: 80, namespace: other", "RefNotPermitted"),
            ("name: staff, port: 80", "RefNotPermitted"),
        ] {
            let mut world = World::with("HTTP 80, TLS 443, TCP 53");
            world.add("Service", "external", "type: ExternalName, ports: [{port: 80}]");
            world.add("Service", "loop", "ports: [{port: 80}]")["metadata"]["ownerReferences"] =
                yaml("[{kind: Gateway}]");
            world.add("Service", "staff", "ports: [{port: 80}]")["metadata"]["annotations"] =
                yaml("{konghq.com/plugins: key-auth}");
            let valid = "{name: web, port: 80}, {name: web, port: 80, weight: 0}";
            world.route(kind, &format!("{{backendRefs: [{{{backend}}}, {valid}]}}"));
            let expected = [format!("!ResolvedRefs:{reason}")];
            assert_eq!(world.entries("route", "parents"), expected, "{kind} {backend}");
            assert!(matches!(backends(&mut world)[..], [None, Some(_)]), "{kind} {backend}");
        }
    }
}

#[test]
fn grant_has_to_fit_in_every_field() {
    let from = "group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop";
    let to = "group: '', kind: Service";
    for (name, from, to, is_granted) in [
        ("other/grant", from, to, true),
        ("other/grant", from, "kind: Service, name: web", true),
        ("shop/grant", from, to, false),
        ("other/grant", from, "kind: Service, name: api", false),
        ("other/grant", from, "kind: Secret", false),
        ("other/grant", from, "group: example.com, kind: Service", false),
        ("other/grant", "group: '', kind: HTTPRoute, namespace: shop", to, false),
        ("other/grant", "kind: GRPCRoute, namespace: shop", to, false),
        ("other/grant", "kind: HTTPRoute, namespace: third", to, false),
    ] {
        let mut world = World::with("HTTP 80");
        world.add("ReferenceGrant", name, &format!("from: [{{{from}}}], to: [{{{to}}}]"));
        world.route("HTTPRoute", "{backendRefs: [{namespace: other, name: web, port: 80}]}");
        let service = backends(&mut world).remove(0).map(|backend| backend.service);
        assert_eq!(service, is_granted.then(|| key("other/web")), "{name} {from} {to}");
    }
}

#[test]
fn protocol_follows_route_port_and_policy() {
    use Protocol::{H2, H2c, Http1, Https};
    for (listener, kind, port, plain, with_policy) in [
        ("HTTP 80", "HTTPRoute", "", Some(Http1), Some(Https)),
        ("HTTP 80", "HTTPRoute", "appProtocol: kubernetes.io/h2c", Some(H2c), Some(H2)),
        ("HTTP 80", "HTTPRoute", "appProtocol: kubernetes.io/ws", Some(Http1), Some(Https)),
        ("HTTP 80", "HTTPRoute", "appProtocol: HTTPS", None, Some(Https)),
        ("HTTP 80", "HTTPRoute", "protocol: UDP", None, None),
        ("HTTP 80", "GRPCRoute", "", Some(H2c), Some(H2)),
        ("HTTP 80", "GRPCRoute", "appProtocol: kubernetes.io/ws", None, None),
        ("TLS 443", "TLSRoute", "", Some(Http1), Some(Https)),
        ("Passthrough 443", "TLSRoute", "appProtocol: https", Some(Http1), Some(Http1)),
        ("TCP 53", "TCPRoute", "", Some(Http1), Some(Http1)),
        ("UDP 53", "UDPRoute", "protocol: UDP", Some(Http1), Some(Http1)),
        ("UDP 53", "UDPRoute", "", None, None),
    ] {
        let mut world = World::with(listener);
        world.object("web")["spec"]["ports"][0] = yaml(&format!("{{port: 80, {port}}}"));
        world.route(kind, WEB);
        for expected in [plain, with_policy] {
            let found = backends(&mut world)
                .remove(0)
                .map(|backend| (backend.protocol, backend.tls.is_some()));
            assert_eq!(
                found,
                expected.map(|protocol| (protocol, matches!(protocol, Https | H2))),
                "{kind} {port}"
            );
            let problem = expected.map_or("!ResolvedRefs:UnsupportedProtocol", |_| "");
            assert_eq!(world.entries("route", "parents"), [problem], "{kind} {port}");
            add_policy(&mut world, "policy", "", TRUSTED);
        }
    }
}

#[test]
fn invalid_policy_never_leads_to_plain_text() {
    let maps = |name| Some(Authorities::ConfigMaps(vec![key(name)]));
    let broken = "!Accepted:NoValidCACertificate !ResolvedRefs:InvalidCACertificateRef";
    let wrong_kind = "!Accepted:NoValidCACertificate !ResolvedRefs:InvalidKind";
    for (validation, expected, authorities) in [
        (TRUSTED, "", maps("ca")),
        ("wellKnownCACertificates: System", "", Some(Authorities::System)),
        ("wellKnownCACertificates: example.com/own", "!Accepted:Invalid", None),
        ("caCertificateRefs: [{name: a=b}]", broken, None),
        ("caCertificateRefs: [{name: broken}]", broken, maps("broken")),
        ("caCertificateRefs: [{name: ca, kind: Secret}]", wrong_kind, None),
        (
            "caCertificateRefs: [{kind: Secret}, {name: ca}]",
            "!ResolvedRefs:InvalidKind",
            maps("ca"),
        ),
    ] {
        let mut world = World::with("HTTP 80");
        world.route("HTTPRoute", WEB);
        add_policy(&mut world, "policy", "", validation);
        assert_eq!(world.entries("policy", "ancestors"), [expected], "{validation}");
        let tls = backends(&mut world).remove(0).map(|backend| backend.tls.unwrap());
        let readable = Vec::from_iter(world.gateways().readable().config_maps);
        assert_eq!(readable, tls.as_ref().map(|tls| tls.config_maps()).unwrap_or_default());
        assert_eq!(tls.map(|tls| tls.verification.clone().unwrap().authorities), authorities);
    }
    let mut world = World::with("HTTP 80");
    world.route("HTTPRoute", WEB);
    world.add("BackendTLSPolicy", "old", "targetRef: {name: web}, tls: {hostname: web.test}");
    assert_eq!(backends(&mut world), [None]);
}

#[test]
fn policy_of_a_port_wins_and_then_the_oldest() {
    let mut world = World::with("HTTP 80");
    world.route("HTTPRoute", WEB);
    let with_uri = format!("{TRUSTED}, subjectAltNames: [{{type: URI, uri: 'spiffe://web'}}]");
    let dns = SubjectName::Dns("web.test".to_owned());
    let uri = SubjectName::Uri("spiffe://web".to_owned());
    for (name, target, validation, expected, verified) in [
        ("d", "", TRUSTED, "", &dns),
        ("c", "", &with_uri, "!Accepted:Conflicted", &dns),
        ("b", "sectionName: none", &with_uri, "!Accepted:TargetNotFound", &dns),
        ("a", "sectionName: http", &with_uri, "", &uri),
    ] {
        add_policy(&mut world, name, target, validation);
        assert_eq!(world.entries(name, "ancestors"), [expected], "{name}");
        let tls = backends(&mut world).remove(0).unwrap().tls.unwrap();
        assert_eq!(tls.server_name.as_deref(), Some("web.test"));
        assert_eq!(tls.verification.as_ref().unwrap().names, std::slice::from_ref(verified));
    }
    assert_eq!(world.status("a")["ancestors"][0]["ancestorRef"]["name"], "edge");
    world.remove("route");
    assert_eq!(world.status("a"), yaml("ancestors: []"));
}

#[test]
fn each_gateway_shows_backends_its_own_certificate() {
    let invalid = "!ResolvedRefs:InvalidClientCertificateRef";
    for (named, expected, secret) in [
        ("name: client", "", Some(key("client"))),
        ("name: broken", invalid, Some(key("broken"))),
        ("name: client, kind: ConfigMap", invalid, None),
        ("name: client, namespace: other", "!ResolvedRefs:RefNotPermitted", None),
    ] {
        let mut world = World::with("HTTP 80");
        let tls = format!("tls: {{backend: {{clientCertificateRef: {{{named}}}}}}}");
        world.gateway("second", &format!("{tls}, {}", listeners("HTTP 80")));
        let spec = format!("parentRefs: [{{name: edge}}, {{name: second}}], rules: [{WEB}]");
        world.add("HTTPRoute", "route", &spec);
        add_policy(&mut world, "policy", "", TRUSTED);
        assert_eq!(unusual(&world.status("second")), expected, "{named}");
        assert_eq!(world.gateways().readable().secrets.first(), secret.as_ref());
        let shown = |key: Option<BackendKey>| Some(key?.tls.unwrap().client_certificate.clone());
        let shown: Vec<_> = backends(&mut world).into_iter().map(shown).collect();
        assert_eq!(shown, [Some(None), secret.map(Some)], "{named}");
    }
}
