//! Clients of the old and the new API servers, and the question which of them answers at an address.

use std::time::Duration;

use anyhow::{Context, Result};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kontiki_base::{
    pki::{Authority, CertificateRequest},
    tls::{self, Identity, Roots},
};
use kontiki_client::{Body, Client, ConnectOptions, Route, ServerList};
use kontiki_pki::API_SERVER_NAME;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

/// How long a server that has just been started may take to answer.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(15);
const PROBE_MAX: Duration = Duration::from_secs(3);
const VERSION_BYTES_MAX: usize = 1 << 16;

/// Credentials that both clusters accept, since they have the same CAs.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) roots: Roots,
    pub(crate) identity: Identity,
}

/// What answers at the address of an API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Responder {
    Kontiki,
    OldApiServer,
    /// The host is there, and no API server of this cluster runs on it.
    Nobody,
    /// The host is off or cut off, or its port gives no answer. It may have an API server.
    Unreachable,
}

impl Credentials {
    /// Issues a certificate of an administrator, which is never saved.
    pub(crate) fn administrator(clients: &Authority, roots: Roots) -> Result<Credentials> {
        let request = CertificateRequest::client("kontiki-import", Some("system:masters"));
        Ok(Credentials { roots, identity: clients.issue(&request)? })
    }

    /// Returns a client. It checks the name that all API servers have, since an address may be in
    /// no certificate.
    pub(crate) fn client(&self, servers: &[String]) -> Result<Client> {
        let options = ConnectOptions {
            servers: ServerList::new(servers.to_vec()),
            roots: self.roots.clone(),
            identity: Some(self.identity.clone()),
        };
        let route = Route { server_name: Some(API_SERVER_NAME.to_owned()), ..Route::default() };
        Ok(Client::remote_by(options, route)?)
    }

    pub(crate) async fn probe(&self, address: &str) -> Responder {
        let probe = async {
            match TcpStream::connect(address).await {
                Ok(_) => self.ask_version(address).await.unwrap_or(Responder::Unreachable),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                    Responder::Nobody
                }
                Err(_) => Responder::Unreachable,
            }
        };
        tokio::time::timeout(PROBE_MAX, probe).await.unwrap_or(Responder::Unreachable)
    }

    /// Returns the addresses at which `wanted` is found.
    pub(crate) async fn find(&self, addresses: &[String], wanted: Responder) -> Vec<String> {
        let probes = addresses.iter().map(|address| self.probe(address));
        let found = addresses.iter().zip(futures::future::join_all(probes).await);
        found.filter(|(_, found)| *found == wanted).map(|(address, _)| address.clone()).collect()
    }

    async fn ask_version(&self, address: &str) -> Option<Responder> {
        let client = self.client(&[address.to_owned()]).ok()?.without_retries();
        let request = Request::get("/version").body(Body::empty()).ok()?;
        let (head, body) = client.send_request(request).await.ok()?.into_parts();
        let body = Limited::new(body, VERSION_BYTES_MAX).collect().await.ok()?.to_bytes();
        Some(responder(head.status, &String::from_utf8_lossy(&body)))
    }
}

/// Returns whether one of the addresses takes a connection.
pub(crate) async fn accepts_any(addresses: &[String]) -> bool {
    let accepted = crate::steps::until(ANSWER_MAX, "no port is open", || async {
        for address in addresses {
            let connected = tokio::time::timeout(PROBE_MAX, TcpStream::connect(address)).await;
            if matches!(connected, Ok(Ok(_))) {
                return Ok(());
            }
        }
        anyhow::bail!("tried {}", addresses.join(", "))
    });
    accepted.await.is_ok()
}

fn responder(status: StatusCode, body: &str) -> Responder {
    if is_kontiki(body) {
        Responder::Kontiki
    } else if status == StatusCode::SERVICE_UNAVAILABLE {
        // A k3s that runs only etcd keeps its port open, and answers like this.
        Responder::Nobody
    } else {
        Responder::OldApiServer
    }
}

/// Whether a text has the version of a server or an agent of Kontiki.
pub(crate) fn is_kontiki(version: &str) -> bool {
    version.contains("+kontiki-")
}

/// Returns the `host:port` of the API servers that the Service `kubernetes` leads to.
pub(crate) async fn announced_api_servers(client: &Client) -> Result<Vec<String>> {
    let Some(slice) = client.find::<EndpointSlice>("default", "kubernetes").await? else {
        return Ok(Vec::new());
    };
    let slice = kontiki_api::Object::to_value(&slice);
    let port = slice["ports"][0]["port"].as_u64().and_then(|port| port.try_into().ok());
    let endpoints = slice["endpoints"].as_array().into_iter().flatten();
    let addresses = endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str());
    let port = port.unwrap_or(kontiki_kubeconfig::API_PORT);
    Ok(addresses.map(|address| kontiki_kubeconfig::with_port(address, port)).collect())
}

/// How the old kubelet reaches its cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeAccess {
    pub(crate) name: String,
    pub(crate) servers: Vec<String>,
    roots: String,
    chain: String,
    key: String,
}

impl NodeAccess {
    pub(crate) fn load(kubeconfig: &std::path::Path) -> Result<NodeAccess> {
        let access = kontiki_kubeconfig::load(&[kubeconfig.to_owned()], None)?;
        let lacks = |what: &str| format!("{} has no {what}", kubeconfig.display());
        let identity = access.identity.with_context(|| lacks("client certificate"))?;
        kontiki_kubeconfig::check_validity("the kubelet's certificate", &identity.chain_pem)?;
        let certificates = tls::certificates(&identity.chain_pem)?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&certificates[0])?;
        let mut names = certificate.subject().iter_common_name();
        let name = names.find_map(|name| name.as_str().ok()?.strip_prefix("system:node:"));
        Ok(NodeAccess {
            name: name.with_context(|| lacks("certificate of a node"))?.to_owned(),
            servers: access.servers,
            roots: access.roots.with_context(|| lacks("CA"))?.pem,
            chain: identity.chain_pem,
            key: identity.key_pem,
        })
    }

    pub(crate) fn credentials(&self) -> Credentials {
        Credentials {
            roots: Roots { pem: self.roots.clone() },
            identity: Identity { chain_pem: self.chain.clone(), key_pem: self.key.clone() },
        }
    }

    pub(crate) async fn reaches_kontiki(&self) -> bool {
        let credentials = &self.credentials();
        let answered = crate::steps::until(ANSWER_MAX, "no server answers", || async {
            anyhow::ensure!(!credentials.find(&self.servers, Responder::Kontiki).await.is_empty());
            Ok(())
        });
        answered.await.is_ok()
    }

    pub(crate) fn client(&self) -> Result<Client> {
        self.credentials().client(&self.servers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_refuses_the_certificate_is_an_old_one() {
        let own = format!(r#"{{"gitVersion":"{}"}}"#, kontiki_api::GIT_VERSION);
        for (status, body, expected) in [
            (200, own.as_str(), Responder::Kontiki),
            (200, r#"{"gitVersion":"v1.36.3+k3s1"}"#, Responder::OldApiServer),
            (401, r#"{"reason":"Unauthorized"}"#, Responder::OldApiServer),
            (503, r#"{"message":"apiserver disabled"}"#, Responder::Nobody),
        ] {
            assert_eq!(responder(StatusCode::from_u16(status).unwrap(), body), expected, "{body}");
        }
    }
}
