//! TLS between members: both sides need a certificate of the store's authority. Names and addresses
//! in certificates are not verified: the handshake identifies the member, and its address may
//! change at any time.

use kontiki_base::tls::{self, ChainVerifier, ClientCertificates, Trust};
use rustls::{
    ClientConfig, Error,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, UnixTime},
    server::ParsedCertificate,
};

use crate::options::PeerTls;

const ALPN: &[&[u8]] = &[b"h2"];

/// The configuration for accepting peers.
pub(super) fn server(peer: &PeerTls) -> Result<tls::Acceptor, tls::Error> {
    tls::server_config(&peer.identity, &peer.roots, ClientCertificates::Required, ALPN)
}

/// The configuration for calling peers.
pub(super) fn client(peer: &PeerTls) -> Result<ClientConfig, tls::Error> {
    let roots = peer.identity.trust(&peer.roots)?;
    let mut config = tls::renewable_client_config(&peer.roots, &peer.identity, ALPN)?;
    let verifier = ByAuthority { roots, provider: aws_lc_rs::default_provider() };
    config.dangerous().set_certificate_verifier(tls::verifier(verifier));
    Ok(config)
}

/// Verifies the chain, not the name.
#[derive(Debug)]
struct ByAuthority {
    roots: Trust,
    provider: CryptoProvider,
}

impl ChainVerifier for ByAuthority {
    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<(), Error> {
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &self.roots.store(),
            intermediates,
            now,
            self.provider.signature_verification_algorithms.all,
        )
    }
}
