//! Flags for authentication and for limits of requests, with kube-apiserver's names.

use std::{path::PathBuf, thread::available_parallelism, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::authn::{config::Config, oidc, static_token::StaticTokens, webhook};
use kontiki_base::tls::system_roots;
use kontiki_files::text;
use kontiki_webhook::Webhook;

use crate::{
    list,
    table::{settings, value::Pairs},
};

settings! {
    pub(crate) struct AccessSettings {
        /// File of users by fixed tokens: token,user,uid[,"group1,group2"] per line
        token_auth_file: PathBuf, "FILE";
        /// Accept requests without credentials as the user system:anonymous
        anonymous_auth: bool, default "true";
        /// File with an AuthenticationConfiguration: issuers of tokens and anonymous access; it is
        /// read again when it changes
        authentication_config: PathBuf, "FILE";
        /// Kubeconfig of a webhook that authenticates tokens
        authentication_token_webhook_config_file: PathBuf, "FILE";
        /// How long answers of the token webhook are kept
        authentication_token_webhook_cache_ttl: Duration, "TIME", default "2m";
        /// Version of the TokenReviews that the token webhook gets: v1beta1 or v1
        authentication_token_webhook_version: String, "VERSION", default "v1beta1";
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
        oidc_required_claim: Pairs, "CLAIM=VALUE";
        /// CA of the issuer
        oidc_ca_file: PathBuf, "FILE", prose "the system's";
        /// Concurrent requests that read; with priority and fairness, the sum of this and
        /// --max-mutating-requests-inflight is shared by all requests
        max_requests_inflight: usize, "NUMBER", prose "100 for each of up to 8 cores, or 400 without priority and fairness";
        /// Concurrent requests that write
        max_mutating_requests_inflight: usize, "NUMBER", prose "50 for each of up to 8 cores, or 200 without priority and fairness";
        /// Use API priority and fairness: flow schemas and priority levels
        enable_priority_and_fairness: bool, default "true";
    }
}

#[derive(Clone, Debug)]
pub struct Access {
    token_auth_file: Option<PathBuf>,
    anonymous_auth: bool,
    is_anonymous_auth_given: bool,
    config_file: Option<PathBuf>,
    webhook: Option<TokenWebhook>,
    inflight: Inflight,
    oidc: Option<oidc::Settings>,
    oidc_ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
struct TokenWebhook {
    kubeconfig: PathBuf,
    version: String,
    cache_ttl: Duration,
}

/// Limits of concurrent requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Inflight {
    reading: usize,
    mutating: usize,
    by_priority: bool,
}

impl Inflight {
    fn new(settings: &AccessSettings, cores: usize) -> Inflight {
        /// With this many cores, the limits are those of kube-apiserver.
        const UPSTREAM_CORES: usize = 4;
        let by_priority = settings.enable_priority_and_fairness();
        // Without queues, lower limits would refuse requests instead of ordering them. Many cores
        // still share one disk.
        let cores = if by_priority { cores.min(2 * UPSTREAM_CORES) } else { UPSTREAM_CORES };
        Inflight {
            reading: settings.max_requests_inflight.unwrap_or(100 * cores),
            mutating: settings.max_mutating_requests_inflight.unwrap_or(50 * cores),
            by_priority,
        }
    }
}

impl Access {
    pub(super) fn from_settings(settings: &AccessSettings) -> Result<Access> {
        let inflight = Inflight::new(settings, available_parallelism().map_or(1, usize::from));
        let oidc = oidc_flags(settings);
        ensure!(
            settings.authentication_config.is_none()
                || (oidc == oidc::Flags::default() && settings.oidc_ca_file.is_none()),
            "--authentication-config and --oidc-* exclude each other; move the issuer into the file"
        );
        let oidc = oidc.check().map_err(anyhow::Error::msg)?;
        let both = inflight.reading.checked_add(inflight.mutating);
        ensure!(
            both.is_some_and(|both| (1..=1 << 20).contains(&both)),
            "--max-requests-inflight and --max-mutating-requests-inflight must be positive \
             together, and a million at most"
        );
        Ok(Access {
            token_auth_file: settings.token_auth_file.clone(),
            anonymous_auth: settings.anonymous_auth(),
            is_anonymous_auth_given: settings.anonymous_auth.is_some(),
            config_file: settings.authentication_config.clone(),
            webhook: token_webhook(settings)?,
            inflight,
            oidc,
            oidc_ca_file: settings.oidc_ca_file.clone(),
        })
    }

    /// Disables anonymous authentication, unless `--anonymous-auth` or the
    /// `--authentication-config` file enables it explicitly.
    pub(crate) fn refuse_anonymous_by_default(&mut self) {
        self.anonymous_auth &= self.is_anonymous_auth_given;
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
            options.oidc.insert(oidc.clone()).source.roots = Some(text::read(&file)?);
        }
        if let Some(path) = &self.config_file {
            let flag = format!("--authentication-config {}", path.display());
            let config = Config::parse(path.clone(), text::read(path)?).context(flag.clone())?;
            ensure!(
                !(config.has_anonymous() && self.is_anonymous_auth_given),
                "--anonymous-auth and the field anonymous of {flag} exclude each other; remove one"
            );
            options.authentication_config = Some(config);
        }
        if let Some(TokenWebhook { kubeconfig, version, cache_ttl }) = self.webhook.clone() {
            let webhook = Webhook::load(&kubeconfig, kontiki_webhook::Options::default())
                .context("--authentication-token-webhook-config-file")?;
            options.token_webhook = Some(webhook::Settings { webhook, version, cache_ttl });
        }
        options.max_inflight = self.inflight.reading;
        options.max_mutating_inflight = self.inflight.mutating;
        options.priority_and_fairness = self.inflight.by_priority;
        options.anonymous_auth = self.anonymous_auth;
        Ok(())
    }
}

