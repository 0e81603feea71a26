//! `/kontiki/v1/rotation`: the steps of rotations and their status, for administrators.

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kontiki_access::authn::service_account::TokenKeys;
use kontiki_api::{Object, Status, user::UserInfo};
use kontiki_apiserver::storage::backend::Backend;
use kontiki_client::{Client, ListOptions, ObjectKey, Patch};
use kontiki_json::json;
use kontiki_pki::{
    SecondKey, Secrets,
    keyring::{Keyring, Progress},
    token::Token,
};
use kontiki_raft::Revision;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};

use super::{keys::ServerKeys, overview, overview::TOKENS_REPLACED_AFTER};
use crate::join::wire::rotation::{HostState, Overview, Step};

/// The maximum number of names in a message.
const NAMES_MAX: usize = 10;

/// The endpoint of one server.
pub(super) struct Endpoint {
    pub(super) keys: Arc<ServerKeys>,
    pub(super) client: Client,
}

impl Handler for Endpoint {
    async fn handle(
        &self,
        route: Route,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> HandlerResult {
        match route {
            Route::RotationOverview => json(&self.overview().await?),
            Route::RotationReport => json(&overview::report(&self.keys).await.map_err(failed)?),
            Route::RotationStep => {
                let done = self.take(decode(request)?).await?;
                tracing::info!("{} has {done}", user.name);
                json(&json!({}))
            }
            _ => Err(Status::no_such_resource()),
        }
    }
}

impl Endpoint {
    async fn overview(&self) -> Result<Overview, Status> {
        let loaded = self.keys.current().await?;
        overview::gather(&self.keys, &loaded, &self.client).await.map_err(failed)
    }

    /// Takes a step. Returns what it was, for the log.
    async fn take(&self, step: Step) -> Result<&'static str, Status> {
        let (keys, now) = (&self.keys, Timestamp::now());
        match step {
            Step::EncryptionKey => {
                keys.update(Keyring::add_encryption_key).await?;
                Ok("made a new encryption key")
            }
            Step::CompactHistory => {
                let progress =
                    keys.current().await?.keyring.encryption.as_ref().map(|e| e.progress);
                if let Some(Progress::AwaitingCompaction { revision }) = progress {
                    Backend::compact(&keys.store, Revision(revision)).await?;
                }
                Ok("compacted the history of Secrets")
            }
            Step::Tokens { tokens } => {
                let replace = |keyring: &mut Keyring| {
                    for bearer in tokens.values() {
                        Token::with_bearer(&keyring.secrets.fingerprint()?, bearer)?;
                    }
                    keyring.tokens.extend(tokens.clone());
                    Ok(())
                };
                keys.update(replace).await?;
                Ok("replaced join tokens")
            }
            Step::Certificates => {
                self.change(|secrets| secrets.rotate_certificates(now)).await?;
                Ok("asked for new certificates")
            }
            Step::ServiceAccountKey => {
                keys.update(|keyring| keyring.secrets.add_service_account_key(now)).await?;
                // All running servers accept the key's tokens before the first is signed.
                overview::servers(keys).await;
                self.change(|secrets| secrets.switch_service_account_key(Timestamp::now())).await?;
                Ok("made a new service account key")
            }
            Step::RetireServiceAccountKey { force } => {
                self.retire_service_account_key(force, now).await?;
                Ok("retired the old service account key")
            }
            Step::Authorities => {
                keys.update(|keyring| keyring.secrets.rotate_authorities(now)).await?;
                Ok("made new CAs")
            }
            Step::RetireAuthorities { force } => {
                self.retire_authorities(force, now).await?;
                Ok("retired the old CAs")
            }
        }
    }

    async fn change(&self, change: impl Fn(&mut Secrets)) -> Result<(), Status> {
        let change = |keyring: &mut Keyring| {
            change(&mut keyring.secrets);
            Ok(())
        };
        self.keys.update(change).await
    }

    async fn retire_authorities(&self, force: bool, now: Timestamp) -> Result<(), Status> {
        if !self.keys.current().await?.keyring.secrets.trusts_old_authorities() {
            return Ok(());
        }
        let hosts = self.overview().await?.hosts;
        let behind = hosts.iter().filter(|host| host.state != HostState::Current);
        let behind: Vec<String> = behind.map(|host| host.name.clone()).collect();
        if !behind.is_empty() && !force {
            return Err(Status::bad_request(format!(
                "without the old CAs these hosts may be locked out: {}. Start them (`kontiki \
                 rotate status` shows when they are current), remove them from the cluster, or \
                 give --force",
                some_of(&behind)
            )));
        }
        self.keys.update(|keyring| keyring.secrets.retire_authorities(now)).await
    }

    async fn retire_service_account_key(&self, force: bool, now: Timestamp) -> Result<(), Status> {
        let secrets = self.keys.current().await?.keyring.secrets.clone();
        if secrets.has_imported_service_account_keys() && !force {
            return Err(Status::bad_request(
                "this also retires the older keys that the cluster was imported with; replace the \
                 tokens that they have signed, and give --force",
            ));
        }
        let (key, until) = match secrets.second_service_account_key.clone() {
            Some(SecondKey::Previous { key, until }) => (key, until),
            _ if secrets.has_imported_service_account_keys() => {
                return self.change(|secrets| secrets.retire_service_account_key(now)).await;
            }
            _ => return Ok(()),
        };
        let signed = self.secrets_signed_by(&key).await.map_err(failed)?;
        let unused_from = until + TOKENS_REPLACED_AFTER;
        if now.as_second() < unused_from && !force {
            let time = Timestamp::from_second(unused_from).unwrap_or_default();
            return Err(Status::bad_request(format!(
                "pods may have tokens of the old key until {time}; wait until then, or give --force"
            )));
        }
        if !signed.is_empty() && !force {
            let names: Vec<String> = signed.iter().map(ObjectKey::to_string).collect();
            return Err(Status::bad_request(format!(
                "these Secrets have tokens of the old key: {}. Create them again, or give --force \
                 to have new tokens put into them",
                some_of(&names)
            )));
        }
        // Clear the tokens first, so that a retry finds the remaining Secrets. The token controller
        // then signs new tokens.
        for secret in &signed {
            let patch = Patch::Merge(json!({"data": {"token": null}}));
            if let Err(error) = self.client.patch::<Secret>(secret, patch).await
                && !error.is_not_found()
            {
                let what = format!("cannot replace the token in the Secret {secret}; delete it");
                return Err(failed(anyhow::Error::new(error).context(what)));
            }
        }
        self.change(|secrets| secrets.retire_service_account_key(now)).await
    }

    /// The Secrets with a service account token of this key.
    async fn secrets_signed_by(&self, key: &str) -> anyhow::Result<Vec<ObjectKey>> {
        let key = TokenKeys::new(key, "")?;
        let options = ListOptions::default().fields("type=kubernetes.io/service-account-token");
        let is_signed = |secret: &&Secret| {
            let token = secret.data.as_ref().and_then(|data| data.get("token"));
            token.is_some_and(|token| {
                key.verify_legacy(&String::from_utf8_lossy(&token.0)).is_some()
            })
        };
        let secrets = self.client.list::<Secret>(&options).await?.items;
        let signed = secrets.iter().filter(is_signed);
        Ok(signed.map(|secret| ObjectKey::new(secret.namespace(), secret.name())).collect())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(super) fn failed(error: anyhow::Error) -> Status {
    Status::service_unavailable(format!("{error:#}"))
}

fn some_of(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}
