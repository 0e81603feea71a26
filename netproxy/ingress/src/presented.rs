//! The certificates that a client has presented for an Ingress. The handshake proves only that the
//! client has the key. The chain is verified later, because each route has its own CAs, which can
//! change while connections are open.

mod distinguished_name;

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue};
use kontiki_base::tls::peer::Validity;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rustls::pki_types::CertificateDer;

const VERIFY: &str = "ssl-client-verify";
pub(crate) const SUBJECT: &str = "ssl-client-subject-dn";
const ISSUER: &str = "ssl-client-issuer-dn";
pub(crate) const CERTIFICATE: &str = "ssl-client-cert";
pub(crate) const CERTIFICATE_HEADERS: [&str; 4] = [VERIFY, SUBJECT, ISSUER, CERTIFICATE];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

#[derive(Clone)]
pub(crate) struct Presented {
    /// The chain, starting with the client's own certificate.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The cached result of the latest verification, so that signatures are not checked for each
    /// request.
    pub(crate) verified: Arc<Mutex<Option<Arc<Verified>>>>,
}

impl Presented {
    pub(crate) fn new(chain: Vec<CertificateDer<'static>>) -> Presented {
        Presented { chain, verified: Arc::default() }
    }
}

pub(crate) struct Verified {
    /// The digest of the CA bundle, and the allowed chain depth.
    pub(crate) against: ([u8; 32], usize),
    /// The period in which the result is valid.
    pub(crate) validity: Validity,
    pub(crate) outcome: Outcome,
    /// The headers that report the result to pods.
    pub(crate) headers: HeaderMap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Valid,
    Absent,
    UnknownAuthority,
    /// Expired, revoked or malformed.
    Invalid,
}

/// Returns the headers that tell pods about a client's chain.
pub(crate) fn describe(chain: &[CertificateDer<'_>], outcome: Outcome) -> HeaderMap {
    let mut headers = chain.first().and_then(|own| identify(own)).unwrap_or_default();
    let text = match outcome {
        Outcome::Valid => "SUCCESS",
        Outcome::Absent => "NONE",
        _ => "FAILED:unable to verify the first certificate",
    };
    headers.insert(VERIFY, HeaderValue::from_static(text));
    headers
}

fn identify(der: &[u8]) -> Option<HeaderMap> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
    let mut headers = HeaderMap::new();
    for (name, value) in [
        (SUBJECT, distinguished_name::text(certificate.subject())),
        (ISSUER, distinguished_name::text(certificate.issuer())),
        (CERTIFICATE, percent_encode(pem.as_bytes(), ESCAPED).to_string()),
    ] {
        headers.insert(name, value.into_bytes().try_into().ok()?);
    }
    Some(headers)
}
