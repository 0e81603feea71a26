use expect_test::expect;
use kontiki_fake_api::Kind;

use super::*;

type FakeApi = kontiki_fake_api::FakeApi<Resource>;

/// The collections that exist. The Prometheus operator's are missing.
const RESOURCES: &str = "configmaps endpointslices gatewayclasses gateways httproutes ingressclasses \
                         ingresses namespaces networkpolicies nodes pods services secrets \
                         daemonsets deployments statefulsets";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Resource(&'static str);

impl Kind for Resource {
    fn from_plural(plural: &str) -> Option<Resource> {
        RESOURCES.split(' ').find(|known| *known == plural).map(Resource)
    }

    fn plural(self) -> String {
        self.0.to_owned()
    }
}

/// One object in each line, after its resource and name. All but classes and nodes are in `shop`.
const OBJECTS: &str = r#"
    nodes n1 status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
    namespaces kube-system metadata: {labels: {name: kube-system}}
    ingressclasses kontiki spec: {controller: kontiki.dev/ingress}
    gatewayclasses kontiki spec: {controllerName: kontiki.dev/gateway}
    gateways edge spec: {gatewayClassName: kontiki, listeners: [{name: a, protocol: HTTP, port: 80}]}
    services web spec: {ports: [{name: http, port: 80}]}
    services plain spec: {ports: [{port: 80}]}
    services staff metadata: {annotations: {konghq.com/plugins: acl}}, spec: {ports: [{port: 80}]}
    services unused metadata: {annotations: {konghq.com/plugins: acl}}
    services office metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}}, spec: {type: LoadBalancer}
    pods web-1 spec: {nodeName: n1}, status: {podIP: 10.42.0.2}
    endpointslices web metadata: {labels: {kubernetes.io/service-name: web}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.42.0.2]}]
    networkpolicies closed spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}
    ingresses fine spec: {ingressClassName: kontiki, rules: [{host: a, PATHS(plain)}]}
    ingresses admin metadata: {annotations: {haproxy.org/auth-type: basic-auth}}, spec: {ingressClassName: kontiki, rules: [{host: b, PATHS(web)}]}
    ingresses login metadata: {annotations: {kontiki.dev/auth-url: 'http://web.shop.svc/$host'}}, spec: {ingressClassName: kontiki, rules: [{host: c, PATHS(plain)}]}
    ingresses theirs metadata: {annotations: {haproxy.org/auth-type: basic-auth}}, spec: {ingressClassName: haproxy, rules: [{host: d, PATHS(web)}]}
    httproutes shop spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}, {name: staff, port: 80}]}]}
    configmaps prometheus data: {config: 'job_name: a, replacement: $1:10256'}"#;

fn put(api: &FakeApi, line: &str) {
    let (resource, rest) = line.trim().split_once(' ').unwrap();
    let (name, fields) = rest.split_once(' ').unwrap();
    let paths =
        "http: {paths: [{path: /, pathType: Prefix, backend: {service: {port: {number: 80}, name: ";
    let fields = fields.replace("PATHS(", paths).replace(")}", "}}}]}}");
    let mut object = kontiki_api::yaml::first(&format!("{{{fields}}}")).unwrap().value;
    object["metadata"]["name"] = name.into();
    let is_global = resource.ends_with("classes") || matches!(resource, "namespaces" | "nodes");
    let namespace = if is_global { "" } else { "namespaces/shop/" };
    api.put(&format!("/api/v1/{namespace}{resource}/{name}"), object);
}

fn cluster() -> FakeApi {
    let api = FakeApi::default();
    OBJECTS.trim().lines().for_each(|line| put(&api, line));
    let versions = kontiki_json::json!({"metadata": {"name": "kontiki-gateway-api"}, "data": {
        "addresses": "nodes", "gatewayclasses": "v1", "gateways": "v1", "httproutes": "v1",
    }});
    api.put("/api/v1/namespaces/kube-system/configmaps/kontiki-gateway-api", versions);
    api
}

