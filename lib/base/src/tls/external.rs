//! TLS for user-configured servers, such as webhooks and token issuers. Those servers are set up
//! for Kubernetes, so this module accepts the certificates that Go accepts.

mod authority;

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore,
    client::{
        VerifierBuilderError, WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{CertificateVerifier, install_provider, peer::Validity, verifier};

/// Returns a client configuration that trusts `trusted` and presents no client certificate.
pub fn client_config(trusted: Vec<CertificateDer<'static>>) -> Result<ClientConfig, super::Error> {
    let verifier = verifier(Verifier::new(trusted)?);
    let builder = super::client_builder().dangerous().with_custom_certificate_verifier(verifier);
    Ok(builder.with_no_client_auth())
}

/// Accepts chains that end at a trusted CA. The server's certificate may itself be a CA
/// certificate, as self-signed certificates often are, if it is trusted or signed by a trusted CA.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may sign others. webpki ignores the validity of a root.
    issuers: Vec<(CertificateDer<'static>, Validity)>,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Verifier, super::Error> {
        install_provider();
        chain_verifier(&trusted).map_err(|error| super::Error::Config(error.to_string()))?;
        let issuers = trusted
            .iter()
            .filter(|root| authority::may_sign(root))
            .filter_map(|root| Some((root.clone(), Validity::from_certificate(root)?)))
            .collect();
        Ok(Verifier { trusted, issuers })
    }

    fn valid_issuers(&self, now: UnixTime) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.issuers
            .iter()
            .filter(move |(_, validity)| validity.contains(now))
            .map(|(root, _)| root)
    }
}

/// Returns webpki's verifier. It fails only if there is no usable root.
fn chain_verifier<'a>(
    roots: impl IntoIterator<Item = &'a CertificateDer<'static>>,
) -> Result<Arc<WebPkiServerVerifier>, VerifierBuilderError> {
    let mut store = RootCertStore::empty();
    // A system's bundle may contain certificates that cannot be parsed.
    store.add_parsable_certificates(roots.into_iter().cloned());
    WebPkiServerVerifier::builder_with_provider(Arc::new(store), super::provider()).build()
}

impl CertificateVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = match chain_verifier(self.valid_issuers(now)) {
            Ok(chains) => {
                chains.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
            }
            Err(_) if self.issuers.is_empty() => Err(CertificateError::UnknownIssuer.into()),
            Err(_) => Err(CertificateError::Expired.into()),
        };
        let is_vouched_for = || {
            self.trusted.iter().any(|root| root == end_entity)
                || self.valid_issuers(now).any(|root| authority::has_signed(root, end_entity))
        };
        if verified.is_ok() || !is_vouched_for() {
            return verified;
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
        match Validity::from_certificate(end_entity) {
            Some(validity) if validity.contains(now) => Ok(ServerCertVerified::assertion()),
            _ => Err(CertificateError::Expired.into()),
        }
    }
}
