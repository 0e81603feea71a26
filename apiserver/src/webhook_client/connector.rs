//! Connections to webhooks: TCP to an endpoint of the Service or to the host, then TLS.

use std::sync::Arc;

use http::Uri;
use kontiki_admission::webhook_users::WebhookUsers;
use kontiki_base::{errors::error_chain, https_proxy::Proxies};
use kontiki_webhook::pool;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use super::{ConfigError, Endpoint, Network};
use crate::{
    dial::{self, DialTarget, Dialer, Location, Security, Stream, Trust},
    services::{self, ServiceRef},
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Runs connections as tasks of the dialer.
#[derive(Clone)]
pub(super) struct Executor(pub(super) Arc<Dialer>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, connection: F) {
        self.0.drive(connection);
    }
}

/// Opens connections to one server.
#[derive(Clone)]
pub(super) struct Connector {
    endpoint: Arc<Endpoint>,
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
    users: Option<Arc<WebhookUsers>>,
    proxies: Arc<Proxies>,
    network: Network,
}

impl Connector {
    pub(super) fn new(
        endpoint: &Endpoint,
        network: &Network,
        users: Option<Arc<WebhookUsers>>,
    ) -> Result<Connector, ConfigError> {
        let name = ServerName::try_from(endpoint.host.clone())
            .map_err(|source| ConfigError::ServerName { host: endpoint.host.clone(), source })?;
        // HTTP/2 is not used: it would send all requests to one pod of a Service, and requests to a
        // hanging webhook could use up the streams that other webhooks need.
        let config = dial::client_config(Trust::Authorities(&endpoint.ca_bundle), None)?;
        Ok(Connector {
            endpoint: Arc::new(endpoint.clone()),
            name,
            tls: Arc::new(config),
            users,
            proxies: Arc::new(Proxies::from_env()),
            network: network.clone(),
        })
    }

    pub(super) async fn connect(self, uri: Uri) -> Result<pool::Stream, BoxError> {
        let dialer = self.network.dialer.clone();
        dialer.open_shared(self.open_secured(uri)).await?
    }

    async fn open_secured(mut self, uri: Uri) -> Result<pool::Stream, BoxError> {
        let stream = self.open(&uri).await?;
        if let Some(users) = &self.users {
            let user = users.find(&self.endpoint.host, self.endpoint.port).await;
            if let Some(certificate) = user.certificate {
                Arc::make_mut(&mut self.tls).client_auth_cert_resolver = Arc::new(certificate);
            }
        }
        let secured = TlsConnector::from(self.tls).connect(self.name, stream).await;
        Ok(pool::Stream::new(secured.map_err(|error| dial::go_error(&error))?))
    }

    async fn open(&self, uri: &Uri) -> Result<Stream, BoxError> {
        let Endpoint { host, port, service, .. } = &*self.endpoint;
        if let Some((namespace, name)) = service {
            let service =
                ServiceRef { namespace: namespace.clone(), name: name.clone(), port: *port };
            let Network { caches, dialer } = &self.network;
            let target = services::resolve(caches, dialer, &service, Security::Plain).await?;
            return Ok(dialer.open(&target).await?.0);
        }
        if let Some(connected) = self.proxies.tunnel(uri).await {
            // The error chain is flattened, because users see only the innermost error, which does
            // not name the proxy.
            return Ok(Box::new(connected.map_err(|error| error_chain(&error))?));
        }
        let unknown = || format!("dial tcp: lookup {host}: no such host");
        let found = tokio::net::lookup_host((host.as_str(), *port)).await.map_err(|_| unknown())?;
        let mut found = found.map(|address| (address, Location::External));
        let (address, location) = found.next().ok_or_else(unknown)?;
        let first = DialTarget::new(address, Security::Plain, location);
        let target = DialTarget { alternatives: found.collect(), ..first };
        Ok(self.network.dialer.open(&target).await?.0)
    }
}
