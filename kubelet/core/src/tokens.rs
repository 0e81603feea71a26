//! Requests service account tokens for pods, and renews them after 80 % of their lifetime.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    core::v1::{Pod, ServiceAccount, ServiceAccountTokenProjection},
    storage::v1::TokenRequest,
};
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_client::{Client, ObjectKey};
use kontiki_json::{Value, json};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::spec::PodExt;

/// The default lifetime.
const DEFAULT_SECONDS: i64 = 3600;
/// A token is renewed at this age at the latest.
const TOKEN_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);

/// How long to wait after a failed renewal.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// The difference of clocks that API servers tolerate in tokens.
const CLOCK_LEEWAY: SignedDuration = SignedDuration::from_mins(1);

/// Why a token is not available.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot request a token of service account {namespace}/{account}")]
    Request { namespace: String, account: String, source: kontiki_client::Error },
    /// The response contains no token.
    #[error("the response to a token request contains no {0}")]
    InvalidResponse(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenKey {
    /// The pod it is bound to.
    pub uid: String,
    pub namespace: String,
    pub account: String,
    /// The audience; `None` is the API server.
    pub audience: Option<String>,
    pub seconds: i64,
}

/// A request for a token that is bound to a pod.
#[derive(Clone, Debug)]
pub struct PodTokenRequest {
    key: TokenKey,
    pod_name: String,
}

impl PodTokenRequest {
    /// The request for a token that a CSI driver wants for a pod.
    pub fn csi(pod: &Pod, wanted: &TokenRequest) -> PodTokenRequest {
        PodTokenRequest::new(pod, Some(&wanted.audience), wanted.expiration_seconds)
    }

    /// The request for a projected token of a pod.
    pub fn projection(pod: &Pod, projection: &ServiceAccountTokenProjection) -> PodTokenRequest {
        let audience = projection.audience.as_ref();
        PodTokenRequest::new(pod, audience, projection.expiration_seconds)
    }

    fn new(pod: &Pod, audience: Option<&String>, seconds: Option<i64>) -> PodTokenRequest {
        let account = pod.pod_spec().service_account_name.clone().unwrap_or_default();
        let account = if account.is_empty() { "default".to_owned() } else { account };
        let key = TokenKey {
            uid: pod.uid().to_owned(),
            namespace: pod.namespace().to_owned(),
            account,
            audience: audience.filter(|audience| !audience.is_empty()).cloned(),
            seconds: seconds.unwrap_or(DEFAULT_SECONDS),
        };
        PodTokenRequest { key, pod_name: pod.name().to_owned() }
    }

    pub fn key(&self) -> TokenKey {
        self.key.clone()
    }

    fn body(&self) -> Value {
        let audiences: Vec<&String> = self.key.audience.iter().collect();
        json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": audiences,
                "expirationSeconds": self.key.seconds,
                "boundObjectRef": {
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "name": self.pod_name,
                    "uid": self.key.uid,
                },
            },
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub token: String,
    /// When to renew it.
    pub refresh_at: Timestamp,
    pub expires_at: Timestamp,
    /// The time of `refresh_at` on the monotonic clock.
    refresh_deadline: Instant,
}

impl Token {
    /// Brings the renewal forward if the wall clock was set back. The wall clock still counts,
    /// because the monotonic clock stands still while a machine is suspended.
    fn adjusted_to(self, now: Timestamp) -> Token {
        let remaining = self.refresh_deadline.saturating_duration_since(Instant::now());
        let refresh_at = self.refresh_at.min(now.checked_add(remaining).unwrap_or(now));
        Token { refresh_at, ..self }
    }
}

pub struct Tokens {
    client: Client,
    cached: Mutex<BTreeMap<TokenKey, Token>>,
}

impl Tokens {
    /// An empty cache.
    pub fn new(client: Client) -> Tokens {
        Tokens { client, cached: Mutex::default() }
    }

    /// Returns a token from the cache or a new one. If a renewal fails, the old token is used while
    /// it is valid.
    pub async fn get(&self, wanted: &PodTokenRequest) -> Result<Token, Error> {
        let now = Timestamp::now();
        let known = self.cached.lock().get(&wanted.key).cloned();
        match known.map(|token| token.adjusted_to(now)) {
            Some(token) if token.refresh_at > now => Ok(token),
            Some(token) if token.expires_at > now => match self.request(wanted, now).await {
                Ok(newer) => Ok(newer),
                Err(error) => {
                    tracing::debug!("{}", error_chain(&error));
                    let refresh_at = now.checked_add(RETRY_DELAY).unwrap_or(token.expires_at);
                    Ok(Token { refresh_at, ..token })
                }
            },
            _ => self.request(wanted, now).await,
        }
    }

    async fn request(&self, wanted: &PodTokenRequest, now: Timestamp) -> Result<Token, Error> {
        let account = ObjectKey::new(&wanted.key.namespace, &wanted.key.account);
        let response = self
            .client
            .create_subresource::<ServiceAccount>(&account, "token", &wanted.body())
            .await
            .map_err(|source| Error::Request {
                namespace: wanted.key.namespace.clone(),
                account: wanted.key.account.clone(),
                source,
            })?;
        let token = read(&response.body, SignedDuration::from_secs(wanted.key.seconds), now)?;
        self.cached.lock().insert(wanted.key(), token.clone());
        Ok(token)
    }

    /// Removes the tokens of a deleted pod.
    pub fn forget(&self, uid: &str) {
        self.cached.lock().retain(|key, _| key.uid != uid);
    }
}

fn read(response: &[u8], requested: SignedDuration, now: Timestamp) -> Result<Token, Error> {
    let response: Value =
        serde_json::from_slice(response).map_err(|_| Error::InvalidResponse("JSON object"))?;
    let status = &response["status"];
    let token = status["token"].as_str().ok_or(Error::InvalidResponse("token"))?.to_owned();
    let expires_at: Timestamp = status["expirationTimestamp"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .ok_or(Error::InvalidResponse("expirationTimestamp"))?;
    let lifetime = expires_at.duration_since(now);
    let renew_after = if lifetime > requested.saturating_add(CLOCK_LEEWAY) {
        // Renew soon: the issuer's clock is ahead, so other servers reject the token as not yet
        // valid.
        RETRY_DELAY
    } else {
        SignedDuration::from_secs(lifetime.as_secs() * 4 / 5).clamp(RETRY_DELAY, TOKEN_AGE_MAX)
    };
    let refresh_at = now.checked_add(renew_after).unwrap_or(expires_at);
    let refresh_deadline = Instant::now() + renew_after.unsigned_abs();
    Ok(Token { token, refresh_at, expires_at, refresh_deadline })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_back_does_not_postpone_a_renewal() {
        let hour = SignedDuration::from_hours(1);
        let issued = Timestamp::UNIX_EPOCH + hour * 24;
        let expires = (issued + hour).to_string();
        let response = json!({ "status": { "token": "t", "expirationTimestamp": expires } });
        let token = read(response.to_string().as_bytes(), hour, issued).unwrap();
        tokio::time::advance(hour.unsigned_abs() / 2).await;
        assert_eq!(token.adjusted_to(Timestamp::UNIX_EPOCH).refresh_at.as_second(), 1080);
    }

    #[test]
    fn tokens_of_a_server_with_a_wrong_clock_are_renewed_soon() {
        let (now, hour) = (Timestamp::UNIX_EPOCH, SignedDuration::from_hours(1));
        for (offset, expected) in [(0, 2880), (10, 2888), (120, 30), (86_400, 30), (-86_400, 30)] {
            let expires = (now + hour + SignedDuration::from_secs(offset)).to_string();
            let response = json!({ "status": { "token": "t", "expirationTimestamp": expires } });
            let token = read(response.to_string().as_bytes(), hour, now).unwrap();
            assert_eq!(token.refresh_at.as_second(), expected, "a clock {offset} s ahead");
        }
    }
}
