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

/// Concatenates the bundles whose CAs a handshake names. It skips those that are invalid or add no
/// name, and after the first one those that would make the handshake too long.
pub(crate) fn named_authorities(bundles: impl Iterator<Item = Roots>) -> Option<Roots> {
    /// Java refuses a handshake message of more than 32 KiB.
    const NAMES_BYTES_MAX: usize = 30_000;
    let mut pem = String::new();
    let mut names: Vec<Vec<u8>> = Vec::new();
    for bundle in bundles {
        let subjects = bundle.store().map(|store| store.subjects()).unwrap_or_default();
        let added: Vec<Vec<u8>> = subjects.iter().map(|name| name.as_ref().to_vec()).collect();
        // Each name is preceded by its length.
        let bytes: usize =
            names.iter().chain(&added).map(|name| size_of::<u16>() + name.len()).sum();
        let fits = names.is_empty() || bytes <= NAMES_BYTES_MAX;
        if fits && added.iter().any(|name| !names.contains(name)) {
            names.extend(added);
            pem.push_str(&bundle.pem);
            pem.push('\n');
        }
    }
    (!names.is_empty()).then_some(Roots { pem })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(name: &str) -> Roots {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        Roots { pem: parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem() }
    }

    #[test]
    fn a_handshake_names_each_usable_ca_that_fits() {
        let broken = Roots { pem: "broken".to_owned() };
        assert!(named_authorities([broken.clone()].into_iter()).is_none());
        let usable = ["a", "a", &"b".repeat(31_000), "c"].map(authority);
        let expected = format!("{}\n{}\n", usable[0].pem, usable[3].pem);
        assert_eq!(named_authorities([broken].into_iter().chain(usable)).unwrap().pem, expected);
    }
}
