//! Chooses the certificate of a TLS connection by the host that the client asks for.

use std::sync::Arc;

use arc_swap::ArcSwap;
use k8s_openapi::api::core::v1::Secret;
use kontiki_base::tls::{self, peer::Validity};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::routes::{Host, Routes};

/// Why a Secret cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Invalid(String);

/// The certificates in use. They can be replaced while connections are open.
#[derive(Debug)]
pub(crate) struct Certificates {
    by_host: ArcSwap<Routes<Arc<CertifiedKey>>>,
    /// For hosts without a certificate.
    fallback: Arc<CertifiedKey>,
}

impl Certificates {
    /// Only a self-signed certificate, for all hosts.
    pub(crate) fn new() -> Result<Certificates, Invalid> {
        let invalid = |error: &dyn std::fmt::Display| Invalid(error.to_string());
        let name = "Kontiki Ingress default certificate".to_owned();
        let mut parameters = rcgen::CertificateParams::new(["ingress.invalid".to_owned()])
            .map_err(|e| invalid(&e))?;
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let key = rcgen::KeyPair::generate().map_err(|e| invalid(&e))?;
        let certificate = parameters.self_signed(&key).map_err(|e| invalid(&e))?;
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let key = aws_lc_rs::sign::any_supported_type(&key).map_err(|e| invalid(&e))?;
        let fallback = Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key));
        Ok(Certificates { by_host: ArcSwap::default(), fallback })
    }

    /// Replaces all certificates. The first one of a host counts.
    pub(crate) fn replace(&self, all: impl Iterator<Item = (Host, Arc<CertifiedKey>)>) {
        let mut by_host = Routes::default();
        for (host, certificate) in all {
            by_host.add_default(&host, certificate);
        }
        self.by_host.store(Arc::new(by_host));
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let by_host = self.by_host.load();
        let found = by_host.find(hello.server_name().unwrap_or_default(), "/");
        Some(found.unwrap_or(&self.fallback).clone())
    }
}

/// The TLS settings of the port. Clients may resume sessions.
pub(crate) fn server_config(
    certificates: Arc<Certificates>,
) -> Result<ServerConfig, rustls::Error> {
    tls::install_provider();
    let mut config = ServerConfig::builder().with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.ticketer = aws_lc_rs::Ticketer::new()?;
    Ok(config)
}

/// Reads the certificate and key of a Secret, and when the certificate expires.
pub(crate) fn read(secret: &Secret) -> Result<(Arc<CertifiedKey>, Option<u64>), Invalid> {
    let field = |name: &str| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(name));
        let text = bytes.and_then(|bytes| std::str::from_utf8(&bytes.0).ok());
        text.ok_or_else(|| Invalid(format!("it has no {name} in PEM")))
    };
    let chain = tls::certificates(field("tls.crt")?).map_err(|e| Invalid(e.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(field("tls.key")?.as_bytes())
        .map_err(|_| Invalid("tls.key is no private key in PEM".to_owned()))?;
    let key =
        aws_lc_rs::sign::any_supported_type(&key).map_err(|e| Invalid(format!("tls.key: {e}")))?;
    let expiry = Validity::from_certificate(&chain[0]).map(|validity| validity.not_after.as_secs());
    let certified = CertifiedKey::new(chain, key);
    certified.keys_match().map_err(|_| Invalid("tls.key is not the key of tls.crt".to_owned()))?;
    Ok((Arc::new(certified), expiry))
}
