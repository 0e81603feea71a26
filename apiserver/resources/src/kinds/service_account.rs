//! ServiceAccounts.

use kontiki_api::names;
use kontiki_json::{Value, json};

use super::{validation, value};
use crate::strategy::{Context, Strategy};

/// The strategy of `serviceaccounts`.
pub(super) struct ServiceAccountStrategy;

impl Strategy for ServiceAccountStrategy {
    fn prepare_for_create(&self, object: &mut Value, _: &Context<'_>) {
        keep_secret_names(object);
    }

    fn prepare_for_update(&self, object: &mut Value, _: &Value, _: &Context<'_>) {
        keep_secret_names(object);
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        const ANNOTATION: &str = "kubernetes.io/enforce-mountable-secrets";
        let has = |object: &Value| !object["metadata"]["annotations"][ANNOTATION].is_null();
        if !has(object) || old.is_some_and(has) {
            return Vec::new();
        }
        vec![format!(
            "metadata.annotations[{ANNOTATION}]: deprecated in v1.32+; prefer separate namespaces to \
             isolate access to mounted secrets"
        )]
    }

    fn has_generation(&self) -> bool {
        false
    }

    fn returns_deleted_object(&self) -> bool {
        true
    }
}

/// References to Secrets keep only the name: Secrets are in the account's namespace.
fn keep_secret_names(account: &mut Value) {
    for secret in value::items_mut(account, "secrets") {
        let name = secret.get("name").cloned();
        *secret = json!({});
        if let Some(name) = name {
            value::set(secret, "name", name);
        }
    }
}
