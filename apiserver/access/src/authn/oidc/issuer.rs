//! Verifies the tokens of one issuer.

use std::{ops::RangeInclusive, sync::Arc};

use jiff::Timestamp;
use jsonwebtoken::{Algorithm, Validation};
use kontiki_api::user::UserInfo;
use kontiki_json::Value;

use super::{
    keys::{KeySource, Keys},
    mapping::Mapping,
};
use crate::authn::token_cache::TokenCache;

/// Tolerated clock skew of the issuer, as in kube-apiserver.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

/// An accepted issuer, and the mapping of its claims.
#[derive(Clone, Debug)]
pub struct Settings {
    pub source: KeySource,
    /// A token must have one of them.
    pub(crate) audiences: Vec<String>,
    pub(crate) algorithms: Vec<Algorithm>,
    pub(crate) mapping: Mapping,
}

pub(super) struct Issuer {
    pub settings: Settings,
    pub keys: Arc<Keys>,
    verified: TokenCache<Verified>,
}

/// What follows from a token with a valid signature, issuer and audience.
struct Verified {
    /// Seconds since 1970.
    validity: RangeInclusive<f64>,
    user: Result<UserInfo, String>,
}

impl Issuer {
    pub(super) fn new(settings: Settings, keys: Arc<Keys>) -> Issuer {
        Issuer { settings, keys, verified: TokenCache::default() }
    }

    pub(super) fn is_named(&self, iss: &str) -> bool {
        let url = &self.settings.source.issuer_url;
        // Google leaves the scheme out of some tokens.
        url == iss || (iss == "accounts.google.com" && url.strip_prefix("https://") == Some(iss))
    }

    /// The user of a token whose claim `iss` [names](Issuer::is_named) this issuer.
    pub(super) fn user_of(&self, token: &str, now: Timestamp) -> Result<UserInfo, String> {
        let mut refusal = String::new();
        let verify = || self.verify(token).map_err(|why| refusal = why).ok();
        let verified = self.verified.get(self.keys.epoch(), token, verify).ok_or(refusal)?;
        if !verified.validity.contains(&now.as_duration().as_secs_f64().floor()) {
            return Err("token is expired or not yet valid".to_owned());
        }
        verified.user.clone()
    }

    fn verify(&self, token: &str) -> Result<Verified, String> {
        let header = jsonwebtoken::decode_header(token).map_err(|error| error.to_string())?;
        if !self.settings.algorithms.contains(&header.alg) {
            return Err(format!("unsupported signature algorithm {:?}", header.alg));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_audience(&self.settings.audiences);
        // The library compares only the claims that a token has.
        validation.set_required_spec_claims(&["exp", "aud"]);
        // Expiry is checked for every request.
        validation.validate_exp = false;
        validation.validate_nbf = false;
        let keys = self.keys.candidates(header.kid.as_deref());
        let verify = |key| jsonwebtoken::decode::<Value>(token, key, &validation).ok();
        let claims =
            keys.iter().find_map(verify).ok_or("wrong signature or audience, or no expiry")?.claims;
        let time = |claim: &str| claims[claim].as_f64().unwrap_or(0.0);
        Ok(Verified {
            validity: time("nbf") - CLOCK_SKEW_SECONDS..=time("exp"),
            user: self.settings.mapping.user_of(&claims),
        })
    }
}
