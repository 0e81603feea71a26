//! The endpoints below `/kontiki/v1/`: joining, members, backups and hashes of the state.

mod join;
mod members;

use std::{net::IpAddr, path::PathBuf, sync::Arc};

use bytes::Bytes;
use futures::TryStreamExt;
use http::{Request, Response};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::Body;
use kontiki_base::{query::Query, tls::peer::PeerAddress};
use kontiki_client::Client;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings};
use kontiki_pki::ServerNames;
use kontiki_raft::{Member, Revision, Store, backup::Attachment};
use kontiki_routes::{
    Handler, HandlerResult, Route, calling_node, decode, encode, forbidden, json,
    paths::MEMBERS_PATH,
};

use super::rotation::ServerKeys;
use crate::join::{
    wire,
    wire::{AgentRequest, rotation::Announcement},
};

/// The endpoints of one server.
pub struct Operations {
    pub store: Store,
    pub keys: Arc<ServerKeys>,
    pub cluster: ClusterSettings,
    /// The names and addresses in this server's certificates.
    pub names: ServerNames,
    pub data_dir: PathBuf,
    /// An API client with administrator rights, or `None` in a store-only cluster.
    pub api: Option<Client>,
}

impl Handler for Operations {
    async fn handle(
        &self,
        route: Route,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> HandlerResult {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let member_path = request.uri().path().strip_prefix(MEMBERS_PATH).unwrap_or_default();
        let member_path = member_path.trim_start_matches('/');
        let source = source_address(request);
        match route {
            Route::JoinAgent | Route::Renew if self.cluster.store_only => {
                Err(Status::bad_request("this cluster is a store only: it has no workers"))
            }
            Route::JoinAgent => json(&self.join_agent(&decode(request)?, source).await?),
            Route::JoinServer => json(&self.join_server(&decode(request)?).await?),
            Route::Renew => {
                let request: AgentRequest = decode(request)?;
                if calling_node(user)? != request.node_name {
                    return Err(forbidden(user, "a node renews its own certificates only"));
                }
                json(&self.sign(&request, source).await?)
            }
            Route::ListServers => json(&self.server_list().await),
            Route::ListMembers => json(&self.member_list()),
            Route::MemberStatus => json(&self.member_statuses().await),
            Route::AddMember => {
                self.add_member(decode(request)?).await?;
                json(&self.member_list())
            }
            Route::ChangeMember => {
                self.change_member(member_path, &query).await?;
                json(&self.member_list())
            }
            Route::RemoveMember => {
                self.remove_member(member_path).await?;
                json(&self.member_list())
            }
            Route::Hash => json(&self.hash(&query).await?),
            Route::Secrets => {
                tracing::info!("handing the cluster's keys to {} for a backup", user.name);
                json(&wire::SecretsReply { secrets: self.keys.secrets().await })
            }
            Route::Snapshot => self.snapshot(user, request).await.map(Response::new),
            _ => Err(Status::no_such_resource()),
        }
    }
}

impl Operations {
    async fn server_list(&self) -> wire::ServerListReply {
        let secrets = self.keys.secrets().await;
        wire::ServerListReply {
            servers: servers(&self.store.members()),
            cluster: Some(self.cluster.clone()),
            cluster_version: self.store.cluster_version(),
            rotation: (secrets.serial != 0).then(|| Announcement {
                serial: secrets.serial,
                certificates_serial: secrets.certificates_serial,
                ca: secrets.cluster.roots().pem,
            }),
        }
    }

    /// Streams a backup of a store-only cluster. In other clusters, `kontiki_backup` serves this
    /// route.
    async fn snapshot(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Body, Status> {
        let wanted: wire::SnapshotRequest = decode(request)?;
        let mut attachments = vec![Attachment {
            name: CLUSTER_ATTACHMENT.to_owned(),
            contents: encode(&self.cluster)?.into(),
        }];
        attachments.extend(wanted.decoded_attachments()?);
        if !wanted.stale {
            self.store.read_index().await.map_err(|error| store_status(&error))?;
        }
        let backup = self.store.backup(attachments).await.map_err(|error| store_status(&error))?;
        tracing::info!(revision = %backup.manifest.revision, "sending a backup to {}", user.name);
        Ok(Body::stream(backup.map_err(Into::into)))
    }

    async fn hash(&self, query: &Query) -> Result<wire::HashReply, Status> {
        let revision = match query.get("revision") {
            Some(text) => {
                let parsed = text
                    .parse()
                    .map_err(|_| Status::bad_request(format!("invalid revision {text:?}")))?;
                Some(Revision(parsed))
            }
            None => None,
        };
        let (revision, hash) =
            self.store.hash(revision).await.map_err(|error| store_status(&error))?;
        Ok(wire::HashReply {
            member: self.store.id().to_string(),
            revision: revision.0,
            hash: format!("{hash:016x}"),
        })
    }
}

/// Returns the address that a request has come from.
pub fn source_address(request: &Request<Bytes>) -> Option<IpAddr> {
    request.extensions().get::<PeerAddress>().map(|peer| peer.0.ip())
}

/// `host:port` of the API servers of all members.
pub fn servers(members: &[Member]) -> Vec<String> {
    let mut servers: Vec<String> = members
        .iter()
        .map(|member| member.api_address.clone())
        .filter(|address| !address.is_empty())
        .collect();
    servers.sort();
    servers
}

fn store_status(error: &kontiki_raft::Error) -> Status {
    use kontiki_raft::Error;
    let text = kontiki_base::errors::error_chain(error);
    match error {
        Error::Declined { .. } => Status::bad_request(text),
        Error::Compacted { .. } => Status::expired(text),
        _ => Status::service_unavailable(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_the_members_with_an_api_address() {
        let members = ["127.0.0.1:6443", "", "10.0.0.1:6443"].map(|api| Member {
            id: kontiki_raft::MemberId(1),
            name: "a".to_owned(),
            peer_address: String::new(),
            api_address: api.to_owned(),
            client_address: String::new(),
            voter: true,
        });
        assert_eq!(servers(&members), ["10.0.0.1:6443", "127.0.0.1:6443"]);
    }
}
