//! Flags for authentication and for limits of requests, with kube-apiserver's names.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use kontiki_access::authn::{oidc, static_token::StaticTokens};
use kontiki_base::tls::system_roots;
use kontiki_files::text;

use crate::{list, table::settings};

settings! {
    pub(crate) struct AccessSettings {
        /// File of users by fixed tokens: token,user,uid[,"group1,group2"] per line
        token_auth_file: PathBuf, "FILE";
        /// Accept requests without credentials as the user system:anonymous
        anonymous_auth: bool, default "true";
        /// OpenID Connect issuer whose ID tokens are accepted (https)
        oidc_issuer_url: String, "URL";
        /// Client ID that ID tokens must be issued for
        oidc_client_id: String, "ID";
        /// Claim of ID tokens that is the user's name
        oidc_username_claim: String, "CLAIM", default "sub";
        /// Prefix of user names; - for none
        oidc_username_prefix: String, "PREFIX", prose "the issuer and #, none for email";
        /// Claim of ID tokens that is the user's groups
        oidc_groups_claim: String, "CLAIM";
        /// Prefix of groups
        oidc_groups_prefix: String, "PREFIX";
        /// Accepted signature algorithms of ID tokens
        oidc_signing_algs: Vec<String>, "ALGS", default "RS256";
        /// Claim that ID tokens must have, with its value; may be given several times
        oidc_required_claim: Vec<String>, "CLAIM=VALUE";
        /// CA of the issuer
        oidc_ca_file: PathBuf, "FILE", prose "the system's";
        /// Concurrent requests that read; with priority and fairness, the sum of this and
        /// --max-mutating-requests-inflight is shared by all requests
        max_requests_inflight: usize, "NUMBER", default "400";
        /// Concurrent requests that write
        max_mutating_requests_inflight: usize, "NUMBER", default "200";
        /// Use API priority and fairness: flow schemas and priority levels
        enable_priority_and_fairness: bool, default "true";
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    token_auth_file: Option<PathBuf>,
    anonymous_auth: bool,
    inflight: Inflight,
    oidc: Option<oidc::Settings>,
    oidc_ca_file: Option<PathBuf>,
}

/// Limits of concurrent requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Inflight {
    reading: usize,
    mutating: usize,
    by_priority: bool,
}

impl Access {
    pub(super) fn from_settings(settings: &AccessSettings) -> Result<Access> {
        let inflight = Inflight {
            reading: settings.max_requests_inflight(),
            mutating: settings.max_mutating_requests_inflight(),
            by_priority: settings.enable_priority_and_fairness(),
        };
        let oidc = oidc_flags(settings).check().map_err(anyhow::Error::msg)?;
        let both = inflight.reading.checked_add(inflight.mutating);
        ensure!(
            both.is_some_and(|both| (1..=1 << 20).contains(&both)),
            "--max-requests-inflight and --max-mutating-requests-inflight must be positive \
             together, and a million at most"
        );
        Ok(Access {
            token_auth_file: settings.token_auth_file.clone(),
            anonymous_auth: settings.anonymous_auth(),
            inflight,
            oidc,
            oidc_ca_file: settings.oidc_ca_file.clone(),
        })
    }

    /// Reads the files and sets the API server's options.
    pub fn apply(&self, options: &mut kontiki_apiserver::Options) -> Result<()> {
        if let Some(path) = &self.token_auth_file {
            options.static_tokens = StaticTokens::parse(&text::read(path)?)
                .map_err(anyhow::Error::msg)
                .with_context(|| format!("--token-auth-file {}", path.display()))?;
        }
        if let Some(oidc) = &self.oidc {
            let file = self.oidc_ca_file.clone().or_else(system_roots);
            let file = file.context("this system has no CA bundle: --oidc-ca-file is needed")?;
            options.oidc = Some(oidc::Settings { roots: text::read(&file)?, ..oidc.clone() });
        }
        options.max_inflight = self.inflight.reading;
        options.max_mutating_inflight = self.inflight.mutating;
        options.priority_and_fairness = self.inflight.by_priority;
        options.anonymous_auth = self.anonymous_auth;
        Ok(())
    }
}

fn oidc_flags(settings: &AccessSettings) -> oidc::Flags {
    let mut flags = oidc::Flags {
        issuer_url: settings.oidc_issuer_url.clone(),
        client_id: settings.oidc_client_id.clone(),
        username_claim: settings.oidc_username_claim.clone(),
        username_prefix: settings.oidc_username_prefix.clone(),
        groups_claim: settings.oidc_groups_claim.clone(),
        groups_prefix: settings.oidc_groups_prefix.clone(),
        signing_algs: settings.oidc_signing_algs.clone().unwrap_or_default(),
        required_claims: settings.oidc_required_claim.clone().unwrap_or_default(),
    };
    // Without an issuer any other flag is an error, so a default must not look like one.
    if flags.issuer_url.is_some() {
        flags.username_claim = Some(settings.oidc_username_claim());
        flags.signing_algs = list::non_empty(settings, AccessSettings::oidc_signing_algs);
    }
    flags
}
