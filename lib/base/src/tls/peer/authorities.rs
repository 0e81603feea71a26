//! User-configured client CAs, verified by the same rules as in Go.
//!
//! webpki keeps only the name and key of a root. Go also checks the root's validity period, basic
//! constraints and key usages, and administrators rely on that when a CA expires.

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, TrustAnchor, UnixTime},
};
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter,
    VerifiedPath,
};
use x509_parser::{
    asn1_rs::FromDer as _, certificate::X509Certificate, error::X509Error,
    extensions::ParsedExtension, x509::X509Version,
};

use super::{UnverifiedClient, Validity, find_signer, policies};
use crate::tls::{self, Roots};

/// The certificates of a file of client CAs.
#[derive(Clone, Debug)]
pub struct ExternalAuthorities {
    /// The CA certificates, in the order of `store.roots`.
    certificates: Vec<CertificateDer<'static>>,
    store: RootCertStore,
}

impl Default for ExternalAuthorities {
    fn default() -> ExternalAuthorities {
        ExternalAuthorities { certificates: Vec::new(), store: RootCertStore::empty() }
    }
}

/// Leaves out certificates that cannot be parsed.
impl FromIterator<CertificateDer<'static>> for ExternalAuthorities {
    fn from_iter<I: IntoIterator<Item = CertificateDer<'static>>>(certificates: I) -> Self {
        let mut authorities = ExternalAuthorities::default();
        for certificate in certificates {
            if authorities.store.add(certificate.clone()).is_ok() {
                authorities.certificates.push(certificate);
            }
        }
        authorities
    }
}

impl ExternalAuthorities {
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// Parses the CA certificates, including unusable ones: see [`ExternalAuthorities::warnings`].
    pub fn parse(roots: &Roots) -> Result<ExternalAuthorities, tls::Error> {
        let store = RootCertStore::clone(&*roots.store()?);
        Ok(ExternalAuthorities { certificates: tls::certificates(&roots.pem)?, store })
    }

    /// Returns a warning with the reason for each CA that cannot authenticate clients at `now`.
    pub fn warnings(&self, now: UnixTime) -> Vec<String> {
        let mut warnings = Vec::new();
        for (index, der) in self.certificates.iter().enumerate() {
            let checked = Limits::parse(der).and_then(|limits| limits.allow_signing(0, now));
            let problem = match checked {
                Ok(_) => continue,
                Err(Error::CertExpired { .. }) => "has expired",
                Err(Error::CertNotValidYet { .. }) => "is not valid yet",
                Err(Error::EndEntityUsedAsCa) => "lacks CA:TRUE or the key usage keyCertSign",
                Err(NOT_FOR_CLIENTS) => "has extended key usages without clientAuth",
                Err(Error::UnsupportedCriticalExtension) => "has an unknown critical extension",
                Err(_) => "cannot be parsed",
            };
            let parsed = X509Certificate::from_der(der);
            let subject = parsed.map(|(_, root)| root.subject().to_string()).unwrap_or_default();
            warnings.push(format!("certificate {} ({subject}) {problem}", index + 1));
        }
        warnings
    }

    /// Verifies a client's chain, leaf first. Returns the period in which the leaf and all its
    /// issuers, including the root, are valid.
    pub fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Validity, UnverifiedClient> {
        self.verify_chain(chain, now).map_err(UnverifiedClient)
    }

    fn verify_chain(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<Validity, Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::UnknownIssuer)?;
        let limits = Limits::parse(leaf)?;
        let validity = limits.allow_use(now)?;
        if self.certificates.iter().any(|trusted| trusted.as_ref() == leaf.as_ref()) {
            return Ok(validity);
        }
        // OpenSSL's default settings make leaves of version 1 or with `CA:TRUE`. webpki refuses both.
        if limits.is_version_1 || limits.is_ca {
            let root = find_signer(leaf, &self.store)?;
            return Ok(validity.and(self.verify_root(root, 0, now)?));
        }
        let check = |path: &VerifiedPath<'_>| self.verify_issuers(path, now).map(drop);
        let certificate = EndEntityCert::try_from(leaf)?;
        let path = certificate.verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &self.store.roots,
            intermediates,
            now,
            CheckedByLimits,
            None,
            Some(&check),
        )?;
        Ok(validity.and(self.verify_issuers(&path, now)?))
    }

    fn verify_issuers(&self, path: &VerifiedPath<'_>, now: UnixTime) -> Result<Validity, Error> {
        let depth = path.intermediate_certificates().count();
        let mut validity = self.verify_root(path.anchor(), depth, now)?;
        for (below, intermediate) in path.intermediate_certificates().enumerate() {
            validity = validity.and(Limits::parse(&intermediate.der())?.allow_signing(below, now)?);
        }
        let mut encoded = vec![path.end_entity().der()];
        encoded.extend(path.intermediate_certificates().map(|intermediate| intermediate.der()));
        let mut chain = Vec::new();
        for der in &encoded {
            chain.push(X509Certificate::from_der(der).map_err(|_| Error::BadDer)?.1);
        }
        if policies::are_satisfied(&chain) { Ok(validity) } else { Err(Error::UnknownIssuer) }
    }

    /// Checks that `root` may sign, and returns its validity. A renewed root has the same name and
    /// key as the old one, so the usable copy that expires last is chosen.
    fn verify_root(
        &self,
        root: &TrustAnchor<'_>,
        depth: usize,
        now: UnixTime,
    ) -> Result<Validity, Error> {
        let all = self.store.roots.iter().zip(&self.certificates);
        let copies = all.filter(|(anchor, _)| *anchor == root);
        let outcomes = copies.map(|(_, der)| Limits::parse(der)?.allow_signing(depth, now));
        let end = |outcome: &Result<Validity, Error>| Some(outcome.as_ref().ok()?.not_after);
        outcomes.max_by_key(end).unwrap_or(Err(Error::UnknownIssuer))
    }
}

