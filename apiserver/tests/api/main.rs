//! The API server on a real store: over real sockets, and in this process.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod admission;
mod aggregation;
mod answers;
mod audit;
mod conflicts;
mod conformance_regressions;
mod custom_conversion;
mod custom_resources;
mod deletes;
mod exec_websockets;
mod extension_server;
mod fairness;
mod faulty_store;
mod fuzz;
mod guards;
mod kinds;
mod kubectl;
mod lists;
mod logs;
mod node_csi;
mod node_guards;
mod not_serving;
mod oidc;
mod placement;
mod policies;
mod proxies;
mod quotas;
mod resource_metrics;
mod server_side_apply;
mod sockets;
mod startup;
mod status_subresources;
mod streams;
mod support;
mod test_kubelet;
mod test_webhook;
mod tunnels;
mod unstored_kinds;
mod watches;
mod webhooks;
mod websocket_responses;
mod writes;
