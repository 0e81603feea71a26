//! TLS configurations made from identities and roots of trust.
//!
//! Every connection between parts of a cluster is mutual TLS on rustls with aws-lc. An [`Identity`]
//! is a certificate chain with its key; [`Roots`] are trusted authorities.

pub mod external;
pub mod insecure;
pub mod peer;
pub mod subject;

use std::{path::Path, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, SupportedCipherSuite, WantsVerifier,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};

mod acceptor;
mod credentials;
mod requested;
mod server_verifier;
mod system;
mod trust;

pub use acceptor::Acceptor;
pub use credentials::Credentials;
pub use server_verifier::{CertificateVerifier, ChainVerifier, verifier};
pub use system::system_roots;
pub use trust::Trust;

/// Why an identity or a configuration could not be made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A PEM file could not be read.
    #[error("cannot read {what} from {path}")]
    Read {
        /// What was expected in the file.
        what: &'static str,
        path: String,
        source: std::io::Error,
    },
    /// A PEM text does not hold what it should.
    #[error("no valid {what} in PEM: {reason}")]
    Pem { what: &'static str, reason: String },
    /// The TLS library refused the configuration.
    #[error("TLS configuration refused: {0}")]
    Config(String),
}

/// A certificate chain with its private key, both PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// Leaf first, then intermediates (and, for servers that joiners pin, the root).
    pub chain_pem: String,
    /// PKCS#8 private key.
    pub key_pem: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

impl Identity {
    /// Reads chain and key from PEM files.
    pub fn load(chain: &Path, key: &Path) -> Result<Identity, Error> {
        Ok(Identity { chain_pem: read("certificate", chain)?, key_pem: read("private key", key)? })
    }

    /// Whether the key is that of the certificate, and both can be used.
    pub fn check(&self) -> Result<(), Error> {
        Credentials::from(self).key().map(drop)
    }

    fn parse(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
        let key = PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())
            .map_err(|e| Error::Pem { what: "private key", reason: e.to_string() })?;
        Ok((certificates(&self.chain_pem)?, key))
    }
}

/// Trusted authorities, as PEM certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roots {
    /// One or more certificates.
    pub pem: String,
}

impl Roots {
    /// Reads a PEM bundle.
    pub fn load(path: &Path) -> Result<Roots, Error> {
        Ok(Roots { pem: read("CA certificate", path)? })
    }

    pub fn store(&self) -> Result<Arc<RootCertStore>, Error> {
        let mut store = RootCertStore::empty();
        for certificate in certificates(&self.pem)? {
            store.add(certificate).map_err(|e| Error::Config(e.to_string()))?;
        }
        Ok(Arc::new(store))
    }
}

/// The cryptography of all configurations.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Begins a client's configuration with TLS 1.2 and 1.3.
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("aws-lc supports the default versions")
}

/// Makes aws-lc the process's provider. Harmless when called again.
pub fn install_provider() {
    let _ = aws_lc_rs::default_provider().install_default();
}

/// How a server handles client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Connections without a valid certificate are refused.
    Required,
    /// A certificate is verified if there is one.
    Optional,
    /// A certificate is requested, and the handshake proves that the client has its key. The issuer
    /// is not verified: call [`peer::verify_client`] before relying on it.
    Requested,
}

/// The configuration of a server. Sessions are not resumed: a resumed session has the old client
/// certificate, which may have expired or been renewed since. [`Credentials::replace_roots`] replaces
/// `client_roots`.
pub fn server_config(
    identity: impl Into<Credentials>,
    client_roots: &Roots,
    clients: ClientCertificates,
    alpn: &[&[u8]],
) -> Result<Acceptor, Error> {
    server_config_with(aws_lc_rs::DEFAULT_CIPHER_SUITES, identity, client_roots, clients, alpn)
}

/// Builds a server configuration that is limited to the given cipher suites and their TLS versions.
pub fn server_config_with(
    suites: &[SupportedCipherSuite],
    identity: impl Into<Credentials>,
    client_roots: &Roots,
    clients: ClientCertificates,
    alpn: &[&[u8]],
) -> Result<Acceptor, Error> {
    install_provider();
    let credentials: Credentials = identity.into();
    let verifier =
        Arc::new(trust::RotatingClientVerifier::new(credentials.trust(client_roots)?, clients)?);
    credentials.key()?;
    let credentials = Arc::new(credentials);
    Acceptor::new(suites, |builder| {
        let builder = builder.with_client_cert_verifier(verifier.clone());
        let mut config = builder.with_cert_resolver(credentials.clone());
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
        config
    })
}

fn client_verifier(
    roots: Arc<RootCertStore>,
    clients: ClientCertificates,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let builder = match clients {
        ClientCertificates::Required => {
            WebPkiClientVerifier::builder_with_provider(roots, provider())
        }
        ClientCertificates::Optional => {
            WebPkiClientVerifier::builder_with_provider(roots, provider()).allow_unauthenticated()
        }
        ClientCertificates::Requested => return Ok(requested::verifier(&roots)),
    };
    builder.build().map_err(|e| Error::Config(e.to_string()))
}

/// The configuration of a client, with or without a client certificate.
pub fn client_config(
    roots: &Roots,
    identity: Option<&Identity>,
    alpn: &[&[u8]],
) -> Result<ClientConfig, Error> {
    if let Some(identity) = identity {
        return renewable_client_config(roots, &identity.into(), alpn);
    }
    install_provider();
    let builder = client_builder().with_root_certificates(roots.store()?);
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
    Ok(config)
}

/// The configuration of a client whose certificate is renewed while it runs.
/// [`Credentials::replace_roots`] replaces `roots`.
pub fn renewable_client_config(
    roots: &Roots,
    credentials: &Credentials,
    alpn: &[&[u8]],
) -> Result<ClientConfig, Error> {
    install_provider();
    credentials.key()?;
    let verifier = verifier(trust::RotatingServerVerifier::new(credentials.trust(roots)?)?);
    let builder = client_builder().dangerous().with_custom_certificate_verifier(verifier);
    let mut config = builder.with_client_cert_resolver(Arc::new(credentials.clone()));
    config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
    Ok(config)
}

/// All certificates of a PEM text; none is an error.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let list = parsed.map_err(|e| Error::Pem { what: "certificate", reason: e.to_string() })?;
    if list.is_empty() {
        return Err(Error::Pem { what: "certificate", reason: "the text holds none".to_owned() });
    }
    Ok(list)
}

fn read(what: &'static str, path: &Path) -> Result<String, Error> {
    std::fs::read_to_string(path).map_err(|source| Error::Read {
        what,
        path: path.display().to_string(),
        source,
    })
}
