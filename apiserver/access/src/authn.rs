//! Authentication by client certificate, service account token, bootstrap token, static token or ID
//! token of an OpenID Connect issuer.
//!
//! The TLS handshake proves that a client has the key of its certificate; the certificate itself is
//! verified for each request. A request whose credentials are all invalid gets 401. A request
//! without credentials is anonymous; by default anonymous users may read health and version.

pub mod bearer;
pub mod bootstrap_token;
pub mod certificate;
pub mod legacy_token;
pub mod oidc;
pub mod openid_metadata;
pub mod service_account;
pub mod static_token;
pub mod token_cache;

use std::sync::Arc;

use http::HeaderMap;
use jiff::Timestamp;
use kontiki_api::{
    Status,
    user::{AUTHENTICATED, UserInfo},
};
use kontiki_base::tls::{Trust, peer::PeerCertificates};

use crate::ObjectReader;
use oidc::Oidc;
use service_account::TokenKeys;
use static_token::StaticTokens;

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
    /// The users of the static token file.
    pub static_tokens: StaticTokens,
    /// The OpenID Connect issuer whose ID tokens are accepted.
    pub oidc: Option<oidc::Settings>,
    /// Whether a request without credentials is served as `system:anonymous`.
    pub anonymous: bool,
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
    /// The time at which the credentials must be valid.
    pub now: Timestamp,
}

/// All authenticators in the order in which they are tried.
pub struct Authenticator {
    /// Signs and verifies service account tokens.
    pub tokens: TokenKeys,
    static_tokens: StaticTokens,
    /// The OpenID Connect issuer whose ID tokens are accepted.
    pub oidc: Option<Oidc>,
    anonymous: bool,
    /// The certificate authorities of client certificates; without them, none is accepted.
    client_roots: Option<Trust>,
}

impl Authenticator {
    /// Sets up all authenticators.
    pub fn new(settings: Settings<'_>) -> Result<Authenticator, KeyError> {
        let issuer = settings.service_account_issuer;
        Ok(Authenticator {
            tokens: TokenKeys::new(settings.service_account_key, issuer)?,
            static_tokens: settings.static_tokens,
            oidc: settings.oidc.map(Oidc::new),
            anonymous: settings.anonymous,
            client_roots: settings.client_roots,
        })
    }

    /// The user of a request, by its certificate or its token. One valid credential is enough;
    /// with invalid ones only, the request is rejected.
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
            None if self.anonymous => Ok(Arc::new(UserInfo::anonymous())),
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

    /// The issuer whose keys should be fetched again before this token is rejected.
    pub fn issuer_lacking_key(&self, token: &str) -> Option<&Oidc> {
        self.oidc.as_ref().filter(|oidc| oidc.lacks_key(token))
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
        let for_api_server =
            audiences.is_none_or(|all| all.iter().any(|one| one == self.tokens.issuer()));
        let static_user = if for_api_server { self.static_tokens.user_of(token) } else { None };
        // The id of a bootstrap token may begin as a JWT does.
        let known = static_user.or_else(|| bootstrap_token::user_of(token, now, objects));
        let mut user = if let Some(user) = known {
            user
        } else if token.starts_with("ey") {
            match self.tokens.verify(token, audiences, now) {
                Some(claims) => service_account::user_of(&claims, now, objects)?,
                None if for_api_server => legacy_token::user_of(&self.tokens, token, objects)
                    .or_else(|| self.oidc.as_ref()?.user_of(token, now))?,
                None => return None,
            }
        } else {
            return None;
        };
        user.groups.push(AUTHENTICATED.to_owned());
        Some(user)
    }
}
