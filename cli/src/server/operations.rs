//! The endpoints below `/kontiki/v1/`: joining, members, backups and hashes of the state.
//!
//! Requests are authenticated already; authorization is here.

mod join;
mod members;

use std::{path::PathBuf, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::TryStreamExt;
use http::{Method, Request, Response, StatusCode, header};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{Body, Extension};
use kontiki_client::Client;
use kontiki_raft::{Member, Revision, Store, backup::Attachment};
use serde::{Serialize, de::DeserializeOwned};

use super::rotation::ServerKeys;
use crate::{
    config::{CLUSTER_ATTACHMENT, ClusterSettings},
    join::wire::{
        AgentRequest,
        rotation::Announcement,
        {self},
    },
    pki::ServerNames,
    token::Role,
};

/// The group of administrators.
pub(super) const MASTERS: &str = "system:masters";

/// The endpoints of one server.
pub(crate) struct Operations {
    pub(crate) store: Store,
    pub(super) keys: Arc<ServerKeys>,
    pub(crate) cluster: ClusterSettings,
    /// What this server's certificates have.
    pub(super) names: ServerNames,
    pub(super) data_dir: PathBuf,
    /// An administrator of the API; `None` in a cluster that is a store only.
    pub(super) api: Option<Client>,
}

impl Extension for Operations {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        let answered = match request.uri().path() {
            wire::SNAPSHOT_PATH => match self.snapshot(user, &request).await {
                Ok(body) => return Response::new(body),
                Err(status) => Err(status),
            },
            _ => self.answer(user, &request).await,
        };
        respond(answered)
    }
}

