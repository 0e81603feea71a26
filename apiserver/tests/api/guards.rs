//! Tests that the server rejects requests that would escalate privileges or crash it.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use kontiki_json::json;
use kontiki_testkit::eventually;

use crate::support::{CONFIG_MAPS, Cluster, config_map};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

#[tokio::test]
async fn mirror_pod_cannot_become_an_ordinary_one() {
    const MIRROR: &str = "kubernetes.io/config.mirror";
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let node = cluster.user("system:node:n1", &["system:nodes"]);
    let mirror = json!({
        "metadata": {"name": "m", "annotations": {MIRROR: "x"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "x"}]},
    });
    admin.create(PODS, &mirror).await.ok();
    let app_armor = "container.apparmor.security.beta.kubernetes.io/c";
    for (annotations, why) in [
        (json!({MIRROR: null}), "may not remove or update mirror pod annotation"),
        (json!({MIRROR: "y"}), "may not remove or update mirror pod annotation"),
        (json!({app_armor: "unconfined"}), "may not add AppArmor annotations"),
    ] {
        let patch = json!({"metadata": {"annotations": annotations}});
        for (caller, path) in [(&node, "m/status"), (&admin, "m")] {
            let refused = caller.merge(&format!("{PODS}/{path}"), &patch).await.refusal();
            assert!(refused.starts_with("422") && refused.contains(why), "{refused}");
        }
    }
    let harmless = json!({"metadata": {"annotations": {"a": "b"}}});
    node.merge(&format!("{PODS}/m/status"), &harmless).await.ok();
    cluster.stop().await;
}

#[tokio::test]
async fn small_requests_cannot_expand_without_limit() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    admin.create(CONFIG_MAPS, &config_map("a")).await.ok();
    let mut patch = vec![json!({"op": "add", "path": "/x", "value": {"a": 1}})];
    for doubling in 0..14 {
        let path = format!("/x{}", "/a".repeat(1 << doubling));
        patch.push(json!({"op": "copy", "from": "/x", "path": path}));
    }
    let object_path = format!("{CONFIG_MAPS}/a");
    let body = serde_json::to_vec(&patch).unwrap();
    assert_eq!(
        admin.call(Method::PATCH, &object_path, "application/json-patch+json", body).await.code,
        422
    );

    let yaml = format!("{{a: &a {}, b: [{}]}}", "x".repeat(100_000), ["*a"; 40].join(", "));
    let refused = admin.call(Method::POST, CONFIG_MAPS, "application/yaml", yaml).await.refusal();
    assert!(refused.contains("aliases expand to more than 3145728 bytes"), "{refused}");
    cluster.stop().await;
}

