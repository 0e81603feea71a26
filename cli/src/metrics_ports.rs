//! `--metrics-bind-address`: metrics on the ports of Kubernetes' and etcd's separate processes.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use kontiki_apiserver::ApiServer;
use kontiki_base::{listen, tasks::Tasks};
use kontiki_config::Common;
use kontiki_netproxy::health::metrics;
use tokio::net::TcpListener;

const PROXY: u16 = 10249;
const STORE: u16 = 2381;
/// The parts of a server whose ports need the API's credentials.
const SECURE: [(&str, u16); 2] = [("controllers", 10257), ("scheduler", 10259)];
const OF_STORE: &[&str] = &["etcd_", "go_", "grpc_server_", "kontiki_store_", "process_"];

fn bind(config: &Common, port: u16) -> Result<Option<TcpListener>> {
    let Some(address) = config.metrics_bind_address else { return Ok(None) };
    let address = SocketAddr::new(address, port);
    let listener = listen::bind(address).with_context(|| {
        format!("cannot listen on {address}; free the port, or change --metrics-bind-address")
    });
    listener.map(Some)
}

/// Opens the port of kube-proxy.
pub(crate) fn serve_node(config: &Common, tasks: &Tasks) -> Result<()> {
    if let Some(listener) = bind(config, PROXY)? {
        metrics::serve(listener, metrics::OF_PROXY, tasks);
    }
    Ok(())
}

/// Opens the port of etcd.
pub(crate) fn serve_store(config: &Common, tasks: &Tasks) -> Result<()> {
    if let Some(listener) = bind(config, STORE)? {
        metrics::serve(listener, OF_STORE, tasks);
    }
    Ok(())
}

/// Opens the ports of kube-controller-manager and kube-scheduler.
pub(crate) fn serve_components(
    config: &Common,
    api: &ApiServer,
    tls: &kontiki_base::tls::Acceptor,
    tasks: &Tasks,
) -> Result<()> {
    for (part, port) in SECURE {
        if let Some(listener) = bind(config, port)? {
            api.serve_metrics(part, listener, tls.clone(), tasks);
        }
    }
    Ok(())
}