fn token_webhook(settings: &AccessSettings) -> Result<Option<TokenWebhook>> {
    const FLAG: &str = "--authentication-token-webhook";
    let Some(kubeconfig) = settings.authentication_token_webhook_config_file.clone() else {
        ensure!(
            settings.authentication_token_webhook_version.is_none()
                && settings.authentication_token_webhook_cache_ttl.is_none(),
            "{FLAG}-version and {FLAG}-cache-ttl go with {FLAG}-config-file"
        );
        return Ok(None);
    };
    let version = settings.authentication_token_webhook_version();
    ensure!(
        matches!(&*version, "v1" | "v1beta1"),
        "{FLAG}-version {version:?} must be v1 or v1beta1"
    );
    let cache_ttl = settings.authentication_token_webhook_cache_ttl();
    Ok(Some(TokenWebhook { kubeconfig, version, cache_ttl }))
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
        required_claims: settings
            .oidc_required_claim
            .clone()
            .map(|pairs| pairs.0)
            .unwrap_or_default(),
    };
    // Without an issuer, any other OIDC flag is an error, so defaults are filled in only with an
    // issuer.
    if flags.issuer_url.is_some() {
        flags.username_claim = Some(settings.oidc_username_claim());
        flags.signing_algs = list::non_empty(settings, AccessSettings::oidc_signing_algs);
    }
    flags
}

#[cfg(test)]
mod tests {
    use kontiki_mock_webhook::Mock;

    use super::*;

    fn applied(yaml: &str) -> Result<kontiki_apiserver::Options> {
        let mut options = crate::defaults::api_options();
        Access::from_settings(&serde_saphyr::from_str(yaml)?)?.apply(&mut options)?;
        Ok(options)
    }

    #[test]
    fn the_file_excludes_the_flags_that_it_replaces() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let with = |field: &str, flag: &str| {
            let head =
                "apiVersion: apiserver.config.k8s.io/v1\r\nkind: AuthenticationConfiguration";
            std::fs::write(&file, format!("\u{feff}{head}\r\n{field}")).unwrap();
            applied(&format!("authentication-config: {}\n{flag}", file.path().display()))
        };
        let anonymous = "anonymous: {enabled: true}";
        assert!(with(anonymous, "").unwrap().authentication_config.unwrap().has_anonymous());
        assert!(!with("", "anonymous-auth: false").unwrap().anonymous_auth);
        for flag in ["anonymous-auth: true", "oidc-client-id: a", "oidc-ca-file: a"] {
            let error = with(anonymous, flag).err().unwrap().to_string();
            assert!(error.contains("exclude each other"), "{error}");
        }
    }

    #[tokio::test]
    async fn the_token_webhook_takes_its_flags() {
        const KEY: &str = "authentication-token-webhook";
        let mock = Mock::start(|_| async { (200, kontiki_json::Value::Null) }).await;
        let folder = tempfile::tempdir().unwrap();
        let file = format!("{KEY}-config-file: {}", mock.kubeconfig(folder.path(), "a").display());
        let read = |yaml: &str| match applied(yaml).map(|options| options.token_webhook.unwrap()) {
            Ok(webhook) => format!("{} {:?}", webhook.version, webhook.cache_ttl),
            Err(error) => error.to_string(),
        };
        assert_eq!(read(&file), "v1beta1 120s");
        assert_eq!(read(&format!("{file}\n{KEY}-version: v1\n{KEY}-cache-ttl: 0")), "v1 0ns");
        assert!(read(&format!("{file}\n{KEY}-version: v2")).contains("\"v2\" must be"));
        assert!(read(&format!("{KEY}-cache-ttl: 1s")).contains("go with"));
    }
}
