//! Issuers, audiences and keys in addition to the cluster's own.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_api::account_token;
use kontiki_files::text;
use url::Url;

use super::key::{PublicKey, SigningKey};

/// `--service-account-*` and `--api-audiences`, as they are given.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub issuers: Vec<String>,
    pub audiences: Vec<String>,
    pub jwks_uri: Option<String>,
    /// Zero is no limit.
    pub max_expiration: Duration,
    /// Whether the tokens of pods end when they are said to, and not after a year.
    pub has_strict_expiration: bool,
    pub signing_key_file: Option<PathBuf>,
    pub key_files: Vec<PathBuf>,
}

/// Valid flags with the keys of their files.
#[derive(Clone, Default)]
pub struct Settings {
    pub(super) flags: Flags,
    pub(super) signing: Option<Arc<SigningKey>>,
    pub(super) verifying: Vec<PublicKey>,
}

impl Flags {
    /// Checks all but the files.
    pub fn check(&self) -> Result<()> {
        for (index, issuer) in self.issuers.iter().enumerate() {
            let flag = format!("--service-account-issuer {issuer:?}");
            ensure!(!issuer.is_empty(), "{flag} is empty; give a URL");
            ensure!(issuer != account_token::ISSUER, "{flag} is for tokens in Secrets; give a URL");
            ensure!(!self.issuers[..index].contains(issuer), "{flag} is given twice");
            if issuer.contains(':') {
                Url::parse(issuer).with_context(|| format!("{flag} has a colon but is no URL"))?;
            }
        }
        ensure!(!self.audiences.iter().any(String::is_empty), "--api-audiences has an empty item");
        if let Some(uri) = &self.jwks_uri {
            ensure!(
                Url::parse(uri).is_ok_and(|url| url.scheme() == "https"),
                "--service-account-jwks-uri {uri:?} must be a URL with https"
            );
        }
        let limit = self.max_expiration;
        ensure!(
            limit.is_zero() || (3600..=1 << 32).contains(&limit.as_secs()),
            "--service-account-max-token-expiration {limit:?} must be between 1 hour and 2^32 seconds"
        );
        Ok(())
    }

    /// Checks the flags and reads the files.
    pub fn load(&self) -> Result<Settings> {
        self.check()?;
        let mut settings = Settings { flags: self.clone(), ..Settings::default() };
        if let Some(path) = &self.signing_key_file {
            let key =
                text::read(path).and_then(|pem| Ok(SigningKey::from_pem(&pem)?)).with_context(
                    || format!("--service-account-signing-key-file {}", path.display()),
                )?;
            settings.signing = Some(Arc::new(key));
        }
        for path in &self.key_files {
            let keys = text::read(path)
                .and_then(|pem| Ok(PublicKey::all_from_pem(&pem)?))
                .with_context(|| format!("--service-account-key-file {}", path.display()))?;
            settings.verifying.extend(keys);
        }
        Ok(settings)
    }
}