async fn refusal(api: &FakeApi, release: &[u32], accepted: &str) -> String {
    let accepted: Vec<String> = accepted.split(',').map(str::to_owned).collect();
    let lines = report(&api.client(), release, &accepted).await.unwrap();
    assert_eq!(run(&api.client(), release, &accepted).await.is_ok(), lines.is_empty());
    lines.join("\n").trim().to_owned()
}

#[tokio::test]
async fn objects_that_would_stop_are_named_with_their_remedies() {
    expect![[r#"
        network-policies: Network policies hold against the proxy of a pod's own node, and its label admits nothing else.
          httproute/shop/shop: behind Service shop/web, pod web-1 does not admit the proxy at port 8080
            Remedy: admit the label k8s-app=kontiki-ingress of the namespace kube-system, as in docs/network/policies.md
          ingress/shop/admin: behind Service shop/web, pod web-1 does not admit the proxy at port 8080
            Remedy: admit the label k8s-app=kontiki-ingress of the namespace kube-system, as in docs/network/policies.md
          ingress/shop/login: behind Service shop/web, pod web-1 does not admit the proxy at port 8080
            Remedy: admit the label k8s-app=kontiki-ingress of the namespace kube-system, as in docs/network/policies.md

        restrictions: A restriction for another Ingress controller closes its route.
          ingress/shop/admin: annotation haproxy.org/auth-type may restrict access, and is not applied here
            Remedy: replace it as in docs/network/ingress-access.md, or accept its loss by adding "haproxy.org/auth-type" to the annotation kontiki.dev/accept-unenforced
          service/shop/staff: annotation konghq.com/plugins may restrict access, and is not applied here
            Remedy: replace it as in docs/network/ingress-access.md, or accept its loss by adding "acl" to the annotation kontiki.dev/accept-unenforced

        source-ranges: The annotation for the source ranges of a load balancer is applied.
          service/shop/office: it will admit only 10.0.0.0/8
            Remedy: remove service.beta.kubernetes.io/load-balancer-source-ranges, or move it to spec.loadBalancerSourceRanges

        proxy-metrics: Port 10256 serves no metrics.
          configmap/shop/prometheus: it scrapes that port
            Remedy: scrape port 10250 with a token, as the examples of docs/operate/monitoring.md do"#]].assert_eq(&refusal(&cluster(), &[0, 4, 0], "").await);
    assert_eq!(refusal(&cluster(), &[0, 5, 0], "").await, "");
}

#[tokio::test]
async fn objects_and_groups_can_be_accepted() {
    let most = "network-policies,proxy-metrics,source-ranges,service/shop/staff";
    assert!(refusal(&cluster(), &[0, 4, 0], most).await.contains("ingress/shop/admin"));
    assert_eq!(refusal(&cluster(), &[0, 4, 0], &format!("{most},ingress/shop/admin")).await, "");
}

#[tokio::test]
async fn remedies_end_the_refusal() {
    let proxy = "{namespaceSelector: {matchLabels: {name: kube-system}}, podSelector: {matchLabels: {k8s-app: kontiki-ingress}}}";
    for (peer, port, is_admitted) in
        [(proxy, 8080, true), (proxy, 80, false), ("{ipBlock: {cidr: 192.0.2.0/24}}", 8080, true)]
    {
        let api = cluster();
        let rule = format!("{{from: [{peer}], ports: [{{port: {port}}}]}}");
        put(&api, &format!("networkpolicies open spec: {{podSelector: {{}}, ingress: [{rule}]}}"));
        let accept =
            "metadata: {annotations: {kontiki.dev/accept-unenforced: haproxy.org/auth-type}}";
        put(
            &api,
            &format!("ingressclasses kontiki {accept}, spec: {{controller: kontiki.dev/ingress}}"),
        );
        put(&api, "services staff spec: {ports: [{port: 80}]}");
        put(
            &api,
            "services office spec: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8]}",
        );
        put(&api, "configmaps prometheus data: {config: 'job_name: a'}");
        let text = refusal(&api, &[0, 4, 0], "").await;
        assert_eq!(text.is_empty(), is_admitted, "{peer} {port}: {text}");
    }
}

#[tokio::test]
async fn a_service_whose_clients_have_passed_for_the_proxy_is_named() {
    let label = "{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kontiki-ingress}}}";
    let both = format!("{label}, {{ipBlock: {{cidr: 192.0.2.0/24}}}}");
    for (peers, spec, is_named) in [
        (label, "type: NodePort", true),
        (label, "type: LoadBalancer, externalTrafficPolicy: Local", false),
        (label, "type: ClusterIP", false),
        (&both, "type: NodePort", false),
    ] {
        let api = cluster();
        put(&api, "nodes n2 status: {addresses: [{type: InternalIP, address: 192.0.2.2}]}");
        let rule = format!("{{from: [{peers}]}}");
        put(&api, &format!("networkpolicies open spec: {{podSelector: {{}}, ingress: [{rule}]}}"));
        put(&api, &format!("services web spec: {{{spec}, ports: [{{name: http, port: 80}}]}}"));
        let text = refusal(&api, &[0, 4, 0], "").await;
        assert_eq!(text.contains("service/shop/web:"), is_named, "{peers}; {spec}: {text}");
    }
}

#[tokio::test]
async fn a_service_without_endpoints_is_judged_by_its_future_pods() {
    let template = "{metadata: {labels: {app: idle, tier: web}}, spec: {containers: [{name: a, \
                    ports: [{name: http, containerPort: 8080}]}]}}";
    let of_workload = "the pods of deployment/shop/idle will not";
    let of_selector = "the pods that it selects will not";
    for (has_workload, target, selected, port, problem) in [
        (true, "http", "tier: web", "8080", None),
        (true, "http", "tier: web", "80", Some(of_workload)),
        (true, "8080", "tier: db", "8080", Some(of_workload)),
        (false, "8080", "app: idle", "8080", None),
        (false, "8080", "app: idle", "80", Some(of_selector)),
        (false, "http", "app: idle", "8080", None),
        (false, "http", "app: idle", "http", None),
        (false, "http", "app: other", "8080", Some(of_selector)),
    ] {
        let api = cluster();
        let ports = format!("ports: [{{port: 80, targetPort: {target}}}]");
        put(&api, &format!("services plain spec: {{selector: {{app: idle}}, {ports}}}"));
        if has_workload {
            let spec = format!("{{replicas: 0, selector: {{}}, template: {template}}}");
            put(&api, &format!("deployments idle spec: {spec}"));
        }
        let pods = format!("podSelector: {{matchLabels: {{{selected}}}}}");
        let rules = format!("ingress: [{{ports: [{{port: {port}}}]}}]");
        put(&api, &format!("networkpolicies open spec: {{{pods}, {rules}}}"));
        let text = refusal(&api, &[0, 4, 0], "").await;
        let found = text.split_once("ingress/shop/fine: behind Service shop/plain, ");
        let found = found.and_then(|(_, rest)| rest.split(" admit").next());
        assert_eq!(found, problem, "{has_workload} {target} {selected} {port}");
    }
}

#[tokio::test]
async fn a_server_on_trial_runs_the_checks_that_the_command_has_not_run() {
    let check = async |api: &FakeApi, checked: &str, old: &str| {
        let action = format!(r#""type": "restart", "process": "a", "timeoutSeconds": 25{checked}"#);
        let order = format!(r#"{{"id": "1", "hosts": ["s1"], "action": {{{action}}}}}"#);
        let order = k8s_openapi::ByteString(order.into_bytes());
        let secret = kontiki_json::json!({
            "metadata": {"name": "kontiki-upgrade"},
            "data": {"order": order},
        });
        api.put("/api/v1/namespaces/kube-system/secrets/kontiki-upgrade", secret);
        let own = std::path::Path::new("/usr/bin/kontiki.next");
        crate::trial::check(&api.client(), || Ok(old.to_owned()), own).await
    };
    let refusal = check(&cluster(), "", "0.4.0").await.unwrap_err().to_string();
    expect![["its changed defaults would stop objects of this cluster; run the new release's command on that host: `/usr/bin/kontiki.next upgrade`"]].assert_eq(&refusal);
    check(&cluster(), &format!(r#", "checked": {:?}"#, newest()), "0.4.0").await.unwrap();
    check(&cluster(), "", "99.0.0").await.unwrap();
    check(&FakeApi::default(), "", "0.4.0").await.unwrap();
}
