//! Constrained impersonation.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use kontiki_access::audit::{self, Policy, Rotation};
use kontiki_api::user::UserInfo;
use kontiki_apiserver::{Body, Extension};
use kontiki_json::{Value, json};

use crate::{
    custom_resources::until,
    support::{Caller, Cluster},
};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const AUTHENTICATION: &str = "authentication.k8s.io";
const PODS: &str = "/api/v1/pods";
const AGENT: &str = "system:serviceaccount:default:sa1";

fn rule(verb: &str, group: &str, resource: &str, names: &[&str]) -> Value {
    json!({"verbs": [verb], "apiGroups": [group], "resources": [resource], "resourceNames": names})
}

fn on_all_urls(verb: &str) -> Value {
    json!({"verbs": [verb], "nonResourceURLs": ["*"]})
}

/// Gives the rules to a user, and waits until they apply.
async fn grant(cluster: &Cluster, user: &str, rules: &[Value]) -> Caller {
    let rules = [rules, &[rule("list", "", "limitranges", &[])]].concat();
    let role = json!({"metadata": {"name": user}, "rules": rules});
    cluster.admin().create(&format!("{RBAC}/clusterroles"), &role).await.ok();
    let binding = json!({
        "metadata": {"name": user},
        "roleRef": {"kind": "ClusterRole", "name": user},
        "subjects": [{"kind": "User", "name": user}],
    });
    cluster.admin().create(&format!("{RBAC}/clusterrolebindings"), &binding).await.ok();
    let caller = cluster.user(user, &[]);
    until(&caller, "/api/v1/limitranges", |code, _| code == 200).await;
    caller
}

/// Gets `uri` with an identity such as `user=alice group=staff`, and checks the status code.
async fn check(caller: &Caller, uri: &str, identity: &str, expected: u16) {
    let mut request = Request::get(uri);
    for part in identity.split(' ') {
        let (name, value) = part.split_once('=').unwrap();
        request = request.header(format!("impersonate-{name}"), value);
    }
    let response = caller.send(request.body(Default::default()).unwrap()).await;
    assert_eq!(response.status(), expected, "{uri} as {identity}");
}

struct OwnRoute;

impl Extension for OwnRoute {
    async fn call(&self, _: &UserInfo, _: Request<Bytes>) -> Response<Body> {
        Response::new(Body::empty())
    }
}

#[tokio::test]
async fn a_user_is_impersonated_only_for_the_granted_requests() {
    let cluster = Cluster::start().await;
    cluster.server.extend("/own/", Arc::new(OwnRoute));
    grant(&cluster, "alice", &[rule("*", "", "*", &[])]).await;
    let rules = [
        rule("impersonate:user-info", AUTHENTICATION, "users", &["alice", "eve", AGENT]),
        rule("impersonate:user-info", AUTHENTICATION, "*", &["system:masters", "a", ""]),
        rule("impersonate-on:user-info:list", "", "pods", &[]),
        on_all_urls("impersonate-on:user-info:get"),
    ];
    let bob = grant(&cluster, "bob", &rules).await;
    for (uri, identity, expected) in [
        (PODS, "user=alice", 200),
        (PODS, "user=alice group=a uid=a extra-pandas.io%2fscopes=a", 200),
        ("/api/v1/pods?watch=true", "user=alice", 403),
        ("/api/v1/secrets", "user=alice", 403),
        ("/own/route", "user=alice", 403),
        (PODS, "user=eve", 403),
        ("/version", "user=eve", 200),
        ("/version", "user=anyone", 403),
        ("/version", "user=system:serviceaccount:default:sa1", 403),
        (PODS, "user=alice uid=1234", 403),
        (PODS, "user=alice group=a group=b", 403),
        (PODS, "user=alice group=system:masters", 403),
        (PODS, "user=alice group=", 403),
        (PODS, "user=alice extra-pandas.io%2fscopes=b", 403),
        (PODS, "user=alice extra-pandas.io%2fscopes=", 403),
        (PODS, "user=alice extra-pandas.io%2f%53copes=a", 403),
        (PODS, "user=alice extra-scopes=a", 403),
        (PODS, "group=a", 400),
    ] {
        check(&bob, uri, identity, expected).await;
    }
    check(&cluster.admin(), "/own/route", "user=alice", 200).await;
    check(&cluster.admin(), PODS, "user=eve group=system:masters extra-scopes=a", 200).await;
    cluster.stop().await;
}

#[tokio::test]
async fn each_mode_has_its_own_verbs_and_is_audited() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    let audit = audit::Options {
        policy: Policy::parse(policy).unwrap(),
        path: Some(path.clone()),
        webhook: None,
        rotation: Rotation::default(),
    };
    let cluster = Cluster::start_with(|options| options.audit = Some(audit)).await;
    let rules = [
        rule("impersonate:associated-node", AUTHENTICATION, "*", &[]),
        rule("impersonate:arbitrary-node", AUTHENTICATION, "nodes", &["node2"]),
        rule("impersonate:serviceaccount", AUTHENTICATION, "*", &["sa2"]),
        rule("impersonate", "", "users", &["system:anonymous", "system:node:node2"]),
        on_all_urls("*"),
    ];
    grant(&cluster, AGENT, &rules).await;
    let mut user = UserInfo::new(AGENT, &[]);
    user.extra.insert("authentication.kubernetes.io/node-name".into(), vec!["node1".into()]);
    let agent = Caller(cluster.server.in_process(user));
    for (identity, expected, constraint) in [
        ("user=system:node:node1", 200, Some("impersonate:associated-node")),
        ("user=system:node:node1 group=system:nodes", 403, None),
        ("user=system:node:node2", 200, Some("impersonate:arbitrary-node")),
        ("user=system:node:node3", 403, None),
        ("user=system:serviceaccount:default:sa2", 200, Some("impersonate:serviceaccount")),
        ("user=system:serviceaccount:default:sa2 uid=sa2", 403, None),
        ("user=system:serviceaccount:default:sa3", 403, None),
        ("user=system:anonymous", 200, None),
        ("user=system:anonymous group=system:authenticated", 403, None),
        // The mode that has last succeeded is tried first.
        ("user=system:node:node2", 200, None),
    ] {
        check(&agent, "/version", identity, expected).await;
        let log = std::fs::read_to_string(&path).unwrap();
        let event: Value = serde_json::from_str(log.lines().last().unwrap()).unwrap();
        let logged = event["authenticationMetadata"]["impersonationConstraint"].as_str();
        assert_eq!(logged, constraint, "{identity}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn gates_turn_constraints_and_pages_off() {
    let gates = "ConstrainedImpersonation=false,ComponentFlagz=false";
    let switches = kontiki_features::Switches::from_list(gates);
    let cluster = Cluster::start_with(|options| options.switches = switches).await;
    let rules = [
        rule("impersonate:user-info", AUTHENTICATION, "users", &["alice"]),
        on_all_urls("impersonate-on:user-info:get"),
        rule("impersonate", "", "*", &["eve", "sa1"]),
    ];
    let bob = grant(&cluster, "bob", &rules).await;
    check(&bob, "/version", "user=alice", 403).await;
    check(&bob, "/version", &format!("user={AGENT}"), 200).await;
    check(&bob, "/version", &format!("user={AGENT} group=system:authenticated"), 403).await;
    check(&bob, "/version", "user=eve group=system:authenticated", 200).await;
    assert_eq!(cluster.admin().get("/flagz").await.code, 404);
    assert_eq!(cluster.admin().get("/statusz").await.code, 200);
    cluster.stop().await;
}