/// The error for a certificate whose extended key usages exclude clients. webpki's own error for
/// this case cannot be constructed outside that crate.
const NOT_FOR_CLIENTS: Error = Error::ExtensionValueInvalid;

/// Turns off webpki's check of extended key usages, which refuses `anyExtendedKeyUsage`.
struct CheckedByLimits;

impl ExtendedKeyUsageValidator for CheckedByLimits {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        Ok(())
    }
}

/// Whether Go accepts this extension as critical. The parser knows more extensions than Go does.
fn may_be_critical(extension: &ParsedExtension<'_>) -> bool {
    matches!(
        extension,
        ParsedExtension::BasicConstraints(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::PolicyConstraints(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::SubjectAlternativeName(_)
    )
}

/// The constraints that a certificate places on its own use.
struct Limits {
    validity: Validity,
    is_version_1: bool,
    is_ca: bool,
    /// The maximum number of intermediate CAs below this certificate.
    depth_max: Option<u32>,
    may_sign_certificates: bool,
    is_for_clients: bool,
    has_unknown_critical_extension: bool,
}

impl Limits {
    fn parse(der: &[u8]) -> Result<Limits, Error> {
        let malformed = |_: X509Error| Error::MalformedExtensions;
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| Error::BadDer)?;
        let constraints = certificate.basic_constraints().map_err(malformed)?;
        let usage = certificate.key_usage().map_err(malformed)?;
        let purposes = certificate.extended_key_usage().map_err(malformed)?;
        let has_unknown_critical_extension = certificate
            .extensions()
            .iter()
            .any(|extension| extension.critical && !may_be_critical(extension.parsed_extension()));
        Ok(Limits {
            validity: Validity::parse(der)?,
            is_version_1: certificate.version() == X509Version::V1,
            is_ca: certificate.is_ca(),
            depth_max: constraints.and_then(|constraints| constraints.value.path_len_constraint),
            may_sign_certificates: usage.is_none_or(|usage| usage.value.key_cert_sign()),
            is_for_clients: purposes
                .is_none_or(|purposes| purposes.value.client_auth || purposes.value.any),
            has_unknown_critical_extension,
        })
    }

    /// Checks what applies to every certificate of a client's chain.
    fn allow_use(&self, now: UnixTime) -> Result<Validity, Error> {
        self.validity.require(now)?;
        if self.has_unknown_critical_extension {
            return Err(Error::UnsupportedCriticalExtension);
        }
        if self.is_for_clients { Ok(self.validity) } else { Err(NOT_FOR_CLIENTS) }
    }

    /// Checks an issuer that has `depth` intermediate authorities below it.
    fn allow_signing(&self, depth: usize, now: UnixTime) -> Result<Validity, Error> {
        // A version 1 certificate has no extensions, so it cannot mark itself as a CA.
        let is_authority = self.is_ca || self.is_version_1;
        if !is_authority || !self.may_sign_certificates {
            return Err(Error::EndEntityUsedAsCa);
        }
        if self.depth_max.is_some_and(|max| depth > max as usize) {
            return Err(Error::PathLenConstraintViolated);
        }
        self.allow_use(now)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension};

    use super::*;

    #[test]
    fn an_extension_that_only_our_parser_knows_must_not_be_critical() {
        const NETSCAPE_TYPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];
        for is_critical in [false, true] {
            let mut extension =
                CustomExtension::from_oid_content(NETSCAPE_TYPE, vec![3, 2, 7, 0x80]);
            extension.set_criticality(is_critical);
            let mut parameters = CertificateParams::default();
            parameters.custom_extensions.push(extension);
            let client = parameters.self_signed(&crate::pki::generate_key().unwrap()).unwrap();
            let chain = [client.der().clone()];
            let authorities = ExternalAuthorities::from_iter(chain.clone());
            assert_eq!(authorities.verify(&chain, UnixTime::now()).is_err(), is_critical);
        }
    }
}
