//! `/metrics/targets/servers` and `/metrics/targets/nodes`, for Prometheus' `http_sd_configs`.
//!
//! Debian builds Prometheus without Kubernetes' discovery. Nodes have the labels that it would give
//! them. Servers are the store's members, so that one that is down remains a target.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use kontiki_api::{meta, user::UserInfo};
use kontiki_apiserver::{Body, Extension, response};
use kontiki_json::{Value, json};
use kontiki_raft::Store;

use super::authorize;

pub(super) const PREFIX: &str = "/metrics/targets/";
const SERVERS: &str = "/metrics/targets/servers";
const NODES: &str = "/metrics/targets/nodes";

pub(super) struct Targets(pub(super) Store);

impl Extension for Targets {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        let state = match authorize(user, &request, &[SERVERS, NODES]) {
            Ok(state) => state,
            Err(status) => return response::status(&status),
        };
        let groups: Value = if request.uri().path() == SERVERS {
            let members = self.0.members().into_iter();
            members.map(|member| json!({ "targets": [member.api_address] })).collect()
        } else {
            let nodes = state.caches.in_namespace("", "nodes", "");
            nodes.iter().filter_map(|node| kubelet(&node.value())).collect()
        };
        response::value(StatusCode::OK, &groups)
    }
}

fn kubelet(node: &Value) -> Option<Value> {
    let (name, status) = (meta::name(node), &node["status"]);
    let address = status["addresses"].as_array()?.iter().find(|one| one["type"] == "InternalIP")?;
    let address: IpAddr = address["address"].as_str()?.parse().ok()?;
    let port = status["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64()?.try_into().ok()?;
    Some(json!({
        "targets": [SocketAddr::new(address, port).to_string()],
        "labels": { "instance": name, "__meta_kubernetes_node_name": name },
    }))
}
