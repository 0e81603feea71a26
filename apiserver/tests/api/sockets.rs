//! Authentication over TCP, and the `kube` client.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kontiki_base::{
    pki::CertificateRequest,
    tls::{self, Identity, Roots},
};
use kontiki_json::{Value, json};
use kube::api::{Api, ListParams, PostParams};

use crate::support::Cluster;

/// Sends one request over a new connection; returns status and body.
pub(crate) async fn ask(
    cluster: &Cluster,
    address: std::net::SocketAddr,
    identity: Option<&Identity>,
    path: &str,
    token: Option<&str>,
) -> (StatusCode, Value) {
    let response = open(cluster, address, identity, path, token).await;
    let code = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (code, serde_json::from_slice(&bytes).unwrap_or_default())
}

/// The same, without reading the body.
async fn open(
    cluster: &Cluster,
    address: std::net::SocketAddr,
    identity: Option<&Identity>,
    path: &str,
    token: Option<&str>,
) -> http::Response<hyper::body::Incoming> {
    let roots = Roots { pem: cluster.authority.certificate_pem.clone() };
    let config = tls::client_config(&roots, identity, &[b"http/1.1"]).unwrap();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let name = rustls::pki_types::ServerName::from(address.ip());
    let stream = connector.connect(name, stream).await.unwrap();
    let io = hyper_util::rt::TokioIo::new(stream);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    cluster
        .tasks
        .spawn_infallible(kontiki_base::tasks::TaskKind::logged("test connection"), async {
            drop(connection.await)
        });
    let mut request = Request::get(path).header("host", "localhost");
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request.body(String::new()).unwrap();
    sender.send_request(request).await.unwrap()
}

