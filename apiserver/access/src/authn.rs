//! Authentication by client certificate, service account token, bootstrap token, static token, ID
//! token of an OpenID Connect issuer, or token webhook.
//!
//! The TLS handshake proves that a client has the key of its certificate; the certificate itself is
//! verified for each request. A request whose credentials are all invalid gets 401. A request
//! without credentials is anonymous; by default anonymous users may read health and version.

mod anonymous;
pub mod bearer;
pub mod bootstrap_token;
pub mod certificate;
pub mod config;
pub mod extra_key;
pub mod legacy_token;
pub mod oidc;
pub mod openid_metadata;
pub mod service_account;
pub mod static_token;
pub mod token_cache;
pub mod webhook;

use std::sync::Arc;

use anonymous::Anonymous;
use config::Config;
use http::HeaderMap;
use jiff::Timestamp;
use kontiki_api::{
    Status,
    user::{AUTHENTICATED, UNAUTHENTICATED, UserInfo},
};
use kontiki_base::{
    tasks::Tasks,
    tls::{Trust, peer::PeerCertificates},
};
use kontiki_files::settings::Result;
use oidc::Issuers;
use service_account::TokenKeys;
use static_token::StaticTokens;
use webhook::{Accepted, TokenWebhook};

use crate::ObjectReader;

/// Why the authenticators could not be set up.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the service account key: {0}")]
pub struct KeyError(pub String);

/// The configuration of the authenticators.
pub struct Settings<'a> {
    /// Private key, PKCS#8 PEM, that signs service account tokens.
    pub service_account_key: &'a str,
    /// Issuer of service account tokens, and their default audience.
    pub service_account_issuer: &'a str,
    /// Additional issuers, audiences and keys for service account tokens.
    pub service_accounts: service_account::Settings,
    /// The users of the static token file.
    pub static_tokens: StaticTokens,
    /// The issuer of the `--oidc-*` flags.
    pub oidc: Option<oidc::Settings>,
    /// Whether a request without credentials is served as `system:anonymous`.
    pub anonymous: bool,
    /// The authentication config file. It replaces `oidc`, and may replace `anonymous`.
    pub config: Option<Config>,
    pub webhook: Option<webhook::Settings>,
    /// The certificate authorities of client certificates; without them, none is accepted.
    pub client_roots: Option<Trust>,
}

/// The credentials of a request.
pub struct Credentials<'a> {
    /// The user of its client certificate, if the connection has verified it already.
    pub certificate: Option<&'a Arc<UserInfo>>,
    /// The peer certificates of its connection, still to be verified.
    pub peer_certificates: Option<&'a PeerCertificates>,
    /// Its headers, which may contain a token.
    pub headers: &'a HeaderMap,
    /// The path of the request's URL.
    pub path: &'a str,
    /// The time at which the credentials must be valid.
    pub now: Timestamp,
}

/// The kind of cluster-issued credential that authenticated the request's user. It is attached as
/// an extension to requests for a server's own routes. Those routes cannot rely on the user's name
/// and groups, which OIDC issuers, webhooks, token files and impersonation can set freely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterCredential {
    BootstrapToken,
    /// A client certificate of the cluster's CA.
    Certificate,
}

/// All authenticators in the order in which they are tried.
pub struct Authenticator {
    /// Signs and verifies service account tokens.
    pub tokens: TokenKeys,
    static_tokens: StaticTokens,
    issuers: Arc<Issuers>,
    webhook: Option<TokenWebhook>,
    anonymous: Anonymous,
    /// The authentication config file as it was at startup.
    config: Option<Config>,
    /// The certificate authorities of client certificates; without them, none is accepted.
    client_roots: Option<Trust>,
}

impl Authenticator {
    /// Sets up all authenticators.
    pub fn new(settings: Settings<'_>) -> Result<Authenticator, KeyError> {
        let issuer = settings.service_account_issuer;
        let tokens = TokenKeys::with_settings(
            settings.service_account_key,
            issuer,
            settings.service_accounts,
        )?;
        let (issuers, anonymous) = match settings.config.clone() {
            Some(config) => (config.issuers, config.anonymous),
            None => (Vec::from_iter(settings.oidc), None),
        };
        let by_flag = if settings.anonymous { Anonymous::Everywhere } else { Anonymous::Nowhere };
        let audiences = tokens.audiences().to_vec();
        Ok(Authenticator {
            tokens,
            static_tokens: settings.static_tokens,
            issuers: Arc::new(Issuers::new(issuers)),
            webhook: settings.webhook.map(|webhook| TokenWebhook::new(webhook, audiences)),
            anonymous: anonymous.unwrap_or(by_flag),
            config: settings.config,
            client_roots: settings.client_roots,
        })
    }

