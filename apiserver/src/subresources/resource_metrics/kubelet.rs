//! Asks a kubelet for the usage of its node.

use std::time::Duration;

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use kontiki_api::{Status, duration, resource_usage::CPU_WINDOW_HEADER};
use kontiki_json::Value;

use crate::{
    kubelets,
    node_usage::summary::{NodeUsage, Summary},
    server_state::ServerState,
};

const PATH: &str = "/stats/summary?only_cpu_and_memory=true";
/// Short, because a list waits for all of its nodes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest summary that is read; a pod has about a kilobyte.
const SUMMARY_BYTES_MAX: usize = 16 << 20;
/// The time between two summaries of an agent that does not measure rates.
const OLD_AGENT_WINDOW: Duration = Duration::from_secs(1);

/// The usage of a node; `None` if its kubelet does not answer.
pub(super) async fn usage(state: &ServerState, node: &str) -> Option<NodeUsage> {
    let object = state.caches.get("", "nodes", "", node)?;
    if is_lost(&object.value()) {
        return None;
    }
    let usage = ask(state, node).await;
    usage.inspect_err(|error| tracing::info!(node, "no resource usage: {}", error.message)).ok()
}

/// Whether a node has stopped to renew its status. Its kubelet would not answer either.
fn is_lost(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
}

async fn ask(state: &ServerState, node: &str) -> Result<NodeUsage, Status> {
    let (window, summary) = summary(state, node).await?;
    if let Some(window) = window {
        return Ok(NodeUsage::new(&summary, window));
    }
    tokio::time::sleep(OLD_AGENT_WINDOW).await;
    let (_, mut later) = self::summary(state, node).await?;
    later.measure_since(&summary);
    Ok(NodeUsage::new(&later, OLD_AGENT_WINDOW))
}

/// A summary, with the time over which its CPU rates are measured.
async fn summary(state: &ServerState, node: &str) -> Result<(Option<Duration>, Summary), Status> {
    let target = kubelets::target(state, node)?;
    let response = kubelets::get(&state.dialer, &target, PATH, RESPONSE_TIMEOUT).await?;
    let failed = |error: &dyn std::fmt::Display| {
        Status::internal_error(&format!("cannot read the summary of {node}: {error}"))
    };
    if response.status() != StatusCode::OK {
        return Err(failed(&response.status()));
    }
    let window = response.headers().get(CPU_WINDOW_HEADER).and_then(|value| value.to_str().ok());
    let window = window.and_then(|text| duration::parse(text).ok()?.try_into().ok());
    let body = Limited::new(response.into_body(), SUMMARY_BYTES_MAX).collect().await;
    let bytes = body.map_err(|error| failed(&error))?.to_bytes();
    Ok((window, Summary::parse(&bytes).map_err(|error| failed(&error))?))
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn lost_node_is_not_asked() {
        let node =
            |status: &str| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
        assert!(is_lost(&node("Unknown")));
        assert!(!is_lost(&node("False")) && !is_lost(&json!({})));
    }
}
