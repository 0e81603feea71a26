//! The parts of an ID token, read as kube-apiserver reads them.
//!
//! The parser of `jsonwebtoken` is not used, because it ignores quoted timestamps.

use std::ops::RangeInclusive;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use kontiki_json::Value;
use serde::{Deserialize, de::DeserializeOwned};

/// Tolerated clock skew of the issuer, as in kube-apiserver.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    crit: Option<Vec<String>>,
    b64: Option<bool>,
}

/// A token whose signature is not verified yet.
pub(super) struct SignedToken<'a> {
    header: Header,
    /// The header and the claims, as they were signed.
    message: &'a str,
    claims: &'a str,
    signature: &'a str,
}

impl<'a> SignedToken<'a> {
    pub(super) fn parse(token: &'a str, algorithms: &[Algorithm]) -> Result<Self, String> {
        let (message, signature) = token.rsplit_once('.').ok_or("malformed token")?;
        let (header, claims) = message.split_once('.').ok_or("malformed token")?;
        let header: Header = decode(header).ok_or("malformed header, or unknown algorithm")?;
        if !algorithms.contains(&header.alg) {
            return Err(format!("unsupported signature algorithm {:?}", header.alg));
        }
        // RFC 7515, 4.1.11: a critical header changes the meaning of the token.
        if header.crit.iter().flatten().any(|name| name != "b64") || header.b64 == Some(false) {
            return Err("unsupported critical header".to_owned());
        }
        Ok(SignedToken { header, message, claims, signature })
    }

    /// Returns whether `key` has signed the token. A token without a key ID is checked against any
    /// key.
    pub(super) fn is_signed_by(&self, id: Option<&str>, key: &DecodingKey) -> bool {
        let named = self.header.kid.as_deref().filter(|named| !named.is_empty());
        if named.is_some() && named != id {
            return false;
        }
        jsonwebtoken::crypto::verify(self.signature, self.message.as_bytes(), key, self.header.alg)
            .unwrap_or(false)
    }

    pub(super) fn claims(&self) -> Result<Value, String> {
        decode(self.claims).ok_or_else(|| "malformed claims".to_owned())
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// Returns whether the claim `aud` is well-formed and has one of the accepted audiences.
pub(super) fn has_audience(claims: &Value, accepted: &[String]) -> bool {
    let audiences = match &claims["aud"] {
        Value::Array(audiences) => audiences.as_slice(),
        audience => std::slice::from_ref(audience),
    };
    let mut names = audiences.iter().filter_map(Value::as_str);
    audiences.iter().all(|audience| audience.is_string() || audience.is_null())
        && names.any(|name| accepted.iter().any(|own| own == name))
}

/// Returns the period in which a token with these claims is valid, in Unix seconds.
pub(super) fn validity(claims: &Value) -> Result<RangeInclusive<f64>, String> {
    let seconds = |claim: &str| {
        let value = &claims[claim];
        let quoted = || serde_json::from_str::<f64>(value.as_str()?).ok();
        value.as_f64().or_else(quoted).ok_or_else(|| format!("the claim {claim} is not a time"))
    };
    if !claims["iat"].is_null() {
        seconds("iat")?;
    }
    let start = if claims["nbf"].is_null() { 0.0 } else { seconds("nbf")? };
    Ok(start - CLOCK_SKEW_SECONDS..=seconds("exp")?)
}
