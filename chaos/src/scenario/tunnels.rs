//! Servers without a worker reach pods through the agents.

use http::Method;
use kontiki_client::Client;
use kontiki_lab::{cluster::has_kubectl, view::node_of};

use super::{APP, NAMESPACE, Stage};

/// A server, and a client of it alone.
pub(super) type Server = (&'static str, Client);

/// The running servers.
pub(super) fn servers(stage: &Stage) -> anyhow::Result<Vec<Server>> {
    let running = stage.running_servers().into_iter();
    running.map(|name| Ok((name, stage.cluster.client(&[name])?))).collect()
}

/// Asks each server for the app and for a pod's log; returns what failed.
pub(super) async fn failures(servers: &[Server], pod: &str) -> Vec<String> {
    let app = format!("/api/v1/namespaces/{NAMESPACE}/services/{APP}:http/proxy/");
    let log = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/log?tailLines=1");
    let mut failures = Vec::new();
    for (name, server) in servers {
        for path in [&app, &log] {
            if let Err(error) = server.call(Method::GET, path, None).await {
                failures.push(format!("{name}: GET {path}: {error}"));
            }
        }
    }
    failures
}

/// Runs a command in the client's pod.
pub(super) fn exec(stage: &mut Stage) {
    if !has_kubectl() {
        return;
    }
    let pods = stage.view.app_pods(NAMESPACE, "client");
    let node = pods.first().map(|pod| node_of(pod).to_owned()).unwrap_or_default();
    let url = format!("http://{APP}/");
    let words =
        ["exec", "-n", NAMESPACE, "deploy/client", "--", "/bin/demo-web", "get", url.as_str()];
    let outcome = stage.cluster.kubectl(&words);
    if let Err(error) = &outcome {
        stage.progress.log(&format!("{error:#}"));
    }
    stage.expect(outcome.is_ok(), &format!("kubectl exec works in a pod on {node}"));
}
