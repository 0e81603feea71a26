//! Accepts an agent's tunnel.

use std::{sync::Arc, time::Duration};

use http::{HeaderValue, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use kontiki_api::Status;
use kontiki_base::{
    errors::error_chain,
    tasks::TaskKind,
    tls::peer::{PeerCertificates, Validity},
    tunnel::PROTOCOL,
};
use rustls::pki_types::UnixTime;
use tokio::time::timeout;

use super::{Reservation, Tunnels, tunnel::Tunnel};
use crate::{
    request_context::{RequestContext, Source},
    response::Body,
};

const TUNNEL: TaskKind = TaskKind::logged("tunnel");

/// Answers the upgrade request of an agent.
pub(crate) fn accept(
    tunnels: &Arc<Tunnels>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let node = node_of(&context.source)?.to_owned();
    if !context.header(header::UPGRADE).eq_ignore_ascii_case(PROTOCOL) {
        return Err(Status::bad_request(format!("the request must upgrade to {PROTOCOL}")));
    }
    let agent = context.parts.extensions.remove::<OnUpgrade>();
    let agent = agent.ok_or_else(|| Status::bad_request("this connection cannot be upgraded"))?;
    let certificates = context.parts.extensions.get::<PeerCertificates>();
    let expires = time_left(certificates, UnixTime::now());
    let reservation = tunnels.reserve(&node).ok_or_else(|| {
        Status::too_many_requests(format!("node {node} has too many tunnels to this server"), 10)
    })?;
    let shutdown = tunnels.tasks.shutdown();
    tunnels.tasks.spawn_infallible(TUNNEL, async move {
        shutdown.run_until_cancelled(keep(reservation, agent, expires)).await;
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
    Ok(response)
}

/// The node whose certificate the connection has. Tokens and impersonation do not count, because
/// what is sent through a tunnel is meant for the machine that has the node's key.
fn node_of(source: &Source) -> Result<&str, Status> {
    let user = match source {
        Source::Network { certificate } => certificate.as_ref(),
        Source::InProcess { .. } => None,
    };
    user.and_then(|user| user.node_name()).ok_or_else(|| {
        Status::forbidden("", "", "", "only a node's own certificate opens its tunnel")
    })
}

/// Time until the node's certificate expires.
fn time_left(certificates: Option<&PeerCertificates>, now: UnixTime) -> Duration {
    let leaf = certificates.and_then(|certificates| certificates.0.first());
    let end = leaf.and_then(|leaf| Validity::from_certificate(leaf)).map(|valid| valid.not_after);
    Duration::from_secs(end.map_or(0, |end| end.as_secs().saturating_sub(now.as_secs())))
}

/// Holds the tunnel until it is lost or its certificate expires. Connections through it go on after
/// that.
async fn keep(reservation: Reservation, agent: OnUpgrade, expires: Duration) {
    let started = async { Tunnel::start(agent.await?).await };
    let driver = match started.await {
        Ok((tunnel, driver)) => {
            reservation.fill(tunnel);
            driver
        }
        Err(error) => {
            tracing::debug!(node = reservation.node, "no tunnel: {}", error_chain(&error));
            return;
        }
    };
    if let Ok(Err(error)) = timeout(expires, driver).await {
        tracing::debug!(node = reservation.node, "tunnel lost: {}", error_chain(&error));
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::user::UserInfo;

    use super::*;

    #[test]
    fn only_certificates_of_nodes_open_tunnels() {
        let check = |source: Source, expected: Result<&str, u16>| {
            assert_eq!(node_of(&source).map_err(|status| status.code), expected, "{source:?}");
        };
        let user = |name: &str, groups: &[&str]| Some(Arc::new(UserInfo::new(name, groups)));
        let network = |certificate| Source::Network { certificate };
        check(network(user("system:node:n1", &["system:nodes"])), Ok("n1"));
        check(network(user("system:node:n1", &[])), Err(403));
        check(network(user("admin", &["system:masters"])), Err(403));
        check(network(None), Err(403));
        let node = Arc::new(UserInfo::new("system:node:n1", &["system:nodes"]));
        check(Source::InProcess { user: node }, Err(403));
    }
}
