//! A cache of tokens with a verified signature. Verification costs more than all other work for a
//! small request, and its result does not change while the keys are the same.
//!
//! The cache maps digests of tokens to their claims. Expiry, audience and bound objects are checked
//! for every request.

use std::{collections::HashMap, mem, sync::Arc};

use kontiki_base::digest::sha256;
use parking_lot::Mutex;

/// Most tokens in a generation; there are two.
const TOKENS_MAX: usize = 1024;

type Generation<T> = HashMap<Key, Arc<T>>;
/// The epoch of the signing keys, and the hash of the token.
type Key = (u64, [u8; 32]);

/// The claims of recently used tokens.
pub struct TokenCache<T>(Mutex<Generations<T>>);

struct Generations<T> {
    young: Generation<T>,
    old: Generation<T>,
}

impl<T> Default for TokenCache<T> {
    fn default() -> TokenCache<T> {
        TokenCache(Mutex::new(Generations { young: HashMap::new(), old: HashMap::new() }))
    }
}

impl<T> TokenCache<T> {
    /// The claims of a token, from the cache or from `verify`. `epoch` counts changes of the keys:
    /// results for older keys are not used. Invalid tokens are not cached, so that they cannot
    /// evict valid ones.
    pub fn get(
        &self,
        epoch: u64,
        token: &str,
        verify: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        let key = (epoch, sha256(token));
        if let Some(known) = self.0.lock().get(&key) {
            return Some(known);
        }
        let claims = Arc::new(verify()?);
        self.0.lock().insert(key, claims.clone());
        Some(claims)
    }
}

impl<T> Generations<T> {
    fn get(&mut self, key: &Key) -> Option<Arc<T>> {
        if let Some(known) = self.young.get(key) {
            return Some(known.clone());
        }
        let known = self.old.remove(key)?;
        self.insert(*key, known.clone());
        Some(known)
    }

    fn insert(&mut self, key: Key, claims: Arc<T>) {
        if self.young.len() >= TOKENS_MAX {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(key, claims);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_use_is_verified_once() {
        let verified = TokenCache::default();
        let mut times = 0;
        let mut get = |token: &str| {
            let verify = || {
                times += 1;
                (!token.is_empty()).then(|| token.to_owned())
            };
            verified.get(1, token, verify).map(|claims| claims.to_string())
        };
        for round in 0..3 * TOKENS_MAX {
            assert_eq!(get("in use").as_deref(), Some("in use"));
            assert_eq!(get(&format!("once {round}")), Some(format!("once {round}")));
        }
        assert_eq!((get(""), get("")), (None, None));
        assert_eq!(times, 1 + 3 * TOKENS_MAX + 2);
        let all = verified.0.lock();
        let cached = all.young.len() + all.old.len();
        drop(all);
        assert!(cached <= 2 * TOKENS_MAX, "{cached}");
        // With other keys the signature may be invalid.
        assert!(verified.get(2, "in use", || None).is_none());
    }
}
