//! Secrets: `stringData`, the keys that types require, and `immutable`.

mod key_pair;

use base64::{Engine, prelude::BASE64_STANDARD};
use kontiki_api::{
    account_token,
    field::{Error, Errors, Path},
    k8s_openapi::{ByteString, api::core::v1::Secret},
    names,
};
use kontiki_json::Value;

use super::{
    config_map::{BYTES_MAX, IMMUTABLE_WHEN_SET},
    validation::{self, Validate},
    value,
};
use crate::strategy::Strategy;

const DOCKER_CONFIG: &str = "kubernetes.io/dockercfg";
const DOCKER_CONFIG_JSON: &str = "kubernetes.io/dockerconfigjson";

/// The strategy of `secrets`.
pub(super) struct SecretStrategy;

impl Strategy for SecretStrategy {
    fn set_defaults(&self, object: &mut Value) {
        value::set_default(object, "type", "Opaque");
        let Some(Value::Object(texts)) = object.get_mut("stringData").map(Value::take) else {
            return;
        };
        value::remove(object, "stringData");
        let Some(data) = value::child_or_insert(object, "data").as_object_mut() else { return };
        for (key, text) in texts {
            let encoded = BASE64_STANDARD.encode(text.as_str().unwrap_or_default());
            data.insert(key, encoded.into());
        }
        data.sort_keys();
    }

    fn prepare_for_update(
        &self,
        object: &mut Value,
        old: &Value,
        _: &crate::strategy::Context<'_>,
    ) {
        // As upstream, an update may leave out the type.
        if value::is_unset(object, "type") {
            value::set(object, "type", value::text(old, "type"));
        }
    }

    fn validate(&self, object: &Value) -> Errors {
        validation::validate_typed(object, validate)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        validation::validate_typed_update(object, old, |new: &Secret, old: &Secret, errors| {
            errors.validate_immutable_value(&Path::new("type"), &new.type_, &old.type_);
            if old.immutable == Some(true) {
                if new.immutable != Some(true) {
                    errors.forbidden(&Path::new("immutable"), IMMUTABLE_WHEN_SET);
                }
                if new.data != old.data {
                    errors.forbidden(&Path::new("data"), IMMUTABLE_WHEN_SET);
                }
            }
            validate(new, errors);
        })
    }

    fn warnings(&self, object: &Value, _: Option<&Value>) -> Vec<String> {
        if value::text(object, "type") != "kubernetes.io/tls" {
            return Vec::new();
        }
        let [certificate, key] = ["tls.crt", "tls.key"].map(|key| {
            BASE64_STANDARD.decode(value::text(&object["data"], key)).unwrap_or_default()
        });
        key_pair::key_pair_error(&certificate, &key).into_iter().collect()
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn has_generation(&self) -> bool {
        false
    }
}

fn validate(secret: &Secret, errors: &mut Errors) {
    let data = Path::new("data");
    let mut total = 0;
    for (key, value) in secret.data.iter().flatten() {
        errors.invalid_each(&data.key(key), key, names::config_key(key));
        total += value.0.len();
    }
    if total > BYTES_MAX {
        errors.push(Error::too_long(&data, BYTES_MAX));
    }
    let content = |key: &str| secret.data.as_ref().and_then(|data| data.get(key));
    match secret.type_.as_deref().unwrap_or_default() {
        account_token::SECRET_TYPE => {
            const ANNOTATION: &str = account_token::ACCOUNT_NAME;
            let annotations = secret.metadata.annotations.as_ref();
            if annotations.and_then(|all| all.get(ANNOTATION)).is_none_or(String::is_empty) {
                errors.required(&Path::new("metadata").child("annotations").key(ANNOTATION), "");
            }
        }
        DOCKER_CONFIG => validate_docker_config(errors, &data, ".dockercfg", content(".dockercfg")),
        DOCKER_CONFIG_JSON => {
            validate_docker_config(
                errors,
                &data,
                ".dockerconfigjson",
                content(".dockerconfigjson"),
            );
        }
        "kubernetes.io/basic-auth" if content("username").or(content("password")).is_none() => {
            errors.required(&data.key("username"), "");
            errors.required(&data.key("password"), "");
        }
        "kubernetes.io/ssh-auth"
            if content("ssh-privatekey").is_none_or(|key| key.0.is_empty()) =>
        {
            errors.required(&data.key("ssh-privatekey"), "");
        }
        "kubernetes.io/tls" => {
            for key in ["tls.crt", "tls.key"] {
                if content(key).is_none() {
                    errors.required(&data.key(key), "");
                }
            }
        }
        _ => {}
    }
}

fn validate_docker_config(
    errors: &mut Errors,
    data: &Path,
    key: &str,
    content: Option<&ByteString>,
) {
    match content {
        None => errors.required(&data.key(key), ""),
        Some(bytes) => {
            if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&bytes.0) {
                errors.invalid(&data.key(key), "<secret contents redacted>", &error.to_string());
            }
        }
    }
}
