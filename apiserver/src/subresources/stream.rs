//! `pods/NAME/exec`, `attach` and `portforward`.
//!
//! ```text
//! kubectl to 1.30, others   SPDY/3.1, v4.channel.k8s.io    passed through byte for byte
//! kubectl from 1.31         v5.channel.k8s.io              translated to SPDY here
//! its port-forward          SPDY/3.1+portforward.k8s.io    taken out of its messages here
//! ```

use std::sync::Arc;

use http::Response;
use kontiki_access::authz::Attributes;
use kontiki_api::Status;
use kontiki_base::query::Query;
use kontiki_json::Value;

use super::{ServeFuture, container::container_of, policies};
use crate::{
    kubelets,
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    streams::{exec_translator, port_forward_tunnel, upgrade},
};

pub(super) fn serve<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> ServeFuture<'a> {
    Box::pin(run(state, context))
}

async fn run(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    check_create_permission(state, context).await?;
    policies::check_connect(state, context).await?;
    let (namespace, name) = (context.info.namespace.clone(), context.info.name.clone());
    let pod = state.get_latest("", "pods", &namespace, &name).await?;
    let pod = pod.ok_or_else(|| Status::not_found("", "pods", &name))?.value();
    let path = kubelet_path(&context.info.subresource, &pod, &context.query)?;
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    let target = kubelets::target(state, node)?;
    if !kontiki_access::upgrade::is_requested(&context.parts.headers) {
        return Err(Status::bad_request("Upgrade request required"));
    }
    let (streams, dialer) = (&state.streams, &state.dialer);
    let headers = &context.parts.headers;
    if context.info.subresource == "portforward" {
        if port_forward_tunnel::is_requested(headers) {
            return port_forward_tunnel::serve(streams, dialer, context, &target, &path).await;
        }
    } else if exec_translator::is_requested(headers) {
        return exec_translator::serve(streams, dialer, context, target, path);
    }
    upgrade::proxy(streams, dialer, context, &target, &path).await
}

/// WebSocket handshakes are GET requests; the permission `create` is needed nevertheless.
async fn check_create_permission(
    state: &ServerState,
    context: &RequestContext,
) -> Result<(), Status> {
    let info = &context.info;
    let attributes = Attributes { verb: "create", ..Attributes::from_request(&context.user, info) };
    if info.verb == "create" {
        return Ok(());
    }
    state.authorize(&attributes).await.require(&attributes)
}

/// Path and query of the request to the kubelet.
fn kubelet_path(subresource: &str, pod: &Value, query: &Query) -> Result<String, Status> {
    let text = |section: &str, field: &str| pod[section][field].as_str().unwrap_or_default();
    let (namespace, name) = (text("metadata", "namespace"), text("metadata", "name"));
    let has_node = || {
        if text("spec", "nodeName").is_empty() {
            return Err(Status::bad_request(format!("pod {name} does not have a host assigned")));
        }
        Ok(())
    };
    let mut parameters: Vec<String> = Vec::new();
    if subresource == "portforward" {
        has_node()?;
        let ports: Vec<&str> = query.all("ports").flat_map(|ports| ports.split(',')).collect();
        for port in &ports {
            port.parse::<i32>().map_err(|error| {
                Status::bad_request(format!("cannot read ports {port:?}: {error}"))
            })?;
        }
        if !ports.is_empty() {
            parameters.push(format!("port={}", ports.join("%2C")));
        }
        return Ok(joined(&format!("/portForward/{namespace}/{name}"), &parameters));
    }
    let container = container_of(pod, query.get("container").unwrap_or_default())?;
    has_node()?;
    let streams = [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];
    parameters.extend(
        streams
            .iter()
            .filter(|(asked, _)| query.flag(asked))
            .map(|(_, passed)| format!("{passed}=1")),
    );
    if subresource == "exec" {
        let commands = query.all("command").map(|word| format!("command={}", escape(word)));
        parameters.extend(commands);
    }
    Ok(joined(&format!("/{subresource}/{namespace}/{name}/{container}"), &parameters))
}

fn joined(path: &str, parameters: &[String]) -> String {
    if parameters.is_empty() { path.to_owned() } else { format!("{path}?{}", parameters.join("&")) }
}

/// Percent-encodes everything but unreserved characters.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            other => out.push_str(&format!("%{other:02X}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    fn check(uri: &str, expected: &str) {
        let pod = json!({
            "metadata": {"namespace": "ns", "name": "p"},
            "spec": {"nodeName": "n1", "containers": [{"name": "a"}, {"name": "b"}]},
        });
        let (subresource, query) = uri.split_once('?').unwrap_or((uri, ""));
        let seen = kubelet_path(subresource, &pod, &Query::parse(query));
        let seen = seen.unwrap_or_else(|status| format!("{} {}", status.code, status.message));
        assert_eq!(seen, expected, "{uri}");
    }

    #[test]
    fn exec_query_is_translated_for_kubelet() {
        check(
            "exec?container=a&command=sh&command=-c&command=echo+%22a%2Bb%22&stdout=true&stderr=1&stdin=false",
            "/exec/ns/p/a?output=1&error=1&command=sh&command=-c&command=echo%20%22a%2Bb%22",
        );
        check("attach?container=b&stdin=true&tty=true", "/attach/ns/p/b?input=1&tty=1");
        check(
            "exec?command=x",
            "400 a container name must be specified for pod p, choose one of: [a b]",
        );
        check("exec?container=z", "400 container z is not valid for pod p");
        check("portforward", "/portForward/ns/p");
        check("portforward?ports=80&ports=443,1", "/portForward/ns/p?port=80%2C443%2C1");
        check("portforward?ports=x", "400 cannot read ports \"x\": invalid digit found in string");
    }

    #[test]
    fn exec_needs_a_scheduled_pod() {
        let pod = json!({"metadata": {"namespace": "ns", "name": "p"},
            "spec": {"containers": [{"name": "a"}]}});
        for subresource in ["exec", "attach", "portforward"] {
            let status = kubelet_path(subresource, &pod, &Query::default()).unwrap_err();
            assert_eq!(status.message, "pod p does not have a host assigned");
        }
    }
}
