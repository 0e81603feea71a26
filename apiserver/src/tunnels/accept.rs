//! Accepts an agent's tunnel.

use http::Response;
use kontiki_access::serving::ExternalCertificate;
use kontiki_api::Status;
use kontiki_base::tls::peer::PeerCertificates;
use kontiki_tunnel::server::AcceptError;

use super::Tunnels;
use crate::{
    request_context::{RequestContext, Source},
    response::Body,
};

/// Answers the upgrade request of an agent.
pub(crate) fn accept(
    tunnels: &Tunnels,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    ExternalCertificate::refuse(&context.parts.extensions)?;
    let node = node_of(&context.source)?.to_owned();
    let certificates = context.parts.extensions.get::<PeerCertificates>().cloned();
    match tunnels.agents.accept(&node, certificates.as_ref(), &mut context.parts) {
        Ok(response) => Ok(response.map(|()| Body::empty())),
        Err(error) => Err(refusal_status(&error)),
    }
}

/// Returns the answer to an agent whose tunnel is refused.
pub fn refusal_status(error: &AcceptError) -> Status {
    match error {
        AcceptError::TooMany(_) => Status::too_many_requests(error.to_string(), 10),
        _ => Status::bad_request(error.to_string()),
    }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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
