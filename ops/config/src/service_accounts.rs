//! Flags for service account tokens, with kube-apiserver's names.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use kontiki_access::authn::service_account::Flags;

use crate::{list, table::settings};

settings! {
    pub(crate) struct ServiceAccountSettings {
        /// Issuer of service account tokens; of several, the first issues and all are accepted
        service_account_issuer: Vec<String>, "URL", prose "the cluster's own";
        /// URL of the public keys in the issuer's discovery document (https)
        service_account_jwks_uri: String, "URL", prose "this server's /openid/v1/jwks";
        /// Audiences of tokens that are meant for the API
        api_audiences: Vec<String>, "NAMES", prose "the issuers";
        /// Longest lifetime that a request for a token gets, at least 1h
        service_account_max_token_expiration: Duration, "DURATION", prose "no limit";
        /// Accept the token that a pod gets automatically for a year, for programs that never reload it
        service_account_extend_token_expiration: bool, default "true";
        /// Private key, RSA or ECDSA, that signs service account tokens
        service_account_signing_key_file: PathBuf, "FILE", prose "the cluster's own key";
        /// Further keys or certificates that verify service account tokens; may be given several times
        service_account_key_file: Vec<PathBuf>, "FILE";
    }
}

impl ServiceAccountSettings {
    pub(crate) fn flags(&self) -> Result<Flags> {
        let audiences = self.api_audiences.as_deref();
        let flags = Flags {
            issuers: self.service_account_issuer.clone().unwrap_or_default(),
            audiences: list::parse("--api-audiences", audiences, str::parse::<String>)?,
            jwks_uri: self.service_account_jwks_uri.clone(),
            max_expiration: self.service_account_max_token_expiration.unwrap_or_default(),
            has_strict_expiration: !self.service_account_extend_token_expiration(),
            signing_key_file: self.service_account_signing_key_file.clone(),
            key_files: self.service_account_key_file.clone().unwrap_or_default(),
        };
        flags.check()?;
        Ok(flags)
    }
}
