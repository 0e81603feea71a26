//! Clients of single servers. They never fail over, so the history says which server responded.

use std::{collections::BTreeMap, fs, net::IpAddr, path::Path, sync::OnceLock, time::Duration};

use anyhow::{Context, Result};
use http::Method;
use kontiki_base::{
    pki::{AUTHORITY_LIFETIME, Authority, CertificateRequest},
    tls::{Identity, Roots},
};
use kontiki_client::{Client, ConnectOptions, ServerList, client::Reply};
use kontiki_json::Value;
use kontiki_lab::cluster::API_PORT;
use parking_lot::Mutex;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use super::{DATA_DIR, Testbed};

/// Longer than the store's own timeout, so that its errors are recorded.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// Clients by the server's address and the number of the connection: 0 for requests, others for
/// watches.
#[derive(Default)]
pub(super) struct Clients {
    credentials: OnceLock<(Roots, Identity, ClientTlsConfig)>,
    kubernetes: Mutex<BTreeMap<(IpAddr, usize), Client>>,
    etcd: Mutex<BTreeMap<(IpAddr, usize), etcd_client::Client>>,
}

/// Limits the time of a request.
pub(crate) async fn bounded<T, E: Into<anyhow::Error>>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.context("no response")?.map_err(Into::into)
}

/// Issues a certificate that is still valid when those of the hosts have expired.
fn issue_lasting(pki: &Path, user: &str, group: Option<&str>) -> Result<Identity> {
    let read = |name| fs::read_to_string(pki.join(name));
    let authority = Authority { certificate_pem: read("ca.crt")?, key_pem: read("ca.key")? };
    let request = CertificateRequest::client(user, group);
    Ok(authority.issue(&CertificateRequest { lifetime: AUTHORITY_LIFETIME, ..request })?)
}

impl Testbed {
    /// Reads the administrator's credentials. The credentials that are read first are used for the
    /// whole run.
    pub(super) fn load_credentials(&self, server: &str) -> Result<()> {
        let pki = self.path(server, DATA_DIR)?.join("pki");
        let (store_client, admin) = if self.has_partial_faults {
            (
                issue_lasting(&pki.join("store"), "root", None)?,
                issue_lasting(&pki, "admin", Some("system:masters"))?,
            )
        } else {
            (
                Identity::load(&pki.join("store/client.crt"), &pki.join("store/client.key"))?,
                Identity::load(&pki.join("admin.crt"), &pki.join("admin.key"))?,
            )
        };
        let store = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(fs::read(pki.join("store/ca.crt"))?))
            .identity(tonic::transport::Identity::from_pem(
                store_client.chain_pem,
                store_client.key_pem,
            ));
        let roots = Roots::load(&pki.join("ca.crt"))?;
        self.clients.credentials.get_or_init(|| (roots, admin, store));
        Ok(())
    }

    pub(crate) fn kubernetes(&self, server: &str, connection: usize) -> Result<Client> {
        let address = self.lab().host(server)?.address();
        if let Some(client) = self.clients.kubernetes.lock().get(&(address, connection)) {
            return Ok(client.clone());
        }
        let admin = self.clients.credentials.get().context("no credentials")?.1.clone();
        let client = self.kubernetes_as(server, admin)?;
        self.clients.kubernetes.lock().insert((address, connection), client.clone());
        Ok(client)
    }

    /// Returns a new client that presents this certificate.
    pub(crate) fn kubernetes_as(&self, server: &str, identity: Identity) -> Result<Client> {
        let address = self.lab().host(server)?.address();
        let roots = self.clients.credentials.get().context("no credentials")?.0.clone();
        let servers = ServerList::new(vec![format!("{address}:{API_PORT}")]);
        Ok(Client::remote(ConnectOptions { servers, roots, identity: Some(identity) })?)
    }

    pub(crate) async fn etcd(
        &self,
        server: &str,
        connection: usize,
    ) -> Result<Box<etcd_client::Client>> {
        let address = self.lab().host(server)?.address();
        if let Some(client) = self.clients.etcd.lock().get(&(address, connection)) {
            return Ok(Box::new(client.clone()));
        }
        let tls = self.clients.credentials.get().context("no credentials")?.2.clone();
        let endpoint = Endpoint::from_shared(format!("https://{address}:2379"))?
            .tls_config(tls)?
            .connect_timeout(Duration::from_secs(1))
            .keep_alive_while_idle(true)
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(6));
        // These connections require a leader, as the watches of kube-apiserver do.
        let options = etcd_client::ConnectOptions::new().with_require_leader(connection > 0);
        let channel = etcd_client::Channel::Tonic(endpoint.connect_lazy());
        let connect = etcd_client::Client::from_channel(channel, Some(options));
        let client = Box::pin(connect).await?;
        self.clients.etcd.lock().insert((address, connection), client.clone());
        Ok(Box::new(client))
    }

    pub(crate) async fn get(&self, server: &str, path: &str) -> Result<Reply> {
        bounded(self.kubernetes(server, 0)?.call(Method::GET, path, None)).await
    }

    pub(crate) async fn get_json(&self, server: &str, path: &str) -> Result<Value> {
        Ok(serde_json::from_slice(&self.get(server, path).await?.body)?)
    }

    pub(crate) async fn list(&self, server: &str, path: &str) -> Result<Vec<Value>> {
        Ok(kontiki_json::from_value(self.get_json(server, path).await?["items"].take())?)
    }

    pub(crate) async fn send(
        &self,
        server: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Reply> {
        let body = Some(("application/json", body.to_string().into_bytes()));
        bounded(self.kubernetes(server, 0)?.call(method, path, body)).await
    }

    /// Server-side apply.
    pub(crate) async fn apply(&self, server: &str, path: &str, object: &Value) -> Result<Reply> {
        let body = Some(("application/apply-patch+yaml", object.to_string().into_bytes()));
        let path = format!("{path}?fieldManager=chaos&force=true");
        bounded(self.kubernetes(server, 0)?.call(Method::PATCH, &path, body)).await
    }
}
