//! Deletes expired bootstrap tokens.

use jiff::Timestamp;
use kontiki_api::time::elapsed;

use crate::{
    action::{Action, Context, Plan, Target},
    cluster_cache::{Change, ClusterCache, Key, Secret, is_bootstrap_token, secret_text},
    controller::{Controller, Keys},
};

/// The cleaner of bootstrap tokens.
pub(crate) struct TokenCleaner;

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner-controller"
    }

    fn queue_name(&self) -> &'static str {
        "token_cleaner"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::Secret(delta) = change {
            keys.extend(
                delta.new.filter(|secret| is_bootstrap_token(secret)).map(Key::from_object),
            );
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let tokens = cache.secrets.iter().filter(|secret| is_bootstrap_token(secret));
        keys.extend(tokens.map(|secret| Key::from_object(&**secret)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context.now)
    }
}

/// Deletes a token when it has expired.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, now: Timestamp) -> Plan {
    let secret = cache.secrets.get(key).filter(|secret| is_bootstrap_token(secret));
    let Some(secret) = secret else { return Plan::nothing("it does not exist") };
    let Some(expiration) = expiration(secret) else {
        return Plan::nothing("it does not expire");
    };
    let mut plan = Plan::default();
    if expiration <= now {
        plan.then([Action::delete(Target::from_object(&**secret))]);
    } else {
        plan.because("it has not expired");
        plan.recheck(elapsed(now, expiration));
    }
    plan
}

/// Returns when a token expires. An invalid time counts as long ago.
pub(crate) fn expiration(token: &Secret) -> Option<Timestamp> {
    token.field("data")["expiration"].as_str()?;
    let time = secret_text(token, "expiration").and_then(|text| text.trim().parse().ok());
    Some(time.unwrap_or(Timestamp::UNIX_EPOCH))
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use expect_test::{Expect, expect};

    use super::*;
    use crate::testing::{self, now};

    fn check(expiration: &str, expected: &Expect) {
        let cache = testing::cache(&format!(
            r#"Secret t namespace=kube-system {{"type": "bootstrap.kubernetes.io/token", "data": {{"expiration": "{}"}}}}"#,
            STANDARD.encode(expiration)
        ));
        testing::check(&plan(&cache, &Key::new("kube-system", "t"), now()), expected);
    }

    #[test]
    fn expired_tokens_are_deleted() {
        check("2033-05-18T03:33:19Z", &expect!["delete Secret t"]);
        check("2033-05-18T05:33:20+02:00", &expect!["delete Secret t"]);
        check(
            "2033-05-18T03:34:20Z",
            &expect![[r#"
                because it has not expired
                recheck after 60 s"#]],
        );
        check("some day", &expect!["delete Secret t"]);
        let cache = testing::cache(
            r#"Secret t namespace=kube-system {"type": "bootstrap.kubernetes.io/token"}"#,
        );
        testing::check(
            &plan(&cache, &Key::new("kube-system", "t"), now()),
            &expect!["because it does not expire"],
        );
    }
}
