//! TLS settings of the API port: versions, cipher suites, SNI certificates and additional client
//! CAs.

mod cipher_suites;
mod named;
#[cfg(test)]
mod tests;

use std::{path::Path, sync::Arc};

use kontiki_api::Status;
use kontiki_base::{
    tasks::Tasks,
    tls::{self, ClientCertificates, Credentials, Roots, peer::ExternalAuthorities},
};
use kontiki_files::{
    settings::{Result, at, unreadable},
    text,
};
use rustls::pki_types::UnixTime;

pub use self::{cipher_suites::CipherSuites, named::NamedCertKey};

#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub cipher_suites: CipherSuites,
    pub named: Vec<NamedCertKey>,
    pub client_ca: Option<ClientCa>,
}

/// Additional CAs whose client certificates authenticate users of the API, and are trusted for
/// nothing else.
#[derive(Clone, Debug)]
pub struct ClientCa {
    pub roots: Roots,
    pub authorities: ExternalAuthorities,
}

/// A request extension that marks a client certificate issued by a [`ClientCa`].
#[derive(Clone, Copy, Debug)]
pub struct ExternalCertificate;

impl ExternalCertificate {
    /// Rejects a request with an external certificate. Routes for the cluster's members and
    /// administrators need this check, because another CA can issue any name and group.
    pub fn refuse(request: &http::Extensions) -> Result<(), Status> {
        let why = "certificates of --client-ca-file are only for the Kubernetes API; use one of the \
                   cluster's CA, such as that in admin.kubeconfig";
        request.get::<Self>().map_or(Ok(()), |_| Err(Status::forbidden("", "", "", why)))
    }
}

impl ClientCa {
    pub fn load(path: &Path) -> Result<ClientCa> {
        let flag = || format!("--client-ca-file {}", path.display());
        let roots = Roots { pem: text::read(path).map_err(unreadable).map_err(at(flag()))? };
        let authorities =
            ExternalAuthorities::parse(&roots).map_err(unreadable).map_err(at(flag()))?;
        for warning in authorities.warnings(UnixTime::now()) {
            tracing::warn!(
                "{}: {warning}, so what it has signed is refused; replace or remove it, unless it \
                 is there as a client's own certificate",
                flag()
            );
        }
        Ok(ClientCa { roots, authorities })
    }
}

impl Settings {
    /// Returns the CAs for client certificates: the cluster's CA and those from `--client-ca-file`.
    pub fn user_roots(&self, cluster: &Roots) -> Roots {
        let further = self.client_ca.as_ref().map_or("", |ca| &ca.roots.pem);
        Roots { pem: format!("{}\n{further}", cluster.pem) }
    }

    /// Builds the TLS config of an API port. The handshake only requests client certificates; the
    /// API server verifies them later. SNI certificates are reloaded in the background until
    /// `tasks` stop.
    pub fn server_config(
        &self,
        identity: &Credentials,
        cluster: &Roots,
        tasks: &Tasks,
    ) -> Result<tls::Acceptor> {
        // Go's clients send a certificate only if the handshake names its CA.
        let hints = self.user_roots(cluster);
        let mut config = tls::server_config_with(
            &self.cipher_suites,
            identity,
            &hints,
            ClientCertificates::Requested,
            &[b"h2", b"http/1.1"],
        )
        .map_err(unreadable)?;
        if !self.named.is_empty() {
            let resolver = Arc::new(named::Resolver::load(identity, &self.named)?);
            tasks.spawn_permanent("certificates by name", resolver.clone(), |resolver, tasks| {
                resolver.run(tasks.shutdown())
            });
            config = config.with(|config| config.cert_resolver = resolver.clone());
        }
        Ok(config)
    }
}
