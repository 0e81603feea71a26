//! Challenges of our own orders, and those of other ACME clients.

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use kontiki_json::json;
use kontiki_routing::challenges::{CONFIG_MAP, NAMESPACE};

use super::world::{World, ingress, named_pod, put};

async fn ask(world: &World, host: &str, token: &str) -> (StatusCode, String) {
    let request = Request::get(format!("/.well-known/acme-challenge/{token}")).header("host", host);
    let (status, _, body) = world.send(request.body(Full::new(Bytes::new())).unwrap()).await;
    (status, body)
}

#[tokio::test]
async fn challenges_are_answered_for_their_host_and_listener_only() {
    let world = World::new().await;
    let mut closed = ingress("web", "shop.example", "/", "web");
    closed["spec"]["tls"] = json!([{"hosts": ["shop.example"], "secretName": "missing"}]);
    closed["metadata"]["annotations"] =
        json!({"nginx.ingress.kubernetes.io/configuration-snippet": "deny all;"});
    world.apply(closed).await;
    world.service("solver", &[named_pod("solver").await]).await;
    let path = "/.well-known/acme-challenge/foreign";
    world.apply(ingress("solver", "shop.example", path, "solver")).await;
    let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80}]);
    let spec = json!({"gatewayClassName": "kontiki", "listeners": listeners});
    world.apply(json!({"kind": "Gateway", "metadata": {"name": "edge"}, "spec": spec})).await;
    let data = json!({
        "a": "shop.example a.key ingress",
        "b": "blog.example b.key shop/edge/http",
        "c": "blog.example c.key other/edge/http",
    });
    let metadata = json!({"namespace": NAMESPACE, "name": CONFIG_MAP});
    put(&world.api, json!({"kind": "ConfigMap", "metadata": metadata, "data": data}));

    let cases = [
        ("Shop.example:80", "a", Some("a.key")),
        ("blog.example", "a", None),
        ("blog.example", "b", Some("b.key")),
        ("blog.example", "c", None),
        ("shop.example", "foreign", Some("solver")),
        ("shop.example", "unknown", None),
    ];
    let asked = cases.map(|(host, token, _)| ask(&world, host, token));
    for (case, (status, body)) in cases.iter().zip(futures::future::join_all(asked).await) {
        assert_eq!(status.is_success().then_some(body.as_str()), case.2, "{case:?}: {body}");
    }
    world.api.set_down(true);
    assert_eq!(ask(&world, "shop.example", "foreign").await.1, "solver");
}