#[tokio::test]
async fn impersonation_never_keeps_the_rights_of_the_caller() {
    let cluster = Cluster::start().await;
    for (name, code) in [("jürgen".as_bytes(), 403), (&b"j\xfcrgen"[..], 400)] {
        let request = Request::get("/api/v1/nodes").header("impersonate-user", name);
        let response = cluster.admin().send(request.body(Full::new(Bytes::new())).unwrap()).await;
        assert_eq!(response.status(), code);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn labelling_a_role_needs_its_rights() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let eve = cluster.user("eve", &[]);
    for (name, verb, group, resource) in [
        ("reader", "list", "", "secrets"),
        ("patcher", "patch", "rbac.authorization.k8s.io", "clusterroles"),
    ] {
        let rule = json!({"verbs": [verb], "apiGroups": [group], "resources": [resource]});
        let role = json!({"metadata": {"name": name}, "rules": [rule]});
        admin.create(&format!("{RBAC}/clusterroles"), &role).await.ok();
    }
    let binding = json!({
        "metadata": {"name": "eve"},
        "roleRef": {"kind": "ClusterRole", "name": "patcher"},
        "subjects": [{"kind": "User", "name": "eve"}],
    });
    admin.create(&format!("{RBAC}/clusterrolebindings"), &binding).await.ok();
    let reader = format!("{RBAC}/clusterroles/reader");
    let finalizer = json!({"metadata": {"finalizers": ["a.b/c"]}});
    let allowed = async || eve.merge(&reader, &finalizer).await.code.is_success();
    eventually("the role applies", std::time::Duration::from_secs(20), allowed).await.unwrap();
    let labels = json!({"rbac.authorization.k8s.io/aggregate-to-view": "true"});
    let refused = eve.merge(&reader, &json!({"metadata": {"labels": labels}})).await.refusal();
    assert!(refused.contains("RBAC permissions not currently held"), "{refused}");
    cluster.stop().await;
}

#[tokio::test]
async fn rights_to_secrets_do_not_lead_to_a_server_token() {
    const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
    let cluster = Cluster::start().await;
    cluster.store.wait_cluster_version(kontiki_raft::DATA_LEVEL).await;
    // The controller manager may read and write all Secrets.
    let admin = cluster.admin();
    let eve = cluster.user("system:kube-controller-manager", &[]);
    let group = |role: &str| format!("system:bootstrappers:kontiki:{role}");
    let token = |id: &str, role: &str| {
        json!({
            "metadata": {"name": format!("bootstrap-token-{id}")},
            "type": "bootstrap.kubernetes.io/token",
            "stringData": {
                "token-id": id, "token-secret": "0123456789abcdef",
                "usage-bootstrap-authentication": "true", "auth-extra-groups": group(role),
            },
        })
    };
    admin.create(SECRETS, &token("server", "server")).await.ok();
    let server = format!("{SECRETS}/bootstrap-token-server");
    assert_eq!(eve.get(&server).await.ok()["data"].get("token-secret"), None);
    let review = json!({"spec": {"token": "server.0123456789abcdef"}});
    let review = admin.create("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok();
    assert_eq!(review["status"]["user"]["username"], "system:bootstrap:server");

    assert_eq!(eve.create(SECRETS, &token("second", "server")).await.code, 403);
    eve.create(SECRETS, &token("worker", "agent")).await.ok();
    let promoted = json!({"stringData": {"auth-extra-groups": format!(" {}", group("server"))}});
    assert_eq!(eve.merge(&format!("{SECRETS}/bootstrap-token-worker"), &promoted).await.code, 403);
    let known = json!({"stringData": {"token-secret": "aaaaaaaaaaaaaaaa"}});
    assert_eq!(eve.merge(&server, &known).await.code, 403);
    eve.merge(&server, &json!({"metadata": {"labels": {"a": "b"}}})).await.ok();
    cluster.stop().await;
}

#[tokio::test]
async fn what_is_stored_can_be_read_in_a_list() {
    const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    for (levels, code) in [(124, 201), (125, 400)] {
        let data = (2..levels).fold(json!({}), |inner, _| json!({"a": inner}));
        let object = json!({"metadata": {"generateName": "r"}, "revision": 1, "data": data});
        let answer = admin.create(REVISIONS, &object).await;
        assert_eq!(answer.code, code, "{}", answer.refusal());
    }
    assert_eq!(admin.get(REVISIONS).await.ok()["items"].as_array().map(Vec::len), Some(1));
    cluster.stop().await;
}

#[tokio::test]
async fn settings_that_the_dns_would_ignore_are_refused() {
    const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let settings = |hosts| json!({"metadata": {"name": "kube-dns"}, "data": {"hosts": hosts}});
    let invalid = settings("nas 192.0.2.1");
    let refused = admin.create(MAPS, &invalid).await.refusal();
    assert!(refused.contains("data[hosts]") && refused.contains("line 1 begins"), "{refused}");
    admin.create("/api/v1/namespaces/default/configmaps", &invalid).await.ok();
    admin.create(MAPS, &settings("192.0.2.1 nas")).await.ok();
    assert_eq!(admin.merge(&format!("{MAPS}/kube-dns"), &invalid).await.code, 422);
    cluster.stop().await;
}

#[tokio::test]
async fn the_address_of_the_dns_is_left_only_to_those_who_may_write_in_kube_system() {
    const OF_SYSTEM: &str = "/api/v1/namespaces/kube-system/services";
    const OF_TENANT: &str = "/api/v1/namespaces/default/services";
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let service = |name: &str, address: &str| {
        let ports = json!([{"port": 53, "protocol": "UDP"}]);
        json!({"metadata": {"name": name}, "spec": {"clusterIP": address, "ports": ports}})
    };
    let binding = json!({
        "metadata": {"name": "tenant"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "jane"}],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    admin.create(bindings, &binding).await.ok();
    let mut built_in = service("kube-dns", "10.43.0.10");
    built_in["metadata"]["labels"] =
        json!({"service.kubernetes.io/service-proxy-name": "kontiki-dns"});
    admin.create(OF_SYSTEM, &built_in).await.ok();

    let jane = cluster.user("jane", &[]);
    let other = service("other", "10.43.0.11");
    let allowed = async || jane.create(OF_TENANT, &other).await.code.is_success();
    eventually("the role applies", std::time::Duration::from_secs(20), allowed).await.unwrap();
    let mut external = service("thief", "10.43.0.12");
    external["spec"]["externalIPs"] = json!(["10.43.0.10"]);
    for thief in [service("thief", "10.43.0.10"), external] {
        let refused = jane.create(OF_TENANT, &thief).await.refusal();
        assert!(refused.contains("10.43.0.10 is the address of the cluster's DNS"), "{refused}");
    }

    admin.create(OF_SYSTEM, &service("coredns", "10.43.0.10")).await.ok();
    admin.delete(&format!("{OF_SYSTEM}/kube-dns")).await.ok();
    let refused = admin.create(OF_SYSTEM, &service("third", "10.43.0.10")).await.refusal();
    assert!(refused.contains("already allocated"), "{refused}");
    cluster.stop().await;
}

#[tokio::test]
async fn the_address_of_the_dns_is_never_allocated_unasked() {
    let small_range = vec!["10.43.0.0/28".parse().unwrap()];
    let cluster = Cluster::start_with(|options| options.service_cidrs = small_range).await;
    let service = json!({"metadata": {"generateName": "web-"}, "spec": {"ports": [{"port": 80}]}});
    loop {
        let answer = cluster.admin().create("/api/v1/namespaces/default/services", &service).await;
        if answer.code != 201 {
            assert!(answer.refusal().contains("range is full"), "{}", answer.refusal());
            break;
        }
        assert_ne!(answer.ok()["spec"]["clusterIP"], "10.43.0.10");
    }
    cluster.stop().await;
}
