//! Tests of the verification of client certificates.

use super::*;
use crate::{
    pki::{Authority, CertificateRequest, Usage},
    tls::{Identity, Roots, certificates},
};

/// A day in which the certificates of `testdata` are valid.
const DAY: u64 = 1_800_000_000;

fn at(seconds: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn verify(identity: &Identity, authority: &Authority, now: UnixTime) -> Result<Validity, String> {
    let roots = Roots { pem: authority.certificate_pem.clone() }.store().unwrap();
    let chain = certificates(&identity.chain_pem).unwrap();
    verify_client(&chain, &roots, now).map_err(|error| error.to_string())
}

#[track_caller]
fn is_refused(outcome: Result<Validity, String>, reason: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn client_certificate_is_valid_until_it_expires() {
    let root = Authority::generate("ours").unwrap();
    let jane = root.issue(&CertificateRequest::client("jane", Some("dev"))).unwrap();
    let validity = verify(&jane, &root, UnixTime::now()).unwrap();
    assert!(validity.contains(UnixTime::now()));
    let last = validity.not_after.as_secs();
    assert_eq!(verify(&jane, &root, at(last)), Ok(validity));
    assert!(!validity.contains(at(last + 1)));
    is_refused(verify(&jane, &root, at(last + 1)), "CertExpired");
    is_refused(verify(&jane, &root, at(validity.not_before.as_secs() - 1)), "CertNotValidYet");
}

#[test]
fn certificates_of_other_authorities_and_of_servers_are_refused() {
    let (root, other) =
        (Authority::generate("ours").unwrap(), Authority::generate("ours").unwrap());
    let foreign = other.issue(&CertificateRequest::client("admin", None)).unwrap();
    verify(&foreign, &root, UnixTime::now()).unwrap_err();
    let request = CertificateRequest::serving("s1", vec!["s1".to_owned()], vec![], Usage::Server);
    let server = root.issue(&request).unwrap();
    is_refused(verify(&server, &root, UnixTime::now()), "RequiredEkuNotFound");
    let roots = Roots { pem: root.certificate_pem }.store().unwrap();
    verify_client(&[], &roots, UnixTime::now()).unwrap_err();
}

/// As `openssl x509 -req -CA authority.crt` makes it.
fn version_1() -> (Identity, Authority) {
    let identity = Identity {
        chain_pem: include_str!("testdata/version-1.crt").to_owned(),
        key_pem: include_str!("testdata/version-1.key").to_owned(),
    };
    let certificate_pem = include_str!("testdata/authority.crt").to_owned();
    (identity, Authority { certificate_pem, key_pem: String::new() })
}

#[test]
fn version_1_certificate_signed_by_a_root_is_valid() {
    let (jane, root) = version_1();
    let validity = verify(&jane, &root, at(DAY)).unwrap();
    is_refused(verify(&jane, &root, at(validity.not_after.as_secs() + 1)), "CertExpired");
    is_refused(verify(&jane, &root, at(validity.not_before.as_secs() - 1)), "CertNotValidYet");
    let foreign = Authority::generate("foreign").unwrap();
    is_refused(verify(&jane, &foreign, at(DAY)), "UnknownIssuer");
    let other_authority = Authority::generate("test-authority").unwrap();
    is_refused(verify(&jane, &other_authority, at(DAY)), "InvalidSignatureForPublicKey");
}

#[test]
fn modified_version_1_certificate_is_refused() {
    let (jane, root) = version_1();
    let roots = Roots { pem: root.certificate_pem }.store().unwrap();
    let mut der = certificates(&jane.chain_pem).unwrap()[0].to_vec();
    let name = der.windows(4).rposition(|bytes| bytes == b"jane").unwrap();
    der[name..name + 4].copy_from_slice(b"root");
    let error = verify_client(&[der.into()], &roots, at(DAY)).unwrap_err();
    assert!(error.to_string().contains("InvalidSignatureForPublicKey"), "{error}");
}
