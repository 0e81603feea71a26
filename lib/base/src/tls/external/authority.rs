//! Server certificates with `CA:TRUE`, which OpenSSL creates by default. Go accepts them, but
//! webpki rejects them before it looks at the issuer.

use x509_parser::{
    oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA},
    prelude::{FromDer, X509Certificate, X509Version},
};

/// Whether Go lets a trusted certificate sign others. One of version 1 cannot mark itself as a CA.
pub(super) fn may_sign(trusted: &[u8]) -> bool {
    let Ok((_, root)) = X509Certificate::from_der(trusted) else { return false };
    let has_usage =
        root.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    has_usage && (root.is_ca() || root.version() == X509Version::V1)
}

/// Whether `server` is a CA certificate that allows server authentication and is signed by
/// `trusted`. The caller checks the host name and the validity period.
pub(super) fn has_signed(trusted: &[u8], server: &[u8]) -> bool {
    let (Ok((_, issuer)), Ok((_, server))) =
        (X509Certificate::from_der(trusted), X509Certificate::from_der(server))
    else {
        return false;
    };
    let may_serve = server
        .extended_key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth || usage.value.any));
    // Name constraints are not evaluated here, so an issuer with name constraints is rejected.
    let is_unconstrained = matches!(issuer.name_constraints(), Ok(None));
    server.is_ca()
        && may_serve
        && issuer.is_ca()
        && is_unconstrained
        && server.issuer().as_raw() == issuer.subject().as_raw()
        && !uses_sha1(&server)
        && server.verify_signature(Some(issuer.public_key())).is_ok()
}

/// Whether a certificate is signed with SHA-1. The parser would accept that signature, even from a
/// 1,024-bit RSA key.
fn uses_sha1(certificate: &X509Certificate<'_>) -> bool {
    [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&certificate.signature_algorithm.algorithm)
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose,
        GeneralSubtree, IsCa, KeyPair, NameConstraints, PKCS_ECDSA_P256_SHA256,
        PKCS_ECDSA_P521_SHA512, SignatureAlgorithm,
    };
    use rustls::pki_types::UnixTime;

    use super::super::Verifier;
    use crate::tls::CertificateVerifier;

    type Change = fn(&mut CertificateParams);

    fn parameters(change: Change) -> CertificateParams {
        let mut parameters = CertificateParams::new(["hook.example".to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut parameters);
        parameters
    }

    /// Returns whether a server is accepted by two clients: one trusts its issuer, the other trusts
    /// a different CA with the same name.
    fn is_accepted(
        key: &'static SignatureAlgorithm,
        of_issuer: Change,
        of_server: Change,
    ) -> [bool; 2] {
        let key = || KeyPair::generate_for(key).unwrap();
        let issuers =
            [(); 2].map(|()| CertifiedIssuer::self_signed(parameters(of_issuer), key()).unwrap());
        let server = parameters(of_server).signed_by(&key(), &issuers[0]).unwrap();
        issuers.map(|trusted| {
            let verifier = Verifier::new(vec![trusted.der().clone()]).unwrap();
            let name = "hook.example".try_into().unwrap();
            verifier.verify_server_cert(server.der(), &[], &name, &[], UnixTime::now()).is_ok()
        })
    }

    #[test]
    fn an_authority_may_serve_if_a_trusted_one_has_signed_it() {
        let constrained: Change = |issuer| {
            let permitted_subtrees = vec![GeneralSubtree::DnsName("other.example".to_owned())];
            issuer.name_constraints =
                Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        };
        let expired: Change = |issuer| issuer.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let plain: Change = |server| server.is_ca = IsCa::NoCa;
        let cases: [(Change, Change, bool); 9] = [
            (expired, |_| {}, false),
            (expired, plain, false),
            (plain, plain, false),
            (|_| {}, |_| {}, true),
            (|issuer| issuer.is_ca = IsCa::ExplicitNoCa, |_| {}, false),
            (constrained, |_| {}, false),
            (
                |_| {},
                |server| server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
                false,
            ),
            (|_| {}, |server| server.subject_alt_names.clear(), false),
            (|_| {}, |server| server.not_after = rcgen::date_time_ymd(2000, 1, 1), false),
        ];
        for (number, (issuer, server, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                is_accepted(&PKCS_ECDSA_P256_SHA256, issuer, server),
                [expected, false],
                "{number}"
            );
        }
    }

    #[test]
    fn keys_may_be_p521() {
        let plain: Change = |server| server.is_ca = IsCa::NoCa;
        assert_eq!(is_accepted(&PKCS_ECDSA_P521_SHA512, |_| {}, plain), [true, false]);
    }
}
