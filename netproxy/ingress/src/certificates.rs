//! Reads TLS certificates and CA bundles from Secrets and ConfigMaps.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kontiki_base::tls::{self, Roots, peer::Validity};
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{PrivateKeyDer, ServerName, pem::PemObject},
    sign::CertifiedKey,
};
use webpki::EndEntityCert;
use x509_parser::parse_x509_certificate;

/// The key that holds the certificate authorities, in both Secrets and ConfigMaps.
const AUTHORITIES: &str = "ca.crt";

/// Why a Secret cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Invalid(String);

/// Reads the certificate and key of a Secret, and when the certificate expires.
pub(crate) fn read(secret: &Secret) -> Result<(Arc<CertifiedKey>, Option<u64>), Invalid> {
    let field = |name: &str| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(name));
        let text = bytes.and_then(|bytes| std::str::from_utf8(&bytes.0).ok());
        text.ok_or_else(|| Invalid(format!("it has no {name} in PEM")))
    };
    let chain = tls::certificates(field("tls.crt")?).map_err(|error| Invalid(error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(field("tls.key")?.as_bytes())
        .map_err(|_| Invalid("tls.key is no private key in PEM".to_owned()))?;
    let key = aws_lc_rs::sign::any_supported_type(&key)
        .map_err(|error| Invalid(format!("tls.key: {error}")))?;
    let expiry = Validity::from_certificate(&chain[0]).map(|validity| validity.not_after.as_secs());
    // The keys are compared here, because rustls's own check rejects X.509 version 1 certificates.
    let (_, leaf) =
        parse_x509_certificate(&chain[0]).map_err(|error| Invalid(format!("tls.crt: {error}")))?;
    if key.public_key().is_none_or(|public| *public != *leaf.public_key().raw) {
        return Err(Invalid("tls.key is not the key of tls.crt".to_owned()));
    }
    Ok((Arc::new(CertifiedKey::new(chain, key)), expiry))
}

pub(crate) fn has_name(certificate: &CertifiedKey, name: &str) -> bool {
    let leaf = certificate.cert.first().and_then(|der| EndEntityCert::try_from(der).ok());
    let both = leaf.zip(ServerName::try_from(name).ok());
    both.is_some_and(|(leaf, name)| leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

pub(crate) fn secret_authorities(secret: &Secret) -> Option<Roots> {
    let bytes = secret.data.as_ref()?.get(AUTHORITIES)?;
    Some(Roots { pem: String::from_utf8(bytes.0.clone()).ok()? })
}

/// Concatenates the `ca.crt` bundles of the ConfigMaps, skipping invalid bundles.
pub(crate) fn joined_authorities(maps: impl Iterator<Item = Arc<ConfigMap>>) -> Roots {
    let all = maps.filter_map(|map| map.data.as_ref()?.get(AUTHORITIES).cloned());
    let valid = all.map(|pem| Roots { pem }).filter(|roots| roots.store().is_ok());
    Roots { pem: valid.map(|roots| roots.pem + "\n").collect() }
}
