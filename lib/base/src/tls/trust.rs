//! Roots that can be replaced while they are in use, for the rotation of authorities.

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use tokio::sync::watch;

use super::{
    CertificateVerifier, ClientCertificates, Error, Roots, client_verifier, peer::verify_client,
};

/// Roots in both PEM and parsed form.
#[derive(Clone, Debug)]
pub(super) struct Parsed {
    pub(super) roots: Roots,
    store: Arc<RootCertStore>,
}

impl Parsed {
    pub(super) fn new(roots: &Roots) -> Result<Parsed, Error> {
        Ok(Parsed { roots: roots.clone(), store: roots.store()? })
    }
}

/// The roots with which a server or client verifies the other side: those it was set up with, until
/// [`Credentials::replace_roots`](super::Credentials::replace_roots) is called. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trust {
    pub(super) initial: Arc<RootCertStore>,
    pub(super) replaced: watch::Receiver<Option<Parsed>>,
}

impl Trust {
    pub fn store(&self) -> Arc<RootCertStore> {
        self.replacement().unwrap_or_else(|| self.initial.clone())
    }

    fn replacement(&self) -> Option<Arc<RootCertStore>> {
        self.replaced.borrow().as_ref().map(|parsed| parsed.store.clone())
    }

    /// Waits until a replacement of the roots makes a previously trusted client chain untrusted.
    pub async fn withdrawn_from(&self, chain: &[CertificateDer<'_>]) {
        let mut changes = self.replaced.clone();
        changes.mark_unchanged();
        let accepts = |roots: &RootCertStore| verify_client(chain, roots, UnixTime::now()).is_ok();
        let mut before = self.store();
        while changes.changed().await.is_ok() {
            let after = self.store();
            if !accepts(&after) && accepts(&before) {
                return;
            }
            before = after;
        }
        std::future::pending().await
    }
}

/// Verifies clients with the current roots.
#[derive(Debug)]
pub(super) struct RotatingClientVerifier {
    trust: Trust,
    clients: ClientCertificates,
    initial: Arc<dyn ClientCertVerifier>,
}

impl RotatingClientVerifier {
    pub(super) fn new(
        trust: Trust,
        clients: ClientCertificates,
    ) -> Result<RotatingClientVerifier, Error> {
        let initial = client_verifier(trust.initial.clone(), clients)?;
        Ok(RotatingClientVerifier { trust, clients, initial })
    }
}

impl ClientCertVerifier for RotatingClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.initial.client_auth_mandatory()
    }

    /// Returns no hints once the roots are replaced, because the new roots cannot be borrowed from
    /// `self`. Without hints, a client may send any certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        if self.trust.replacement().is_some() { &[] } else { self.initial.root_hint_subjects() }
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let current = match self.trust.replacement() {
            Some(roots) => client_verifier(roots, self.clients).map_err(general)?,
            None => self.initial.clone(),
        };
        current.verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.initial.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.initial.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.initial.supported_verify_schemes()
    }
}

/// Verifies servers and their names with the current roots.
#[derive(Debug)]
pub(super) struct RotatingServerVerifier {
    trust: Trust,
    initial: Arc<WebPkiServerVerifier>,
}

impl RotatingServerVerifier {
    pub(super) fn new(trust: Trust) -> Result<RotatingServerVerifier, Error> {
        let initial =
            WebPkiServerVerifier::builder_with_provider(trust.initial.clone(), super::provider())
                .build();
        Ok(RotatingServerVerifier {
            trust,
            initial: initial.map_err(|e| Error::Config(e.to_string()))?,
        })
    }
}

impl CertificateVerifier for RotatingServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let current = match self.trust.replacement() {
            Some(roots) => WebPkiServerVerifier::builder_with_provider(roots, super::provider())
                .build()
                .map_err(general)?,
            None => self.initial.clone(),
        };
        current.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
    }
}

fn general(error: impl std::fmt::Display) -> rustls::Error {
    rustls::Error::General(error.to_string())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{
        pki::{Authority, CertificateRequest, Usage},
        tls::{self, Credentials},
    };

    fn roots(authorities: &[&Authority]) -> Roots {
        Roots { pem: authorities.iter().map(|one| one.certificate_pem.as_str()).collect() }
    }

    fn issue(authority: &Authority) -> tls::Identity {
        let names = vec!["server".to_owned()];
        authority.issue(&CertificateRequest::serving("s1", names, vec![], Usage::Peer)).unwrap()
    }

    #[tokio::test]
    async fn handshakes_follow_a_rotation_of_the_authority() {
        let old = Authority::generate("old").unwrap();
        let (new, cross) = old.successor("new").unwrap();
        let linked = Authority { certificate_pem: cross, key_pem: new.key_pem.clone() };
        let (server, client) = (Credentials::from(issue(&old)), Credentials::from(issue(&old)));
        let required = ClientCertificates::Required;
        let acceptor = tls::server_config(&server, &roots(&[&old]), required, &[]).unwrap();
        let config = tls::renewable_client_config(&roots(&[&old]), &client, &[]).unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let works = async || {
            let (near, far) = tokio::io::duplex(64 << 10);
            let name = ServerName::try_from("server").unwrap();
            let both = tokio::join!(acceptor.accept(near), connector.connect(name, far));
            both.0.is_ok() && both.1.is_ok()
        };
        server.replace(issue(&linked)).unwrap();
        assert!(works().await, "the old root verifies the new one's certificates");
        server.replace(issue(&new)).unwrap();
        assert!(!works().await, "but only with the cross-signed certificate");
        client.replace_roots(&roots(&[&new, &old])).unwrap();
        assert!(works().await);
        server.replace_roots(&roots(&[&new])).unwrap();
        assert!(!works().await, "the client's certificate is of the retired root");
        client.replace(issue(&linked)).unwrap();
        assert!(works().await);
    }

    #[test]
    fn trust_is_withdrawn_only_from_chains_that_had_it() {
        let [old, new, other] = ["old", "new", "other"].map(|n| Authority::generate(n).unwrap());
        let server = Credentials::from(issue(&old));
        let trust = server.trust(&roots(&[&old])).unwrap();
        let chains = [&old, &new, &other].map(|a| tls::certificates(&issue(a).chain_pem).unwrap());
        let mut waiting = chains.each_ref().map(|chain| Box::pin(trust.withdrawn_from(chain)));
        let mut withdrawn = || waiting.each_mut().map(|one| one.as_mut().now_or_never().is_some());
        assert_eq!(withdrawn(), [false; 3]);
        server.replace_roots(&roots(&[&new, &old])).unwrap();
        assert_eq!(withdrawn(), [false; 3]);
        server.replace_roots(&roots(&[&new])).unwrap();
        assert_eq!(withdrawn(), [true, false, false]);
    }
}
