//! A certificate with its key that can be renewed while it is in use.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::sync::watch;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{Error, Identity, Roots, Trust, trust::Parsed};

/// The current identity of a server or client. Each handshake uses the latest one; open connections
/// keep theirs. Cheap to clone.
#[derive(Clone)]
pub struct Credentials {
    current: Arc<ArcSwap<Current>>,
    /// The roots for verifying peers; `None` until `replace_roots` is called.
    roots: watch::Sender<Option<Parsed>>,
}

struct Current {
    identity: Identity,
    key: OnceLock<Arc<CertifiedKey>>,
}

impl Credentials {
    /// Uses another identity from now on, if it is valid.
    pub fn replace(&self, identity: Identity) -> Result<(), Error> {
        let key = OnceLock::from(Arc::new(parse(&identity)?));
        self.current.store(Arc::new(Current { identity, key }));
        Ok(())
    }

    pub fn identity(&self) -> Identity {
        self.current.load().identity.clone()
    }

    /// Replaces the roots with which every server and client that uses these credentials verifies
    /// its peers.
    pub fn replace_roots(&self, roots: &Roots) -> Result<(), Error> {
        self.roots.send_replace(Some(Parsed::new(roots)?));
        Ok(())
    }

    /// The roots of [`Credentials::replace_roots`], or else `initial`.
    pub fn roots_or(&self, initial: &Roots) -> Roots {
        self.roots.borrow().as_ref().map_or(initial, |parsed| &parsed.roots).clone()
    }

    /// Like `roots_or`, but returns parsed roots that follow later replacements.
    pub fn trust(&self, initial: &Roots) -> Result<Trust, Error> {
        Ok(Trust { initial: initial.store()?, replaced: self.roots.subscribe() })
    }

    /// The current identity, parsed.
    pub fn key(&self) -> Result<Arc<CertifiedKey>, Error> {
        let current = self.current.load();
        if let Some(key) = current.key.get() {
            return Ok(key.clone());
        }
        let key = Arc::new(parse(&current.identity)?);
        Ok(current.key.get_or_init(|| key).clone())
    }
}

impl From<Identity> for Credentials {
    fn from(identity: Identity) -> Credentials {
        let current = Current { identity, key: OnceLock::new() };
        let current = Arc::new(ArcSwap::from_pointee(current));
        Credentials { current, roots: watch::Sender::new(None) }
    }
}

impl From<&Identity> for Credentials {
    fn from(identity: &Identity) -> Credentials {
        identity.clone().into()
    }
}

impl From<&Credentials> for Credentials {
    fn from(credentials: &Credentials) -> Credentials {
        credentials.clone()
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// rustls checks only certificates of version 3, and clients may have version 1.
fn parse(identity: &Identity) -> Result<CertifiedKey, Error> {
    let (chain, key) = identity.parse()?;
    let refused = |reason: String| Error::Config(reason);
    let key = aws_lc_rs::sign::any_supported_type(&key).map_err(|e| refused(e.to_string()))?;
    let (_, certificate) =
        X509Certificate::from_der(&chain[0]).map_err(|e| refused(format!("certificate: {e}")))?;
    let own = key.public_key();
    if own.is_some_and(|own| own.as_ref() != certificate.public_key().raw) {
        return Err(refused("the private key is not that of the certificate".to_owned()));
    }
    Ok(CertifiedKey::new(chain, key))
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.key().ok()
    }
}

impl ResolvesClientCert for Credentials {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.key().ok()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{
        pki::{Authority, CertificateRequest, Usage},
        tls::{self, ClientCertificates, Roots, certificates},
    };

    #[tokio::test]
    async fn handshakes_use_renewed_certificates_on_both_sides() {
        let authority = Authority::generate("ours").unwrap();
        let roots = Roots { pem: authority.certificate_pem.clone() };
        let names = vec!["server".to_owned()];
        let request = CertificateRequest::serving("s1", names, vec![], Usage::Peer);
        let issue = || authority.issue(&request).unwrap();
        let first = |identity: &Identity| certificates(&identity.chain_pem).unwrap().remove(0);
        let (server, client) = (Credentials::from(issue()), Credentials::from(issue()));
        let required = ClientCertificates::Required;
        let acceptor = tls::server_config(&server, &roots, required, &[]).unwrap();
        let config = tls::renewable_client_config(&roots, &client, &[]).unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        for _ in 0..3 {
            let (near, far) = tokio::io::duplex(64 << 10);
            let name = ServerName::try_from("server").unwrap();
            let (accepted, connected) =
                tokio::join!(acceptor.accept(near), connector.connect(name, far));
            let (accepted, connected) = (accepted.unwrap(), connected.unwrap());
            let seen = |chain: Option<&[rustls::pki_types::CertificateDer<'static>]>| {
                chain.unwrap()[0].clone()
            };
            assert_eq!(seen(accepted.get_ref().1.peer_certificates()), first(&client.identity()));
            assert_eq!(seen(connected.get_ref().1.peer_certificates()), first(&server.identity()));
            server.replace(issue()).unwrap();
            client.replace(issue()).unwrap();
        }
    }

    #[test]
    fn identity_with_the_wrong_key_is_refused() {
        let authority = Authority::generate("ours").unwrap();
        let issue = || authority.issue(&CertificateRequest::client("jane", None)).unwrap();
        let (own, other) = (issue(), issue());
        let credentials = Credentials::from(&own);
        let mixed = Identity { key_pem: other.key_pem, ..own.clone() };
        let error = credentials.replace(mixed).unwrap_err().to_string();
        assert!(error.contains("the private key is not that of the certificate"), "{error}");
        assert!(credentials.identity() == own);
    }
}
