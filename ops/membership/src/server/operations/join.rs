//! The endpoints that let agents and servers join, and that renew the certificates of nodes.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::Status;
use kontiki_pki::{node_requests, restored_tokens};

use super::{Operations, servers};
use crate::{
    join::{
        holder,
        wire::{AgentReply, AgentRequest, ServerReply, ServerRequest},
    },
    server::node_names::Reserved,
};

impl Operations {
    pub(super) async fn join_agent(
        &self,
        request: &AgentRequest,
        source: Option<IpAddr>,
    ) -> Result<AgentReply, Status> {
        tracing::info!("agent {:?} joins", request.node_name);
        self.check_tokens()?;
        // Signing comes first, so that a reserved name is rejected with the right reason.
        let mut reply = self.sign(request, source).await?;
        let Some(api) = &self.api else { return Ok(reply) };
        let name = &request.node_name;
        let node = api.find::<Node>("", name).await;
        let node = node.map_err(|error| Status::service_unavailable(error.to_string()))?;
        if node.is_some_and(|node| !holder::may_join(&node, request.node_secret.as_deref())) {
            tracing::warn!("a second machine was refused the name of node {name:?}");
            return Err(Status {
                code: 409,
                reason: "Conflict".into(),
                ..Status::bad_request(holder::taken(name))
            });
        }
        // An agent of an earlier release learns the mode only here.
        let mode = crate::pod_network::current(api, self.cluster.pod_network).await;
        reply.cluster.pod_network =
            mode.map_err(|error| Status::service_unavailable(error.to_string()))?;
        Ok(reply)
    }

    /// Fails with the reason if an agent that asks from `source` may not have this name or one of
    /// these addresses.
    pub fn check_agent(
        &self,
        name: &str,
        addresses: &[IpAddr],
        source: Option<IpAddr>,
    ) -> Result<(), String> {
        let members = &self.store.members();
        let services = &self.cluster.service_cidr;
        Reserved { own: &self.names, members, services, source }.check(name, addresses)
    }

    /// Signs a node's certificates.
    pub(super) async fn sign(
        &self,
        request: &AgentRequest,
        source: Option<IpAddr>,
    ) -> Result<AgentReply, Status> {
        let name = &request.node_name;
        self.check_agent(name, &request.addresses, source).map_err(Status::bad_request)?;
        let secrets = self.keys.secrets().await;
        let authority = secrets.cluster.signer();
        let (client, serving) = node_requests(name, &request.addresses);
        let sign = |csr: &str, certificate| {
            authority.sign(csr, certificate).map_err(|e| Status::bad_request(e.to_string()))
        };
        Ok(AgentReply {
            ca: secrets.cluster.roots().pem,
            serial: secrets.serial,
            client_chain: sign(&request.client_request, &client)?,
            serving_chain: sign(&request.serving_request, &serving)?,
            servers: servers(&self.store.members()),
            cluster: self.cluster.clone(),
        })
    }

    pub(super) async fn join_server(&self, request: &ServerRequest) -> Result<ServerReply, Status> {
        tracing::info!("server {:?} joins", request.name);
        self.check_tokens()?;
        Ok(ServerReply {
            secrets: self.keys.secrets().await,
            servers: servers(&self.store.members()),
            cluster: self.cluster.clone(),
            cluster_version: self.store.cluster_version(),
        })
    }

    /// Fails while a restored backup's tokens still exist. The API starts serving shortly before
    /// they are deleted.
    fn check_tokens(&self) -> Result<(), Status> {
        if self.api.is_some() && restored_tokens::exist(&self.data_dir) {
            return Err(Status::service_unavailable("the join tokens are being replaced"));
        }
        Ok(())
    }
}
