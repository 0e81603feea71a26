//! Validation of TLS key pairs, with the messages of Go's `tls.X509KeyPair`.

use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};
use x509_parser::pem::Pem;

/// Returns an error about a PEM certificate and key, or `None` if they match.
pub(super) fn key_pair_error(certificate: &[u8], key: &[u8]) -> Option<String> {
    let (certificates, others) = pem_blocks(certificate, |label| label == "CERTIFICATE");
    if certificates.is_empty() {
        return Some(match others.as_slice() {
            [] => "tls: failed to find any PEM data in certificate input".to_owned(),
            [only] if only.ends_with("PRIVATE KEY") => {
                "tls: failed to find certificate PEM data in certificate input, but did find a \
                 private key; PEM inputs may have been switched"
                    .to_owned()
            }
            others => format!(
                "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping \
                 PEM blocks of the following types: [{}]",
                others.join(" ")
            ),
        });
    }
    let (keys, others) = pem_blocks(key, |label| label.ends_with("PRIVATE KEY"));
    let Some(key) = keys.into_iter().next() else {
        return Some(match others.as_slice() {
            [] => "tls: failed to find any PEM data in key input".to_owned(),
            [only] if only == "CERTIFICATE" => {
                "tls: found a certificate rather than a key in the PEM for the private key"
                    .to_owned()
            }
            others => format!(
                "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input \
                 after skipping PEM blocks of the following types: [{}]",
                others.join(" ")
            ),
        });
    };
    let parsed = PrivateKeyDer::try_from(key).ok().and_then(|key| any_supported_type(&key).ok());
    let Some(key) = parsed else { return Some("tls: failed to parse private key".to_owned()) };
    let chain = certificates.into_iter().map(CertificateDer::from).collect();
    match CertifiedKey::new(chain, key).keys_match() {
        Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Some("tls: private key does not match public key".to_owned())
        }
        Err(rustls::Error::InvalidCertificate(_)) => Some("x509: malformed certificate".to_owned()),
        _ => None,
    }
}

/// The contents of blocks with a wanted label, and the labels of the others.
fn pem_blocks(text: &[u8], wanted: fn(&str) -> bool) -> (Vec<Vec<u8>>, Vec<String>) {
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for block in Pem::iter_from_buffer(text).map_while(Result::ok) {
        if wanted(&block.label) {
            found.push(block.contents);
        } else {
            others.push(block.label);
        }
    }
    (found, others)
}

#[cfg(test)]
mod tests {
    use rcgen::CertificateParams;

    use super::*;

    #[test]
    fn mismatched_tls_key_pairs_are_reported() {
        let [one, other] = [0; 2].map(|_| kontiki_base::pki::generate_key().expect("a key"));
        let params = CertificateParams::new(vec!["a.example".to_owned()]).expect("a name");
        let certificate = params.self_signed(&one).expect("a certificate").pem();
        let (right, wrong) = (one.serialize_pem(), other.serialize_pem());
        let check = |certificate: &str, key: &str, expected: Option<&str>| {
            let found = key_pair_error(certificate.as_bytes(), key.as_bytes());
            match expected {
                Some(part) => {
                    assert!(found.as_ref().is_some_and(|f| f.contains(part)), "{found:?}")
                }
                None => assert_eq!(found, None),
            }
        };
        check(&certificate, &right, None);
        check(&certificate, &wrong, Some("does not match"));
        check("x", &right, Some("find any PEM data in certificate input"));
        check(&certificate, "y", Some("find any PEM data in key input"));
        check(&right, &certificate, Some("may have been switched"));
        check(&certificate, &certificate, Some("found a certificate rather than a key"));
    }
}