    /// Starts fetching the issuers' keys and watching the config file.
    ///
    /// # Errors
    /// If the file has the issuer of service accounts.
    pub fn start(&self, tasks: &Tasks) -> Result<()> {
        if let Some(config) = self.config.clone() {
            config.watch(self.issuers.clone(), self.tokens.issuers().to_vec(), tasks)?;
        }
        self.issuers.start(tasks);
        Ok(())
    }

    /// Authenticates a request by its client certificate or bearer token. One valid credential is
    /// enough. A request that has only invalid credentials is rejected.
    pub fn authenticate(
        &self,
        credentials: &Credentials<'_>,
        objects: &dyn ObjectReader,
    ) -> Result<Arc<UserInfo>, Status> {
        if let Some(user) = credentials.certificate {
            return Ok(user.clone());
        }
        let token = bearer::token(credentials.headers);
        if let Ok(Some(token)) = &token
            && let Some(user) = self.authenticate_token(token, None, credentials.now, objects)
        {
            return Ok(Arc::new(user));
        }
        if let Some(user) = self.certificate_user(credentials)? {
            return Ok(Arc::new(user));
        }
        match token? {
            None if self.anonymous.allows(credentials.path) => Ok(Arc::new(UserInfo::anonymous())),
            _ => Err(Status::unauthorized()),
        }
    }

    /// The user of the connection's client certificate.
    fn certificate_user(&self, credentials: &Credentials<'_>) -> Result<Option<UserInfo>, Status> {
        let Some(peer_certificates) = credentials.peer_certificates else { return Ok(None) };
        let roots = self.client_roots.as_ref().ok_or_else(Status::unauthorized)?.store();
        certificate::verify(peer_certificates, &roots, credentials.now).map_err(|error| {
            tracing::debug!("{error}");
            Status::unauthorized()
        })
    }

    /// Fetches the keys of a token's issuer if no known key has signed the token. Returns whether
    /// the token names an issuer, in which case authentication is worth retrying.
    pub async fn fetch_missing_key(&self, token: &str) -> bool {
        self.issuers.fetch_missing_key(token).await
    }

    /// Sends a token that [`Authenticator::authenticate_token`] did not accept to the token
    /// webhook.
    pub async fn ask_webhook(&self, token: &str, audiences: Option<&[String]>) -> Option<Accepted> {
        let webhook = self.webhook.as_ref()?;
        // The cluster's own credentials are never sent to the webhook, because they may be valid
        // for another audience or become valid a moment later.
        if bootstrap_token::split(token).is_some()
            || self.static_tokens.user_of(token).is_some()
            || self.tokens.read(token).is_some()
            || self.tokens.verify_legacy(token).is_some()
        {
            return None;
        }
        let mut accepted = webhook.review(token, audiences).await?;
        let user = &mut accepted.user;
        if !user.in_group(AUTHENTICATED)
            && !user.in_group(UNAUTHENTICATED)
            && user.name != UserInfo::anonymous().name
        {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Some(accepted)
    }

    /// Whether this cluster issued a token and it has not expired. If
    /// [`Authenticator::authenticate_token`] finds no user for it, the watch cache may not have its
    /// new account, pod or Secret yet.
    pub fn has_issued(&self, token: &str, now: Timestamp) -> bool {
        token.starts_with("ey")
            && (self.tokens.read(token).is_some_and(|claims| claims.are_valid_at(now))
                || self.tokens.verify_legacy(token).is_some())
    }

    /// The user of a valid token. Without `audiences` it must be meant for this API server.
    pub fn authenticate_token(
        &self,
        token: &str,
        audiences: Option<&[String]>,
        now: Timestamp,
        objects: &dyn ObjectReader,
    ) -> Option<UserInfo> {
        let for_api_server = audiences.is_none_or(|all| {
            all.iter().any(|audience| self.tokens.audiences().contains(audience))
        });
        // Bootstrap tokens are checked first, because a token ID can look like the start of a JWT.
        let bootstrap = || bootstrap_token::user_of(token, now, objects);
        let known = self.static_tokens.user_of(token).or_else(bootstrap).filter(|_| for_api_server);
        let mut user = if let Some(user) = known {
            user
        } else if let Some(claims) = self.tokens.verify(token, audiences, now) {
            service_account::user_of(&claims, now, objects)?
        } else if for_api_server {
            legacy_token::user_of(&self.tokens, token, objects)
                .or_else(|| self.issuers.user_of(token, now))?
        } else {
            return None;
        };
        user.groups.push(AUTHENTICATED.to_owned());
        Some(user)
    }
}

/// Formats the result of an authentication as the test data records kube-apiserver's responses.
#[cfg(test)]
fn describe(user: Option<UserInfo>) -> String {
    let Some(mut user) = user else { return "401".to_owned() };
    user.groups.retain(|group| group != AUTHENTICATED);
    format!("{:?} {:?} {:?}", user.name, user.uid, user.groups)
}