/// A response with a JSON body, or with a Status.
pub(super) fn respond(result: Result<Vec<u8>, Status>) -> Response<Body> {
    let (status, body) = match result {
        Ok(body) => (StatusCode::OK, body),
        Err(status) => (
            StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            status.encode(),
        ),
    };
    let mut response = Response::new(Body::full(body));
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

impl Operations {
    async fn answer(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Vec<u8>, Status> {
        let path = request.uri().path();
        match (request.method(), path) {
            (&Method::POST, wire::JOIN_AGENT_PATH | wire::RENEW_PATH)
                if self.cluster.store_only =>
            {
                Err(Status::bad_request("this cluster is a store only: it has no workers"))
            }
            (&Method::POST, wire::JOIN_AGENT_PATH) => {
                allow(user, &[Role::Agent.group(), Role::Server.group(), MASTERS])?;
                encode(&self.join_agent(&decode(request)?).await?)
            }
            (&Method::POST, wire::JOIN_SERVER_PATH) => {
                allow_server(user)?;
                encode(&self.join_server(&decode(request)?).await?)
            }
            (&Method::POST, wire::RENEW_PATH) => {
                let request: AgentRequest = decode(request)?;
                match user.node_name() {
                    Some(name) if name == request.node_name => encode(&self.sign(&request).await?),
                    _ => Err(forbidden(user, "a node renews its own certificates only")),
                }
            }
            (&Method::GET, wire::MEMBERS_PATH) => {
                allow(user, &[MASTERS])?;
                encode(&self.member_list())
            }
            (&Method::POST, wire::MEMBERS_PATH) => {
                allow(user, &[MASTERS])?;
                self.add_member(decode(request)?).await?;
                encode(&self.member_list())
            }
            (&Method::GET, wire::MEMBER_STATUS_PATH) => {
                allow(user, &[MASTERS])?;
                encode(&self.member_statuses().await)
            }
            (&Method::POST, path) if path.starts_with(wire::MEMBERS_PATH) => {
                allow(user, &[MASTERS])?;
                let rest = path[wire::MEMBERS_PATH.len()..].trim_start_matches('/');
                self.change_member(rest, request.uri().query().unwrap_or_default()).await?;
                encode(&self.member_list())
            }
            (&Method::GET, wire::SERVERS_PATH) => {
                allow(user, &[MASTERS, "system:nodes"])?;
                encode(&self.server_list().await)
            }
            (&Method::GET, wire::SECRETS_PATH) => {
                allow(user, &[MASTERS])?;
                tracing::info!("handing the cluster's keys to {} for a backup", user.name);
                encode(&wire::SecretsReply { secrets: self.keys.secrets().await })
            }
            (&Method::GET, wire::HASH_PATH) => {
                allow(user, &[MASTERS])?;
                encode(&self.hash(request.uri().query().unwrap_or_default()).await?)
            }
            (&Method::DELETE, _) => match path.strip_prefix(wire::MEMBERS_PATH) {
                Some(id) => {
                    allow(user, &[MASTERS])?;
                    self.remove_member(id.trim_start_matches('/')).await?;
                    encode(&self.member_list())
                }
                None => Err(Status::no_such_resource()),
            },
            _ => Err(Status::no_such_resource()),
        }
    }

    async fn server_list(&self) -> wire::ServerListReply {
        let secrets = self.keys.secrets().await;
        wire::ServerListReply {
            servers: servers(&self.store.members()),
            cluster: Some(self.cluster.clone()),
            rotation: (secrets.serial != 0).then(|| Announcement {
                serial: secrets.serial,
                certificates_serial: secrets.certificates_serial,
                ca: secrets.cluster.roots().pem,
            }),
        }
    }

    /// Streams a backup.
    async fn snapshot(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Body, Status> {
        allow(user, &[MASTERS])?;
        let wanted: wire::SnapshotRequest = decode(request)?;
        let mut attachments = vec![Attachment {
            name: CLUSTER_ATTACHMENT.to_owned(),
            contents: encode(&self.cluster)?.into(),
        }];
        for wire::Attachment { name, contents } in wanted.attachments {
            let contents = STANDARD
                .decode(contents)
                .map_err(|error| Status::bad_request(format!("attachment {name}: {error}")))?;
            attachments.push(Attachment { name, contents: contents.into() });
        }
        if !wanted.stale {
            self.store.read_index().await.map_err(|error| of_store(&error))?;
        }
        let backup = self.store.backup(attachments).await.map_err(|error| of_store(&error))?;
        tracing::info!(revision = %backup.manifest.revision, "sending a backup to {}", user.name);
        Ok(Body::stream(backup.map_err(Into::into)))
    }

    async fn hash(&self, query: &str) -> Result<wire::HashReply, Status> {
        let wanted = query.split('&').find_map(|pair| pair.strip_prefix("revision="));
        let revision = match wanted {
            Some(text) => {
                let parsed = text
                    .parse()
                    .map_err(|_| Status::bad_request(format!("invalid revision {text:?}")))?;
                Some(Revision(parsed))
            }
            None => None,
        };
        let (revision, hash) = self.store.hash(revision).await.map_err(|error| of_store(&error))?;
        Ok(wire::HashReply {
            member: self.store.id().to_string(),
            revision: revision.0,
            hash: format!("{hash:016x}"),
        })
    }
}

/// `host:port` of the API servers of all members.
pub(super) fn servers(members: &[Member]) -> Vec<String> {
    let mut servers: Vec<String> = members
        .iter()
        .map(|member| member.api_address.clone())
        .filter(|address| !address.is_empty())
        .collect();
    servers.sort();
    servers
}

pub(super) fn allow(user: &UserInfo, groups: &[&str]) -> Result<(), Status> {
    if groups.iter().any(|group| user.in_group(group)) {
        return Ok(());
    }
    Err(forbidden(user, "not for this user"))
}

fn allow_server(user: &UserInfo) -> Result<(), Status> {
    if user.in_group(Role::Agent.group()) && !user.in_group(Role::Server.group()) {
        return Err(forbidden(
            user,
            "this token lets a machine join as an agent, not as a server; use the one in \
             `server-token`, or make one with `kontiki token create --server`",
        ));
    }
    allow(user, &[Role::Server.group(), MASTERS])
}

pub(super) fn forbidden(user: &UserInfo, why: &str) -> Status {
    Status {
        code: 403,
        reason: "Forbidden".into(),
        message: format!("user {:?}: {why}", user.name),
        details: None,
        continue_token: None,
        conflict: None,
    }
}

fn of_store(error: &kontiki_raft::Error) -> Status {
    use kontiki_raft::Error;
    let text = kontiki_base::errors::error_chain(error);
    match error {
        Error::Declined { .. } => Status::bad_request(text),
        Error::Compacted { .. } => Status::expired(text),
        _ => Status::service_unavailable(text),
    }
}

pub(super) fn decode<T: DeserializeOwned>(request: &Request<Bytes>) -> Result<T, Status> {
    serde_json::from_slice(request.body())
        .map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(value).map_err(|error| Status::internal_error(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_token_does_not_get_the_private_keys() {
        let user = |group: &str| UserInfo::new("system:bootstrap:abcdef", &[group]);
        assert!(allow_server(&user(Role::Server.group())).is_ok());
        let refusal = allow_server(&user(Role::Agent.group())).unwrap_err();
        assert_eq!(refusal.code, 403);
        assert!(refusal.message.contains("join as an agent, not as a server"));
        assert!(allow_server(&user("system:authenticated")).is_err());
    }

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
