//! The client of a connection: what requests carry of it, and verification of its certificate.
//!
//! With [`ClientCertificates::Requested`] a handshake proves only that the client has the key of its
//! certificate. [`verify_client`] verifies the chain: a pure function of it, the trusted authorities
//! and the time.
//!
//! [`ClientCertificates::Requested`]: super::ClientCertificates::Requested

mod authorities;
mod policies;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime},
};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, Error, KeyUsage, RawPublicKeyEntity};
use x509_parser::{
    asn1_rs::{BitString, FromDer as _, Sequence, ToDer as _},
    certificate::X509Certificate,
    x509::X509Version,
};

pub use self::authorities::ExternalAuthorities;

/// The certificates that the client presented, leaf first, as an extension of each request; absent if
/// there were none. The client has the leaf's key. Their issuer is not verified unless the listener
/// requires it: see [`verify_client`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificates(pub Arc<[CertificateDer<'static>]>);

/// The client's address, as an extension of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerAddress(pub SocketAddr);

/// Why a client's certificate is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client certificate does not hold: {0}")]
pub struct UnverifiedClient(Error);

/// The time in which all certificates of a chain are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first second.
    pub not_before: UnixTime,
    /// The last second.
    pub not_after: UnixTime,
}

impl Validity {
    /// Whether `now` is within it.
    pub fn contains(&self, now: UnixTime) -> bool {
        (self.not_before.as_secs()..=self.not_after.as_secs()).contains(&now.as_secs())
    }

    /// The validity of one certificate, whose issuer is not verified; `None` if it cannot be parsed.
    pub fn from_certificate(der: &[u8]) -> Option<Validity> {
        Validity::parse(der).ok()
    }

    fn parse(der: &[u8]) -> Result<Validity, Error> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| Error::BadDer)?;
        let validity = certificate.validity();
        let time = |seconds: i64| {
            UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or_default()))
        };
        Ok(Validity {
            not_before: time(validity.not_before.timestamp()),
            not_after: time(validity.not_after.timestamp()),
        })
    }

    fn require(&self, now: UnixTime) -> Result<(), Error> {
        if now < self.not_before {
            return Err(Error::CertNotValidYet { time: now, not_before: self.not_before });
        }
        if now > self.not_after {
            return Err(Error::CertExpired { time: now, not_after: self.not_after });
        }
        Ok(())
    }

    fn and(self, other: Validity) -> Validity {
        let (from, until) = (self.not_before.max(other.not_before), self.not_after);
        Validity { not_before: from, not_after: until.min(other.not_after) }
    }
}

/// Verifies a client's chain, leaf first, against trusted roots at the time `now`.
///
/// Certificates of version 1 have no extensions, so their use is not restricted. `openssl x509 -req`
/// makes them by default. They are valid if a root itself signed them.
///
/// Verifies a client's chain, leaf first. The roots' validity periods and key usages are not
/// checked; [`ExternalAuthorities`] does check them.
pub fn verify_client(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<Validity, UnverifiedClient> {
    let (leaf, intermediates) =
        chain.split_first().ok_or(UnverifiedClient(Error::UnknownIssuer))?;
    match EndEntityCert::try_from(leaf) {
        Ok(certificate) => verify_path(leaf, &certificate, intermediates, roots, now),
        Err(Error::UnsupportedCertVersion) => verify_version_1(leaf, roots, now),
        Err(error) => Err(error),
    }
    .map_err(UnverifiedClient)
}

fn verify_path(
    leaf: &CertificateDer<'_>,
    certificate: &EndEntityCert<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<Validity, Error> {
    let (algorithms, usage) = (ALL_VERIFICATION_ALGS, KeyUsage::client_auth());
    let path = certificate.verify_for_usage(
        algorithms,
        &roots.roots,
        intermediates,
        now,
        usage,
        None,
        None,
    )?;
    path.intermediate_certificates().try_fold(Validity::parse(leaf)?, |validity, intermediate| {
        Ok(validity.and(Validity::parse(&intermediate.der())?))
    })
}

fn verify_version_1(
    der: &CertificateDer<'_>,
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<Validity, Error> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| Error::BadDer)?;
    if certificate.version() != X509Version::V1 || !certificate.extensions().is_empty() {
        return Err(Error::UnsupportedCertVersion);
    }
    let validity = Validity::parse(der)?;
    validity.require(now)?;
    find_signer(der, roots).map(|_| validity)
}

/// Finds the root that signed a certificate. Used for certificates that webpki rejects.
fn find_signer<'a>(
    der: &[u8],
    roots: &'a RootCertStore,
) -> Result<&'a TrustAnchor<'static>, Error> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| Error::BadDer)?;
    if certificate.signature_algorithm != certificate.tbs_certificate.signature {
        return Err(Error::SignatureAlgorithmMismatch);
    }
    let (_, issuer) =
        Sequence::from_der(certificate.issuer().as_raw()).map_err(|_| Error::BadDer)?;
    let signed = Signed::parse(der).ok_or(Error::BadDer)?;
    // Name constraints are not evaluated here, so roots that have some are skipped.
    let is_issuer = |root: &&TrustAnchor<'_>| {
        root.name_constraints.is_none() && root.subject.as_ref() == &*issuer.content
    };
    let mut outcome = Err(Error::UnknownIssuer);
    for root in roots.roots.iter().filter(is_issuer) {
        outcome = signed.verify(root).map(|()| root);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// The signed part of a certificate, and its signature.
struct Signed<'a> {
    content: &'a [u8],
    algorithm: Sequence<'a>,
    signature: BitString<'a>,
}

impl<'a> Signed<'a> {
    fn parse(der: &'a [u8]) -> Option<Signed<'a>> {
        let parts = Sequence::from_der_and_then(der, |whole| {
            let (rest, _) = Sequence::from_der(whole)?;
            let content = &whole[..whole.len() - rest.len()];
            let (rest, algorithm) = Sequence::from_der(rest)?;
            let (rest, signature) = BitString::from_der(rest)?;
            Ok((rest, Signed { content, algorithm, signature }))
        });
        parts.ok().map(|(_, signed): (&[u8], _)| signed)
    }

    fn verify(&self, root: &TrustAnchor<'_>) -> Result<(), Error> {
        let key = Sequence::new(root.subject_public_key_info.as_ref().into());
        let key = SubjectPublicKeyInfoDer::from(key.to_der_vec().map_err(|_| Error::BadDer)?);
        let key = RawPublicKeyEntity::try_from(&key)?;
        for algorithm in ALL_VERIFICATION_ALGS {
            if algorithm.signature_alg_id().as_ref() != &*self.algorithm.content {
                continue;
            }
            match key.verify_signature(*algorithm, self.content, &self.signature.data) {
                // The algorithm is listed once for each kind of key.
                Err(Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => {}
                outcome => return outcome,
            }
        }
        Err(Error::UnknownIssuer)
    }
}

#[cfg(test)]
mod tests;
