//! Tests that access to Kontiki's own routes matches `docs/reference/routes.md`.

use anyhow::{Result, anyhow};
use http::Request;
use kontiki_client::Body;
use kontiki_json::json;
use kontiki_tests::server::Server;

/// The callers, each with its name in [`ROUTES`], its user and its group.
const CALLERS: &[(&str, &str, &str)] = &[
    ("anonymous", "system:anonymous", "system:unauthenticated"),
    ("user", "ann", "system:authenticated"),
    ("role", "bound-to-cluster-admin", "system:authenticated"),
    ("node", "system:node:a", "system:nodes"),
    ("agent", "system:bootstrap:aaaaaa", "system:bootstrappers:kontiki:agent"),
    ("server", "system:bootstrap:bbbbbb", "system:bootstrappers:kontiki:server"),
];

/// Each route with the callers that may use it, apart from administrators.
const ROUTES: &[(&str, &str, &str)] = &[
    // These four routes require a cluster-issued token or certificate, which impersonated callers
    // lack.
    ("POST", "/kontiki/v1/join/agent", ""),
    ("POST", "/kontiki/v1/join/server", ""),
    ("POST", "/kontiki/v1/renew", ""),
    ("POST", "/kontiki/v1/takeover", ""),
    ("GET", "/kontiki/v1/servers", "node"),
    ("POST", "/kontiki/v1/announcements", "node"),
    ("POST", "/kontiki/v1/feed", "node"),
    ("GET", "/kontiki/upgrade/v1/order", "node"),
    ("GET", "/kontiki/v1/members", ""),
    ("POST", "/kontiki/v1/members", ""),
    ("GET", "/kontiki/v1/members/status", ""),
    ("POST", "/kontiki/v1/members/1/promote", ""),
    ("DELETE", "/kontiki/v1/members/1", ""),
    ("GET", "/kontiki/v1/secrets", ""),
    ("POST", "/kontiki/v1/snapshot", ""),
    ("GET", "/kontiki/v1/backups", ""),
    ("POST", "/kontiki/v1/backups", ""),
    ("GET", "/kontiki/v1/backup-runs", ""),
    ("POST", "/kontiki/v1/backup-runs", ""),
    ("POST", "/kontiki/v1/backup-probe", ""),
    ("GET", "/kontiki/v1/backup-contents", ""),
    ("GET", "/kontiki/v1/volume-files", ""),
    ("GET", "/kontiki/v1/hash", ""),
    ("GET", "/kontiki/v1/rotation", ""),
    ("POST", "/kontiki/v1/rotation", ""),
    ("GET", "/kontiki/v1/rotation/server", ""),
    ("GET", "/debug/controllers", ""),
    ("GET", "/metrics/slis", "role"),
    ("GET", "/metrics/state", "role"),
    ("GET", "/kontiki/history/api/v1/namespaces/default/secrets/a", "role"),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_route_refuses_all_others() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": {"name": "a"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "bound-to-cluster-admin"}],
    });
    server.kontiki_with_input(&["apply", "-f", "-"], Some(&binding.to_string()))?.success()?;
    let client = server.client()?;
    for (method, path, allowed) in ROUTES {
        let mut passed = Vec::new();
        for (name, user, group) in CALLERS {
            let request = Request::builder().method(*method).uri(*path);
            let request =
                request.header("impersonate-user", *user).header("impersonate-group", *group);
            let response = client.send_request(request.body(Body::empty())?).await;
            if ![401, 403].contains(&response.map_err(|error| anyhow!(error))?.status().as_u16()) {
                passed.push(*name);
            }
        }
        assert_eq!(passed.join(" "), *allowed, "{method} {path}");
    }
    let checks = client.call(http::Method::GET, "/metrics/slis", None).await?.body;
    let passed = "kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 1\n";
    assert!(String::from_utf8_lossy(&checks).contains(passed));
    Ok(())
}
