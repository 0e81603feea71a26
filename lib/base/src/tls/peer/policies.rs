//! The constraint `requireExplicitPolicy`, which webpki ignores unless it is critical.

use x509_parser::{certificate::X509Certificate, extensions::ParsedExtension};

const ANY_POLICY: &str = "2.5.29.32.0";

/// Whether all certificates of a chain share a policy, if one of them requires that. `chain` begins
/// with the leaf and lacks the root. Unlike in Go, policy mappings are not followed.
pub(super) fn are_satisfied(chain: &[X509Certificate<'_>]) -> bool {
    let mut is_required = false;
    let mut allows_any = true;
    let mut policies_of_each = Vec::new();
    for (certificate, below) in chain.iter().zip(0..) {
        let mut policies = Vec::new();
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::PolicyConstraints(constraints) => {
                    let exempt = constraints.require_explicit_policy;
                    is_required |= exempt.is_some_and(|exempt| exempt <= below);
                }
                ParsedExtension::InhibitAnyPolicy(_) => allows_any = false,
                ParsedExtension::CertificatePolicies(listed) => {
                    policies.extend(listed.iter().map(|policy| policy.policy_id.to_id_string()));
                }
                _ => {}
            }
        }
        policies_of_each.push(policies);
    }
    let is_shared = |wanted: &String| {
        let covers =
            |policy: &String| if policy == ANY_POLICY { allows_any } else { policy == wanted };
        policies_of_each.iter().all(|policies| policies.iter().any(covers))
    };
    !is_required || policies_of_each.iter().flatten().any(is_shared)
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa,
    };
    use rustls::pki_types::UnixTime;

    use crate::tls::peer::ExternalAuthorities;

    /// Returns the parameters of a certificate, with the policy `1.2.NUMBER` if one is given.
    fn parameters(name: &str, is_ca: IsCa, policy: Option<u8>) -> CertificateParams {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = is_ca;
        parameters.custom_extensions.extend(policy.map(|number| {
            let content = vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, number];
            CustomExtension::from_oid_content(&[2, 5, 29, 32], content)
        }));
        parameters
    }

    #[test]
    fn an_intermediate_can_require_its_policy_of_clients() {
        let key = || crate::pki::generate_key().unwrap();
        let authority = || IsCa::Ca(BasicConstraints::Unconstrained);
        let root =
            CertifiedIssuer::self_signed(parameters("root", authority(), None), key()).unwrap();
        let trusted = ExternalAuthorities::from_iter([root.der().clone()]);
        for (exempt, policy, expected) in
            [(0, None, false), (0, Some(3), true), (0, Some(4), false), (2, None, true)]
        {
            let mut issuer = parameters("issuer", authority(), Some(3));
            let content = vec![0x30, 3, 0x80, 1, exempt];
            issuer
                .custom_extensions
                .push(CustomExtension::from_oid_content(&[2, 5, 29, 36], content));
            let issuer = CertifiedIssuer::signed_by(issuer, key(), &root).unwrap();
            let client =
                parameters("ann", IsCa::ExplicitNoCa, policy).signed_by(&key(), &issuer).unwrap();
            let chain = [client.der().clone(), issuer.der().clone()];
            assert_eq!(
                trusted.verify(&chain, UnixTime::now()).is_ok(),
                expected,
                "{exempt} {policy:?}"
            );
        }
    }
}
