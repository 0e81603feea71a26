//! Authenticates bearer tokens by a TokenReview. Results are cached for two minutes, as in
//! Kubernetes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use http::{HeaderMap, Method, header};
use kontiki_base::digest::sha256;
use kontiki_json::{Value, json};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::authorization::Caller;
use crate::node::context::Context;

const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
/// How long results are cached.
const CACHE_TTL: Duration = Duration::from_secs(120);
/// Most cached results. Beyond that, expired ones are removed, or all.
const CACHE_SIZE_MAX: usize = 1000;

/// SHA-256 of a token.
type Hash = [u8; 32];

/// Cached results with their expiry.
#[derive(Default)]
pub(super) struct TokenReviewCache {
    cached: Mutex<HashMap<Hash, (Arc<Caller>, Instant)>>,
}

/// The bearer token of a request.
fn token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

impl TokenReviewCache {
    /// The user of a request's bearer token.
    pub(super) async fn caller(
        &self,
        context: &Context,
        headers: &HeaderMap,
    ) -> Option<Arc<Caller>> {
        let token = token(headers)?;
        let hash: Hash = sha256(token);
        let now = Instant::now();
        if let Some(known) = self.get(&hash, now) {
            return Some(known);
        }
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
            "spec": {"token": token},
        });
        let body = Some(("application/json", review.to_string().into_bytes()));
        let answer = match context.node.client.call(Method::POST, REVIEWS, body).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::warn!("cannot review a bearer token: {error}");
                return None;
            }
        };
        let review: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let caller = Arc::new(Caller::from_token_review(&review)?);
        self.insert(hash, caller.clone(), now);
        Some(caller)
    }

    fn get(&self, hash: &Hash, now: Instant) -> Option<Arc<Caller>> {
        let known = self.cached.lock();
        let (caller, until) = known.get(hash)?;
        (now < *until).then(|| caller.clone())
    }

    fn insert(&self, hash: Hash, caller: Arc<Caller>, now: Instant) {
        let mut known = self.cached.lock();
        if known.len() >= CACHE_SIZE_MAX {
            known.retain(|_, (_, until)| now < *until);
        }
        if known.len() >= CACHE_SIZE_MAX {
            known.clear();
        }
        known.insert(hash, (caller, now + CACHE_TTL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_from_authorization_header() {
        let of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            token(&headers).map(str::to_owned)
        };
        assert_eq!(of("Bearer abc").as_deref(), Some("abc"));
        assert_eq!(of("bearer  abc ").as_deref(), Some("abc"));
        assert_eq!(of("Basic abc"), None);
        assert_eq!(of("Bearer"), None);
    }

    #[test]
    fn results_expire_and_cache_is_bounded() {
        let caller = json!({"status": {"authenticated": true, "user": {"username": "u"}}});
        let caller = Arc::new(Caller::from_token_review(&caller).unwrap());
        let (bearers, now) = (TokenReviewCache::default(), Instant::now());
        for number in 0..2 * CACHE_SIZE_MAX {
            let hash: Hash = sha256(number.to_be_bytes());
            bearers.insert(hash, caller.clone(), now);
            assert!(bearers.get(&hash, now).is_some());
            assert!(bearers.get(&hash, now + CACHE_TTL).is_none());
        }
        assert!(bearers.cached.lock().len() <= CACHE_SIZE_MAX);
    }
}
