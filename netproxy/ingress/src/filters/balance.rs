//! Load balancing filters: canaries, consistent hashing and session affinity cookies.
//!
//! The cookie is `KEY|BACKEND`. The key is hashed to a pod, so nodes keep no state. A persistent
//! session uses its pod's id as the key, so no other pod can be nearer to that key.

use http::{HeaderMap, HeaderValue, header};
use jiff::{SignedDuration, Timestamp};
use kontiki_routing::{
    BackendKey,
    action::{Affinity, Balance, Canary, CanaryValue},
};

use crate::{
    backend::{Backend, Choice, key_of},
    variables::{Variables, cookie, is_affordable},
};

/// Returns whether a request belongs to a session with a backend.
pub(crate) fn has_session(balance: &Balance, backend: &BackendKey, headers: &HeaderMap) -> bool {
    let Balance::Cookie(affinity) = balance else { return false };
    session(affinity, headers).is_some_and(|(_, known)| known == backend_id(backend))
}

pub(crate) fn wants_canary(canary: &Canary, headers: &HeaderMap) -> bool {
    let by_word = |value: &[u8]| match value {
        b"always" => Some(true),
        b"never" => Some(false),
        _ => None,
    };
    let by_header = canary.header.as_ref().and_then(|(name, wanted)| {
        let value = headers.get(name)?.as_bytes();
        match wanted {
            CanaryValue::AlwaysOrNever => by_word(value),
            CanaryValue::Exact(wanted) => (value == wanted.as_bytes()).then_some(true),
            CanaryValue::Pattern(pattern) => {
                (is_affordable(pattern, value) && pattern.is_match(value)).then_some(true)
            }
        }
    });
    has_session(&canary.balance, &canary.backend, headers)
        || by_header
            .or_else(|| by_word(cookie(headers, canary.cookie.as_ref()?)?))
            .unwrap_or_else(|| rand::random_range(0..canary.weight_total.max(1)) < canary.weight)
}

pub(crate) fn choice(balance: &Balance, sent: Variables<'_>) -> Choice {
    match balance {
        Balance::LeastBusy => Choice::LeastBusy,
        Balance::RoundRobin => Choice::InTurn,
        Balance::Hash { key, subset } => {
            Choice::Near { key: key_of(&sent.render(key).unwrap_or_default()), subset: *subset }
        }
        Balance::Cookie(affinity) => match session(affinity, &sent.head.headers) {
            Some((key, _)) if !affinity.change_on_failure => Choice::Only(key),
            Some((key, _)) => Choice::Near { key, subset: 1 },
            None => Choice::Near { key: rand::random(), subset: 1 },
        },
    }
}

/// Returns the key for the session cookie. Keeps the request's key if it maps to `pod` and the
/// session is not persistent, and otherwise returns the pod's id.
pub(crate) fn session_key(affinity: &Affinity, choice: Choice, backend: &Backend, pod: u64) -> u64 {
    match choice {
        Choice::Near { key, .. } | Choice::Only(key)
            if !affinity.persistent && backend.nearest(key) == Some(pod) =>
        {
            key
        }
        _ => pod,
    }
}

/// Returns the value of `Set-Cookie`, unless the client has this key already.
pub(crate) fn new_cookie(
    affinity: &Affinity,
    key: u64,
    backend: &BackendKey,
    sent: Variables<'_>,
) -> Option<HeaderValue> {
    let headers = &sent.head.headers;
    if session(affinity, headers).is_some_and(|(known, _)| known == key) {
        return None;
    }
    let expires = affinity.expires.and_then(|seconds| {
        Timestamp::now().checked_add(SignedDuration::from_secs(seconds.into())).ok()
    });
    let same_site = affinity.same_site.as_ref().filter(|value| {
        !(affinity.conditional_same_site_none && *value == "None" && misreads_same_site(headers))
    });
    let parts = [
        Some(format!("{}={key:016x}|{:016x}", affinity.name, backend_id(backend))),
        expires.map(|time| time.strftime("Expires=%a, %d %b %Y %H:%M:%S GMT").to_string()),
        affinity.max_age.map(|seconds| format!("Max-Age={seconds}")),
        affinity.domain.as_ref().map(|domain| format!("Domain={domain}")),
        Some(format!("Path={}", affinity.path)),
        (affinity.secure || sent.client.https).then(|| "Secure".to_owned()),
        Some("HttpOnly".to_owned()),
        same_site.map(|value| format!("SameSite={value}")),
    ];
    let parts: Vec<String> = parts.iter().flatten().map(|part| part.replace(';', "%3B")).collect();
    parts.join("; ").into_bytes().try_into().ok()
}

fn session(affinity: &Affinity, headers: &HeaderMap) -> Option<(u64, u64)> {
    let (key, backend) = str::from_utf8(cookie(headers, &affinity.name)?).ok()?.split_once('|')?;
    u64::from_str_radix(key, 16).ok().zip(u64::from_str_radix(backend, 16).ok())
}

fn backend_id(backend: &BackendKey) -> u64 {
    key_of(&format!("{}:{}", backend.service, backend.port))
}

/// Returns whether the browser mishandles `SameSite=None`: old Chrome drops the cookie, and old
/// Safari treats it as `Strict`.
fn misreads_same_site(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let has = |part: &str| agent.is_some_and(|agent| agent.contains(part));
    ["Chrome/4", "Chrome/5", "Chrome/6", "CPU iPhone OS 12", "iPad; CPU OS 12"].into_iter().any(has)
        || has("Intel Mac OS X 10_14") && has("Safari") && !has("Chrome")
}
