//! Service account tokens that the token controller writes into Secrets. They do not expire: they
//! are valid while the Secret contains them and the service account exists.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_api::{account_token, meta, user::UserInfo};
use kontiki_json::Value;

use super::service_account::{TokenKeys, service_account_user};
use crate::object_reader::{ObjectReader, read};

/// The service account of a valid token.
pub fn user_of(keys: &TokenKeys, token: &str, objects: &dyn ObjectReader) -> Option<UserInfo> {
    let claims = keys.verify_legacy(token)?;
    let secret = read(objects, "secrets", &claims.namespace, &claims.secret);
    let service_account = read(objects, "serviceaccounts", &claims.namespace, &claims.account);
    let is_valid = contains(&secret, token) && !meta::is_deleting(&service_account);
    (is_valid && meta::uid(&service_account) == claims.uid)
        .then(|| service_account_user(&claims.namespace, &claims.account, &claims.uid))
}

/// Whether a Secret contains a token and has not been invalidated.
fn contains(secret: &Value, token: &str) -> bool {
    !meta::is_deleting(secret)
        && meta::label(secret, account_token::INVALID_SINCE).is_none_or(str::is_empty)
        && secret["data"]["token"] == STANDARD.encode(token)
}
