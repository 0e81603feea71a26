//! A server with nodes that exist only as objects, and users with few permissions.

use std::{fs, path::PathBuf};

use anyhow::{Result, ensure};
use http::Method;
use kontiki_json::{Value, json};
use kontiki_tests::{command::Finished, eventually, server::Server};
use tempfile::TempDir;

/// May edit the namespace `shop`.
pub(crate) const EDITOR: &str = "token-of-the-editor";
/// May view the namespace `shop`.
pub(crate) const VIEWER: &str = "token-of-the-viewer";

pub(crate) struct Fixture {
    pub(crate) server: Server,
    pub(crate) directory: TempDir,
}

impl Fixture {
    /// With the nodes `a` and `b` of two CPUs each, and the namespace `shop`.
    pub(crate) async fn start(flags: &[&str]) -> Result<Fixture> {
        let directory = tempfile::tempdir()?;
        let users = directory.path().join("users.csv");
        fs::write(&users, format!("{EDITOR},editor,1\n{VIEWER},viewer,2\n"))?;
        let users = format!("--token-auth-file={}", users.display());
        let mut server =
            Server::new("one")?.with(&[&users, "--node-monitor-grace-period=1h"]).with(flags);
        server.start_ready().await?;
        let fixture = Fixture { server, directory };
        let binding = |user: &str, role: &str| {
            format!(
                "---\n{{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, \
                 metadata: {{name: {user}, namespace: shop}}, subjects: [{{kind: User, name: {user}}}], \
                 roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {role}}}}}\n"
            )
        };
        let node = |name: &str| {
            format!(
                "---\n{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{id: {name}}}}}}}\n"
            )
        };
        let shop = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n".to_owned();
        fixture.apply(
            &[shop, node("a"), node("b"), binding("editor", "edit"), binding("viewer", "view")]
                .concat(),
        )?;
        for name in ["a", "b"] {
            let status = json!({"status": {
                "allocatable": {"cpu": "2", "memory": "8Gi", "pods": "50"},
                "conditions": [{"type": "Ready", "status": "True"}],
            }});
            fixture.patch(&format!("/api/v1/nodes/{name}/status"), &status).await?;
            fixture.says(&["get", "node", name, "-o", "json"], &["!not-ready"]).await?;
        }
        fixture.says(&["get", "serviceaccount/default", "-n", "shop"], &["default"]).await?;
        Ok(fixture)
    }

    pub(crate) fn apply(&self, manifests: &str) -> Result<String> {
        self.server.kontiki_with_input(&["apply", "-f", "-"], Some(manifests))?.success()
    }

    pub(crate) async fn patch(&self, uri: &str, patch: &Value) -> Result<()> {
        let body = Some(("application/merge-patch+json", patch.to_string().into_bytes()));
        self.server.client()?.call(Method::PATCH, uri, body).await?;
        Ok(())
    }

    /// Runs a command as the user of a token.
    pub(crate) fn as_user(
        &self,
        token: &str,
        arguments: &[&str],
        input: Option<&str>,
    ) -> Result<Finished> {
        let flag = format!("--kubeconfig={}", self.kubeconfig(token)?.display());
        self.server.kontiki_with_input(&[arguments, &[flag.as_str()]].concat(), input)
    }

    pub(crate) fn kubeconfig(&self, token: &str) -> Result<PathBuf> {
        let ca = self.server.data_dir().join("pki/ca.crt");
        let config = json!({
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u", "namespace": "shop"}}],
            "clusters": [{"name": "c", "cluster": {
                "server": format!("https://{}", self.server.address()), "certificate-authority": ca,
            }}],
            "users": [{"name": "u", "user": {"token": token}}],
        });
        let path = self.directory.path().join(token);
        fs::write(&path, config.to_string())?;
        Ok(path)
    }

    /// Repeats a command until its output has the expected parts.
    pub(crate) async fn says(&self, arguments: &[&str], expected: &[&str]) -> Result<String> {
        says(&self.server, arguments, expected).await
    }
}

pub(crate) async fn says(server: &Server, arguments: &[&str], expected: &[&str]) -> Result<String> {
    eventually(&arguments.join(" "), || async {
        let Finished { stdout, stderr, .. } = server.kontiki(arguments)?;
        has(&stdout, expected).map_err(|error| error.context(stderr))?;
        Ok(stdout)
    })
    .await
}

/// Fails unless a text has all parts. One that begins with `!` must not be there.
pub(crate) fn has(text: &str, expected: &[&str]) -> Result<()> {
    ensure!(!text.is_empty(), "there is no output");
    for part in expected {
        let is_met = part
            .strip_prefix('!')
            .map_or_else(|| text.contains(part), |absent| !text.contains(absent));
        ensure!(is_met, "expected {part:?} in:\n{text}");
    }
    Ok(())
}

/// A workload whose pods have the label `app: NAME`, and one container with a limit of CPU.
pub(crate) fn workload(kind: &str, name: &str, cpu: &str, spec: &str, pod_spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    let more = |fields: &str| if fields.is_empty() { String::new() } else { format!(", {fields}") };
    format!(
        "---\n{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: {name}, namespace: {namespace}}}, \
         spec: {{selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, \
         spec: {{containers: [{{name: c, image: 'example.invalid/web:1', resources: {{limits: {{cpu: '{cpu}'}}}}}}]{}}}}}{}}}}}\n",
        more(pod_spec),
        more(spec),
    )
}
