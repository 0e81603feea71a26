//! What agents, `doctor` and `why` say about a node whose certificate has expired.

use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_json::Value;

/// The annotation in which an agent reports its certificates on its Node.
pub const REPORT_ANNOTATION: &str = "kontiki.dev/certificates";

/// How an agent without a valid certificate gets a new one.
pub const REMEDY: &str = "run `kontiki token create` on a server, and restart the agent with \
    --token TOKEN, or with `token: TOKEN` in /etc/kontiki/config.yaml; its pods and its data stay";

/// Whether the certificate that the node's agent has last reported has expired.
pub fn has_expired(node: &Value, now: Timestamp) -> bool {
    let report = meta::annotation(node, REPORT_ANNOTATION).unwrap_or_default();
    let report = Value::parse(report.as_bytes()).unwrap_or_default();
    report["expires"].as_i64().is_some_and(|second| second < now.as_second())
}
