//! Certificate authorities and the certificates that they sign.
//!
//! A cluster has separate roots (store, cluster, front-proxy); each is an [`Authority`]. Keys are
//! ECDSA P-256. Subjects follow Kubernetes: the common name is the user, organisations are groups.

pub mod requested;

use std::{net::IpAddr, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use x509_parser::parse_x509_certificate;

use crate::tls::Identity;

/// Validity of authorities: ten years.
pub const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Validity of certificates that authorities sign: one year, as kubeadm does.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// New authorities are valid from this long ago: a host whose clock is a day behind must accept them.
const CLOCK_TOLERANCE: Duration = Duration::from_hours(48);

/// Why a certificate could not be made or read.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}: {reason}")]
pub struct Error {
    pub action: &'static str,
    pub reason: String,
}

fn failed<E: std::fmt::Display>(action: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error { action, reason: error.to_string() }
}

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Client,
    Server,
    /// Both client and server authentication, as members of the store need.
    Peer,
}

/// The subject, names and use of a certificate to be signed.
#[derive(Clone, Debug)]
pub struct CertificateRequest {
    /// Kubernetes user.
    pub common_name: String,
    /// Kubernetes group. The certificate library keeps one value per kind of name.
    pub organization: Option<String>,
    /// DNS names it serves.
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// What it may be used for.
    pub usage: Usage,
    /// How long from now.
    pub lifetime: Duration,
}

impl CertificateRequest {
    /// A client of the given user in a group.
    pub fn client(user: &str, group: Option<&str>) -> CertificateRequest {
        CertificateRequest {
            common_name: user.to_owned(),
            organization: group.map(str::to_owned),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
            lifetime: LEAF_LIFETIME,
        }
    }

    /// A server (or peer) of the given names and addresses.
    pub fn serving(
        common_name: &str,
        dns_names: Vec<String>,
        addresses: Vec<IpAddr>,
        usage: Usage,
    ) -> CertificateRequest {
        CertificateRequest {
            common_name: common_name.to_owned(),
            organization: None,
            dns_names,
            addresses,
            usage,
            lifetime: LEAF_LIFETIME,
        }
    }

    fn params(&self, authority: &Authority) -> Result<CertificateParams, Error> {
        let mut params = CertificateParams::default();
        // Required by OpenSSL's strict mode, which Python uses.
        params.use_authority_key_identifier_extension = true;
        let mut name = DistinguishedName::new();
        if let Some(organization) = &self.organization {
            name.push(DnType::OrganizationName, organization.as_str());
        }
        name.push(DnType::CommonName, self.common_name.as_str());
        params.distinguished_name = name;
        for dns_name in &self.dns_names {
            let name = dns_name.as_str().try_into().map_err(failed("use a DNS name"))?;
            params.subject_alt_names.push(SanType::DnsName(name));
        }
        params.subject_alt_names.extend(self.addresses.iter().map(|a| SanType::IpAddress(*a)));
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = match self.usage {
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Peer => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
        };
        // Not the current time: with a clock that is ahead, the certificate would be refused once the
        // clock is corrected.
        params.not_before = authority.not_before()?;
        params.not_after = time::OffsetDateTime::now_utc() + self.lifetime;
        Ok(params)
    }
}

