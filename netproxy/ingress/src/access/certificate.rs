//! Admits a request by the certificate of its connection, and describes that to pods.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue, StatusCode};
use kontiki_base::tls::peer::Validity;
use kontiki_routing::access::{ClientCertificate, Verify};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rustls::pki_types::UnixTime;

use super::{
    authorities::Authorities,
    denial::{Denial, deny, redirect},
    distinguished_name,
};
use crate::{
    presented::{Outcome, Presented, Verified},
    request::without_port,
    variables::{Variables, is_affordable},
};

const VERIFY: &str = "ssl-client-verify";
const SUBJECT: &str = "ssl-client-subject-dn";
const ISSUER: &str = "ssl-client-issuer-dn";
const CERTIFICATE: &str = "ssl-client-cert";
pub(super) const HEADERS: [&str; 4] = [VERIFY, SUBJECT, ISSUER, CERTIFICATE];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// The headers for the pod.
pub(super) fn check(
    wanted: &ClientCertificate,
    authorities: &Authorities,
    sent: &Variables<'_>,
) -> Result<HeaderMap, Denial> {
    let connection = sent.client.connection;
    let name = &connection.session.name;
    let is_for_host = || name.eq_ignore_ascii_case(without_port(sent.host));
    let presented = match &connection.presented {
        _ if wanted.verify == Verify::Off => &Presented::new(Vec::new()),
        Some(presented) => &**presented,
        // Its handshake was for another host, or is older than the annotation.
        None if connection.tls
            && !name.is_empty()
            && (wanted.verify == Verify::On || !is_for_host()) =>
        {
            let why = "this host asks for a client certificate, which needs a new connection";
            return Err(deny(StatusCode::MISDIRECTED_REQUEST, why));
        }
        None => &Presented::new(Vec::new()),
    };
    let verified = verify(presented, authorities, wanted.depth);
    let is_enough = match verified.outcome {
        Outcome::Valid => true,
        Outcome::Absent => wanted.verify != Verify::On,
        Outcome::UnknownAuthority => wanted.verify == Verify::OptionalNoCa,
        Outcome::Invalid => false,
    };
    if !is_enough {
        let denial = match &wanted.error_page {
            Some(page) => redirect(page.clone()),
            None => deny(StatusCode::BAD_REQUEST, "a valid client certificate is required"),
        };
        return Err(denial);
    }
    let subject = verified.headers.get(SUBJECT).map_or(&[][..], HeaderValue::as_bytes);
    if let Some(pattern) = &wanted.subject
        && !(is_affordable(pattern, subject) && pattern.is_match(subject))
    {
        return Err(deny(StatusCode::FORBIDDEN, "the client certificate is not authorized"));
    }
    let mut headers = verified.headers.clone();
    if !wanted.pass_to_backend {
        headers.remove(CERTIFICATE);
    }
    Ok(headers)
}

fn verify(presented: &Presented, authorities: &Authorities, depth: usize) -> Arc<Verified> {
    let (against, now) = ((authorities.digest, depth), UnixTime::now());
    let mut latest = presented.verified.lock();
    latest.take_if(|known| known.against != against || !known.validity.contains(now));
    let verified = latest.get_or_insert_with(|| {
        let (outcome, validity) = match authorities.verify(&presented.chain, depth, now) {
            Ok(validity) => (Outcome::Valid, validity),
            Err(outcome) => (outcome, Validity { not_before: now, not_after: now }),
        };
        let mut headers = presented.chain.first().and_then(|own| describe(own)).unwrap_or_default();
        let text = match outcome {
            Outcome::Valid => "SUCCESS",
            Outcome::Absent => "NONE",
            _ => "FAILED:unable to verify the first certificate",
        };
        headers.insert(VERIFY, HeaderValue::from_static(text));
        Arc::new(Verified { against, validity, outcome, headers })
    });
    verified.clone()
}

fn describe(der: &[u8]) -> Option<HeaderMap> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
    let mut headers = HeaderMap::new();
    for (name, value) in [
        (SUBJECT, distinguished_name::text(certificate.subject())),
        (ISSUER, distinguished_name::text(certificate.issuer())),
        (CERTIFICATE, percent_encode(pem.as_bytes(), ESCAPED).to_string()),
    ] {
        headers.insert(name, value.try_into().ok()?);
    }
    Some(headers)
}
