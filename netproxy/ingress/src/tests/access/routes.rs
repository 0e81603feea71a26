//! The access rules of HTTPRoutes and GRPCRoutes.

use super::*;

async fn guard(world: &World, kind: &str, annotations: Pairs<'_>) {
    let rules = json!([{"backendRefs": [{"name": "web", "port": 80}]}]);
    let spec = json!({"parentRefs": [{"name": "edge"}], "rules": rules});
    let mut route = json!({"kind": kind, "metadata": {"name": "shop"}, "spec": spec});
    for (name, value) in annotations {
        route["metadata"]["annotations"][format!("kontiki.dev/{name}").as_str()] = json!(*value);
    }
    world.apply(route).await;
}

#[tokio::test]
async fn routes_take_the_restrictions_of_ingresses() {
    for kind in ["HTTPRoute", "GRPCRoute"] {
        let world = shop(&[]).await;
        let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80}]);
        let spec = json!({"gatewayClassName": "kontiki", "listeners": listeners});
        world.apply(json!({"kind": "Gateway", "metadata": {"name": "edge"}, "spec": spec})).await;
        // In this order the port stays open. Otherwise the test could meet its closing socket.
        world.delete("Ingress", "shop", "shop").await;
        world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
        let basic = [("auth-type", "basic"), ("auth-secret", "users")];
        for (annotations, expected) in [
            (&[("acme", "true")][..], [200, 200, 200]),
            (&[("allowlist-source-range", "192.0.2.1")], [403, 200, 403]),
            (&basic, [401, 401, 200]),
            (&[("auth-url", "http://missing.shop.svc/")], [500; 3]),
            (&[("auth-url", "http://web.shop.svc/")], [200; 3]),
            (&[("limit-rpm", "1"), ("limit-burst-multiplier", "0")], [200, 200, 503]),
            (&[("allowlist-source-range", "office")], [503; 3]),
            (&[("allowlist-source-ranges", "192.0.2.1")], [503; 3]),
            (&[("addresses", "192.0.2.1")], [503; 3]),
            (&[("node-groups", "vpn")], [503; 3]),
            (&[("auth-tls-secret", "users")], [503; 3]),
            (&[("server-snippet", "deny all;")], [503; 3]),
        ] {
            guard(&world, kind, annotations).await;
            let mut seen = Vec::new();
            for headers in [&[][..], &[from("192.0.2.1")], &[ALICE]] {
                seen.push(status(&world, headers).await);
            }
            assert_eq!(seen, expected, "{kind} {annotations:?}");
        }
    }
}