/// A certificate authority: its certificate and key, PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// The authority's own certificate; after it, any that belong in the chains that it issues.
    pub certificate_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// A new self-signed root.
    pub fn generate(common_name: &str) -> Result<Authority, Error> {
        let key = generate_key().map_err(failed("generate a key"))?;
        let certificate =
            authority_params(common_name).self_signed(&key).map_err(failed("sign an authority"))?;
        Ok(Authority { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
    }

    /// Generates a new root, and a certificate for it that this authority cross-signs. A chain that
    /// includes the cross-signed certificate is accepted by peers that trust only this authority.
    pub fn successor(&self, common_name: &str) -> Result<(Authority, String), Error> {
        let next = Authority::generate(common_name)?;
        let key = KeyPair::from_pem(&next.key_pem).map_err(failed("read the authority's key"))?;
        let mut params = authority_params(common_name);
        params.use_authority_key_identifier_extension = true;
        let cross = params.signed_by(&key, &self.issuer()?).map_err(failed("sign an authority"))?;
        Ok((next, cross.pem()))
    }

    /// A new key with a certificate for it. The chain holds the root too, so that a joiner can
    /// compare it with the hash in its token.
    pub fn issue(&self, request: &CertificateRequest) -> Result<Identity, Error> {
        let key = generate_key().map_err(failed("generate a key"))?;
        let certificate = request
            .params(self)?
            .signed_by(&key, &self.issuer()?)
            .map_err(failed("sign a certificate"))?;
        Ok(Identity {
            chain_pem: format!("{}{}", certificate.pem(), self.certificate_pem),
            key_pem: key.serialize_pem(),
        })
    }

    /// Signs the public key of a signing request. Subject, names and usages come from `request`,
    /// never from what the requester wrote.
    pub fn sign(&self, csr_pem: &str, request: &CertificateRequest) -> Result<String, Error> {
        let csr = CertificateSigningRequestParams::from_pem(csr_pem)
            .map_err(failed("read the signing request"))?;
        let certificate = request
            .params(self)?
            .signed_by(&csr.public_key, &self.issuer()?)
            .map_err(failed("sign a certificate"))?;
        Ok(format!("{}{}", certificate.pem(), self.certificate_pem))
    }

    /// SHA-256 of the certificate's DER in lower-case hex: what join tokens pin.
    pub fn fingerprint(&self) -> Result<String, Error> {
        let certificates = crate::tls::certificates(&self.certificate_pem)
            .map_err(failed("read the authority's certificate"))?;
        Ok(fingerprint(&certificates[0]))
    }

    fn not_before(&self) -> Result<time::OffsetDateTime, Error> {
        const READ: &str = "read the authority's certificate";
        let certificates = crate::tls::certificates(&self.certificate_pem).map_err(failed(READ))?;
        let (_, own) = parse_x509_certificate(&certificates[0]).map_err(failed(READ))?;
        Ok(own.validity().not_before.to_datetime())
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, Error> {
        let key = KeyPair::from_pem(&self.key_pem).map_err(failed("read the authority's key"))?;
        Issuer::from_ca_cert_pem(&self.certificate_pem, key)
            .map_err(failed("read the authority's certificate"))
    }
}

fn authority_params(common_name: &str) -> CertificateParams {
    let now = time::OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params.not_before = now - CLOCK_TOLERANCE;
    params.not_after = now + AUTHORITY_LIFETIME;
    params
}

/// SHA-256 of a certificate's DER in lower-case hex.
pub fn fingerprint(der: &[u8]) -> String {
    crate::digest::sha256_hex(der)
}

/// A new key and a signing request for it: `(request, key)`, both PEM. The private key never
/// leaves the machine that asked.
pub fn signing_request() -> Result<(String, String), Error> {
    let key = generate_key().map_err(failed("generate a key"))?;
    let request = CertificateParams::default()
        .serialize_request(&key)
        .and_then(|request| request.pem())
        .map_err(failed("write a signing request"))?;
    Ok((request, key.serialize_pem()))
}

/// Returns the DER of a request for a server's certificate, and the PEM of its new key.
pub fn server_request(hosts: Vec<String>) -> Result<(Vec<u8>, String), Error> {
    let key = generate_key().map_err(failed("generate a key"))?;
    let mut params = CertificateParams::new(hosts).map_err(failed("make a request"))?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&key).map_err(failed("make a request"))?;
    Ok((request.der().to_vec(), key.serialize_pem()))
}

/// Returns a new ECDSA P-256 key. All releases sign tokens and certificates with this kind, and
/// rcgen's default is another.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::*;

    use super::*;

    #[test]
    fn keys_are_p256() {
        let (_, server_key) = server_request(vec!["a.example".to_owned()]).unwrap();
        for pem in [server_key, signing_request().unwrap().1] {
            assert_eq!(
                KeyPair::from_pem(&pem).unwrap().algorithm(),
                &rcgen::PKCS_ECDSA_P256_SHA256
            );
        }
    }

    fn subject(pem: &str) -> (String, String) {
        let der = crate::tls::certificates(pem).unwrap();
        let (_, certificate) = X509Certificate::from_der(&der[0]).unwrap();
        (certificate.subject().to_string(), certificate.issuer().to_string())
    }

    #[test]
    fn client_certificate_has_user_and_group() {
        let root = Authority::generate("kontiki-cluster").unwrap();
        let identity =
            root.issue(&CertificateRequest::client("admin", Some("system:masters"))).unwrap();
        assert_eq!(
            subject(&identity.chain_pem),
            ("O=system:masters, CN=admin".to_owned(), "CN=kontiki-cluster".to_owned())
        );
    }

    #[test]
    fn certificates_have_the_authority_key_identifier() {
        let root = Authority::generate("kontiki-cluster").unwrap();
        let request = CertificateRequest::client("admin", None);
        let issued = root.issue(&request).unwrap().chain_pem;
        let signed = root.sign(&signing_request().unwrap().0, &request).unwrap();
        for chain in [issued, signed] {
            let der = crate::tls::certificates(&chain).unwrap();
            let (_, leaf) = X509Certificate::from_der(&der[0]).unwrap();
            let (_, own) = X509Certificate::from_der(&der[1]).unwrap();
            let key = |certificate: &X509Certificate<'_>| {
                certificate.iter_extensions().find_map(|extension| {
                    match extension.parsed_extension() {
                        ParsedExtension::AuthorityKeyIdentifier(id) if certificate.is_ca() => None,
                        ParsedExtension::AuthorityKeyIdentifier(id) => {
                            id.key_identifier.as_ref().map(|id| id.0.to_vec())
                        }
                        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                        _ => None,
                    }
                })
            };
            assert!(key(&own).is_some());
            assert_eq!(key(&leaf), key(&own));
            assert_eq!(leaf.validity().not_before, own.validity().not_before);
        }
    }

    #[test]
    fn the_subject_of_a_signing_request_is_ignored() {
        let root = Authority::generate("kontiki-cluster").unwrap();
        let (csr, _key) = signing_request().unwrap();
        let request = CertificateRequest::client("system:node:w1", Some("system:nodes"));
        let chain = root.sign(&csr, &request).unwrap();
        assert_eq!(subject(&chain).0, "O=system:nodes, CN=system:node:w1");
    }
}
