//! Tokens in Secrets of type `kubernetes.io/service-account-token`.
//!
//! The controller adds token, namespace and CA bundle to a Secret that names a ServiceAccount, and
//! deletes the Secret with the account.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kontiki_api::{Object, account_token};
use tokio::sync::watch;

use crate::{
    ClusterKeys, Options,
    action::{Action, Context, Plan, Target},
    cluster_cache::{Change, ClusterCache, Key, Kind, Secret, is_account_token},
    controller::{Controller, Keys},
};

const TOKEN: &str = "token";
const NAMESPACE: &str = "namespace";
const CERTIFICATES: &str = "ca.crt";

/// The controller of token Secrets.
pub(crate) struct TokensController {
    keys: watch::Receiver<ClusterKeys>,
}

impl TokensController {
    pub(crate) fn new(options: &Options) -> TokensController {
        TokensController { keys: options.keys.clone() }
    }
}

impl Controller for TokensController {
    fn name(&self) -> &'static str {
        "serviceaccount-token-controller"
    }

    fn queue_name(&self) -> &'static str {
        "serviceaccount_tokens_secret"
    }

    fn publishes_ca(&self) -> bool {
        true
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Secret(delta) => {
                keys.extend(
                    delta.new.filter(|secret| is_account_token(secret)).map(Key::from_object),
                );
            }
            Change::Metadata(Kind::ServiceAccount, delta) => {
                let Some(account) = delta.latest() else { return };
                let namespace = account.namespace.as_deref().unwrap_or_default();
                let own = cache.secrets.in_namespace(namespace).filter(|secret| {
                    is_account_token(secret)
                        && annotation(secret, account_token::ACCOUNT_NAME)
                            == account.name.as_deref().unwrap_or_default()
                });
                keys.extend(own.map(|secret| Key::from_object(&**secret)));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let tokens = cache.secrets.iter().filter(|secret| is_account_token(secret));
        keys.extend(tokens.map(|secret| Key::from_object(&**secret)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let keys = self.keys.borrow();
        let sign = |claims: &account_token::Claims| {
            let key = EncodingKey::from_ec_pem(keys.service_account_key.as_bytes()).ok()?;
            jsonwebtoken::encode(&Header::new(Algorithm::ES256), claims, &key).ok()
        };
        plan(cache, key, &keys.root_ca, &sign)
    }
}

fn annotation<'a>(secret: &'a Secret, name: &str) -> &'a str {
    secret.annotation(name).unwrap_or_default()
}

/// Completes or deletes one Secret.
pub(super) fn plan(
    cache: &ClusterCache,
    key: &Key,
    root_ca: &str,
    sign: &dyn Fn(&account_token::Claims) -> Option<String>,
) -> Plan {
    let secret = cache.secrets.get(key).filter(|secret| is_account_token(secret));
    let Some(secret) = secret.filter(|secret| !secret.is_deleting()) else {
        return Plan::nothing("it does not exist or is being deleted");
    };
    let name = annotation(secret, account_token::ACCOUNT_NAME);
    let uid = annotation(secret, account_token::ACCOUNT_UID);
    let account = cache.graph.get(Kind::ServiceAccount, &Key::new(key.namespace.as_str(), name));
    let account = account.filter(|account| uid.is_empty() || account.uid == uid);
    let Some(account) = account else {
        let version = secret.metadata().resource_version.as_deref();
        let version = version.and_then(|text| text.parse().ok()).unwrap_or(0);
        if cache.revision_seen(Kind::ServiceAccount) < version {
            let awaits = vec![(Kind::ServiceAccount, version)];
            return Plan {
                awaits,
                ..Plan::nothing("the cache may not show its ServiceAccount yet")
            };
        }
        let mut plan = Plan::nothing("its ServiceAccount does not exist");
        plan.then([Action::delete(Target::from_object(&**secret))]);
        return plan;
    };
    let data = secret.field("data");
    let has = |field: &str| data[field].as_str().is_some_and(|text| !text.is_empty());
    let certificates = STANDARD.encode(root_ca);
    let mut missing: Vec<(&str, String)> = Vec::new();
    if !root_ca.is_empty() && data[CERTIFICATES] != certificates.as_str() {
        missing.push((CERTIFICATES, certificates));
    }
    if !has(NAMESPACE) {
        missing.push((NAMESPACE, STANDARD.encode(&key.namespace)));
    }
    if !has(TOKEN) {
        let claims =
            account_token::Claims::new(&key.namespace, &key.name, &account.key.name, &account.uid);
        let Some(token) = sign(&claims) else { return Plan::nothing("there is no signing key") };
        missing.push((TOKEN, STANDARD.encode(token)));
    }
    if missing.is_empty() {
        return Plan::nothing("it is complete");
    }
    let mut filled = (**secret).clone();
    for (field, value) in missing {
        filled.field_mut("data")[field] = value.into();
    }
    let annotations = filled.metadata_mut().annotations.get_or_insert_default();
    annotations.insert(account_token::ACCOUNT_UID.to_owned(), account.uid.clone());
    let mut plan = Plan::default();
    plan.then(Action::update(&**secret, &filled));
    plan
}