/// So many watchers that they pause between writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_get_all_events_of_a_burst_in_order() {
    const MAPS: &str = "/api/v1/namespaces/kube-node-lease/configmaps";
    let cluster = Cluster::start().await;
    let (address, admin) = (cluster.listen().await, cluster.admin());
    let request = CertificateRequest::client("admin", Some("system:masters"));
    let identity = cluster.authority.issue(&request).unwrap();
    let mut watches = Vec::new();
    for _ in 0..40 {
        let path = format!("{MAPS}?watch=true");
        watches.push(open(&cluster, address, Some(&identity), &path, None).await.into_body());
    }
    let create = async |number: usize| {
        let bytes = if number.is_multiple_of(50) { 20_000 } else { 10 };
        let data = json!({"value": "x".repeat(bytes)});
        let map = json!({"metadata": {"name": format!("map-{number}")}, "data": data});
        admin.create(MAPS, &map).await.ok()
    };
    let mut created = Vec::new();
    for burst in [0..1, 1..50, 50..100, 100..101] {
        created.extend(futures::future::join_all(burst.map(create)).await);
    }
    let revision = |map: &Value| map["metadata"]["resourceVersion"].as_str()?.parse::<u64>().ok();
    created.sort_by_key(revision);
    let expected: Vec<Value> =
        created.iter().map(|map| json!({"type": "ADDED", "object": map})).collect();
    for mut watch in watches {
        let mut text = String::new();
        while text.matches('\n').count() < expected.len() {
            let data = watch.frame().await.unwrap().unwrap().into_data().unwrap();
            text.push_str(std::str::from_utf8(&data).unwrap());
        }
        let events: Vec<Value> = text.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(events, expected);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_user_sees_only_health_version_and_cluster_info() {
    let cluster = Cluster::start().await;
    let address = cluster.listen().await;
    for path in ["/livez", "/readyz", "/healthz", "/version"] {
        assert_eq!(ask(&cluster, address, None, path, None).await.0, 200, "{path}");
    }
    for path in ["/api", "/apis", "/metrics", "/metrics/slis", "/openapi/v2", "/api/v1/namespaces"]
    {
        let (code, status) = ask(&cluster, address, None, path, None).await;
        assert_eq!(code, 403, "{path}");
        assert_eq!(status["reason"], "Forbidden");
    }
    let (_, status) = ask(&cluster, address, None, "/api", None).await;
    assert_eq!(status["message"], "forbidden: User \"system:anonymous\" cannot get path \"/api\"");
    for (name, code) in [("/cluster-info", 404), ("/other", 403), ("", 403)] {
        let path = format!("/api/v1/namespaces/kube-public/configmaps{name}");
        assert_eq!(ask(&cluster, address, None, &path, None).await.0, code, "{path}");
    }
    // Roles can grant more to anonymous users.
    let admin = cluster.admin();
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/kube-public";
    let role = json!({"metadata": {"name": "info"}, "rules": [
        {"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"]},
    ]});
    admin.create(&format!("{rbac}/roles"), &role).await.ok();
    let binding = json!({
        "metadata": {"name": "info"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "info"},
        "subjects": [{
            "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "system:anonymous",
        }],
    });
    let mut policy = cluster.server.policy_compiled();
    policy.mark_unchanged();
    admin.create(&format!("{rbac}/rolebindings"), &binding).await.ok();
    let info = "/api/v1/namespaces/kube-public/configmaps/other";
    while ask(&cluster, address, None, info, None).await.0 == 403 {
        policy.changed().await.unwrap();
    }
    assert_eq!(ask(&cluster, address, None, info, None).await.0, 404);
    assert_eq!(ask(&cluster, address, None, info, Some("nonsense")).await.0, 401);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_tokens_authenticate() {
    let cluster = Cluster::start().await;
    let address = cluster.listen().await;
    let request = CertificateRequest::client("admin", Some("system:masters"));
    let identity = cluster.authority.issue(&request).unwrap();
    let (code, list) = ask(&cluster, address, Some(&identity), "/api/v1/namespaces", None).await;
    assert_eq!(code, 200);
    assert_eq!(list["items"].as_array().unwrap().len(), 4);
    let admin = cluster.admin();
    let data = |value: &str| STANDARD.encode(value);
    // The token's id begins like a JWT.
    let secret = json!({
        "metadata": {"name": "bootstrap-token-eycdef"},
        "type": "bootstrap.kubernetes.io/token",
        "data": {
            "token-id": data("eycdef"),
            "token-secret": data("0123456789abcdef"),
            "usage-bootstrap-authentication": data("true"),
        },
    });
    admin.create("/api/v1/namespaces/kube-system/secrets", &secret).await.ok();
    // This read waits until the watch cache, which the authenticator uses, has caught up.
    admin.get("/api/v1/namespaces/kube-system/secrets/bootstrap-token-eycdef").await.ok();
    let api = "/api/v1/namespaces";
    let (code, status) = ask(&cluster, address, None, api, Some("eycdef.0123456789abcdef")).await;
    assert_eq!(code, 403);
    assert!(status["message"].as_str().unwrap().contains("\"system:bootstrap:eycdef\""));
    let (code, _) = ask(&cluster, address, None, api, Some("eycdef.0123456789abcdee")).await;
    assert_eq!(code, 401);
    let review = json!({"spec": {"token": "eycdef.0123456789abcdef", "audiences": ["vault"]}});
    let review = admin.create("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok();
    assert_ne!(review["status"]["authenticated"], true, "it is for the API alone");
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, &json!({"metadata": {"name": "bot"}})).await.ok();
    let made = admin.create(&format!("{accounts}/bot/token"), &json!({})).await.ok();
    let token = made["status"]["token"].as_str().unwrap();
    let (code, status) = ask(&cluster, address, None, api, Some(token)).await;
    assert_eq!(code, 403);
    assert!(status["message"].as_str().unwrap().contains("system:serviceaccount:default:bot"));
    admin.delete(&format!("{accounts}/bot")).await.ok();
    // The next read waits for the cache, so the account is gone there too.
    assert_eq!(admin.get(&format!("{accounts}/bot")).await.code, 404);
    assert_eq!(ask(&cluster, address, None, api, Some(token)).await.0, 401);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kube_client_works_in_process() {
    let cluster = Cluster::start().await;
    let client = kube::Client::new(cluster.admin().0, "default");
    let namespaces: Api<Namespace> = Api::all(client.clone());
    assert_eq!(namespaces.list(&ListParams::default()).await.unwrap().items.len(), 4);
    let maps: Api<ConfigMap> = Api::namespaced(client, "default");
    let map = ConfigMap {
        metadata: kube::api::ObjectMeta { name: Some("a".to_owned()), ..Default::default() },
        ..ConfigMap::default()
    };
    let made = maps.create(&PostParams::default(), &map).await.unwrap();
    assert!(made.metadata.resource_version.is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_is_valid_as_long_as_its_secret() {
    use kontiki_api::account_token::{Claims, INVALID_SINCE};
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let core = "/api/v1/namespaces/default";
    let account = json!({"metadata": {"name": "robot"}});
    let account = admin.create(&format!("{core}/serviceaccounts"), &account).await.ok();
    let uid = account["metadata"]["uid"].as_str().unwrap();
    let key =
        jsonwebtoken::EncodingKey::from_ec_pem(cluster.options.service_account_key.as_bytes());
    let key = key.unwrap();
    let sign = |uid: &str, kid: Option<String>| {
        let algorithm = jsonwebtoken::Algorithm::ES256;
        let header = jsonwebtoken::Header { kid, ..jsonwebtoken::Header::new(algorithm) };
        let claims = Claims::new("default", "t", "robot", uid);
        jsonwebtoken::encode(&header, &claims, &key).unwrap()
    };
    let token = sign(uid, None);
    let secret = json!({
        "metadata": {"name": "t", "annotations": {"kubernetes.io/service-account.name": "robot"}},
        "type": "kubernetes.io/service-account-token",
        "data": {"token": STANDARD.encode(&token)},
    });
    let reviews = "/apis/authentication.k8s.io/v1/tokenreviews";
    let who = async |token: &str| {
        // A read waits for the cache, where the authenticator looks.
        admin.get(&format!("{core}/secrets")).await.ok();
        let review = json!({"spec": {"token": token}});
        let status = admin.create(reviews, &review).await.ok()["status"].clone();
        status["user"]["username"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(who(&token).await, "");
    admin.create(&format!("{core}/secrets"), &secret).await.ok();
    assert_eq!(who(&token).await, "system:serviceaccount:default:robot");
    for other in [sign(uid, Some("other".to_owned())), sign("another", None)] {
        assert_eq!(who(&other).await, "", "it is not what the Secret says");
    }
    let path = format!("{core}/secrets/t");
    let label = |value: Value| json!({"metadata": {"labels": {INVALID_SINCE: value}}});
    admin.merge(&path, &label("2026-01-01".into())).await.ok();
    assert_eq!(who(&token).await, "");
    admin.merge(&path, &label(Value::Null)).await.ok();
    assert_ne!(who(&token).await, "");
    admin.delete(&path).await.ok();
    assert_eq!(who(&token).await, "");
    cluster.stop().await;
}
