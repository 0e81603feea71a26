//! Handshakes that request a client certificate and verify only that the client has its key.

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, RootCertStore,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
    },
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use webpki::RawPublicKeyEntity;
use x509_parser::{certificate::X509CertificateParser, nom::Parser as _};

/// Requests client certificates, with these roots as a hint.
pub(super) fn verifier(roots: &RootCertStore) -> Arc<dyn ClientCertVerifier> {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    Arc::new(Requested { hints: roots.subjects(), algorithms })
}

#[derive(Debug)]
struct Requested {
    /// The CA names that are sent to clients, to help them choose among their certificates.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for Requested {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| bad_encoding())?;
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
        let (_, candidates) =
            scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        // TLS 1.2 names the hash, not the curve.
        let fits = |algorithm: &&dyn SignatureVerificationAlgorithm| {
            key.verify_signature(*algorithm, message, signature.signature()).is_ok()
        };
        match candidates.iter().any(fits) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(rustls::CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The key of a certificate of any version.
fn public_key<'a>(der: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, certificate) = parser.parse(der).map_err(|_| bad_encoding())?;
    Ok(SubjectPublicKeyInfoDer::from(certificate.tbs_certificate.subject_pki.raw))
}

fn bad_encoding() -> Error {
    rustls::CertificateError::BadEncoding.into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::{
        ClientConfig, SupportedProtocolVersion,
        client::ResolvesClientCert,
        pki_types::{PrivateKeyDer, ServerName, pem::PemObject as _},
        sign::CertifiedKey,
        version::{TLS12, TLS13},
    };
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{
        pki::{Authority, CertificateRequest, Usage},
        tls::{self, ClientCertificates, Identity, Roots, certificates},
    };

    /// Presents any certificate.
    #[derive(Debug)]
    struct FixedCertificate(Arc<CertifiedKey>);

    impl ResolvesClientCert for FixedCertificate {
        fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
            Some(self.0.clone())
        }

        fn has_certs(&self) -> bool {
            true
        }
    }

    struct Server {
        config: tls::Acceptor,
        roots: Roots,
    }

    fn server() -> Server {
        let authority = Authority::generate("ours").unwrap();
        let names = vec!["server".to_owned()];
        let request = CertificateRequest::serving("s1", names, vec![], Usage::Server);
        let identity = authority.issue(&request).unwrap();
        let roots = Roots { pem: authority.certificate_pem };
        let clients = ClientCertificates::Requested;
        let config = tls::server_config(&identity, &roots, clients, &[]).unwrap();
        Server { config, roots }
    }

    /// The first certificate that a server sees of a client that shows `chain` and signs with
    /// `key`.
    async fn seen(
        server: &Server,
        chain: &str,
        key: &str,
        version: &'static SupportedProtocolVersion,
    ) -> Result<CertificateDer<'static>, std::io::Error> {
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let key = aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let shown = CertifiedKey::new(certificates(chain).unwrap(), key);
        let config = ClientConfig::builder_with_provider(tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(server.roots.store().unwrap())
            .with_client_cert_resolver(Arc::new(FixedCertificate(Arc::new(shown))));
        let (near, far) = tokio::io::duplex(64 << 10);
        let name = ServerName::try_from("server").unwrap();
        let (accepted, _connected) = tokio::join!(
            server.config.accept(near),
            TlsConnector::from(Arc::new(config)).connect(name, far),
        );
        let accepted = accepted?;
        let chain = accepted.get_ref().1.peer_certificates().unwrap();
        Ok(chain[0].clone())
    }

    #[tokio::test]
    async fn certificate_of_an_unknown_issuer_does_not_fail_the_handshake() {
        let server = server();
        let foreign = Authority::generate("elsewhere").unwrap();
        let foreign = foreign.issue(&CertificateRequest::client("jane", None)).unwrap();
        let version_1 = Identity {
            chain_pem: include_str!("peer/testdata/version-1.crt").to_owned(),
            key_pem: include_str!("peer/testdata/version-1.key").to_owned(),
        };
        for identity in [foreign, version_1] {
            let (chain, key) = (&identity.chain_pem, &identity.key_pem);
            let own = certificates(chain).unwrap().remove(0);
            for version in [&TLS12, &TLS13] {
                assert_eq!(seen(&server, chain, key, version).await.unwrap(), own);
            }
        }
    }

    #[tokio::test]
    async fn certificate_with_another_key_fails_the_handshake() {
        let server = server();
        let authority = Authority::generate("ours").unwrap();
        let admin = authority.issue(&CertificateRequest::client("admin", None)).unwrap();
        let other = authority.issue(&CertificateRequest::client("jane", None)).unwrap();
        for version in [&TLS12, &TLS13] {
            let outcome = seen(&server, &admin.chain_pem, &other.key_pem, version).await;
            assert!(outcome.unwrap_err().to_string().contains("BadSignature"));
        }
    }
}
