//! Legacy service account tokens: the token controller writes one into every Secret of type
//! `kubernetes.io/service-account-token`. They do not expire and are valid while the Secret exists.

use serde::{Deserialize, Serialize};

/// The type of Secrets that contain a token.
pub const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// The annotation with the name of the service account.
pub const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
/// The annotation with the uid of the service account.
pub const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// The label of a Secret whose token has been invalidated.
pub const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// The issuer of legacy tokens, independent of the cluster's issuer.
pub const ISSUER: &str = "kubernetes/serviceaccount";

/// The claims of a legacy token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Issuer.
    pub iss: String,
    /// Namespace of the Secret and the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    /// Name of the Secret.
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    /// Name of the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    /// Uid of the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub uid: String,
    /// Subject: the user name of the service account.
    pub sub: String,
}

impl Claims {
    /// The claims of the token in a Secret.
    pub fn new(namespace: &str, secret: &str, account: &str, uid: &str) -> Claims {
        Claims {
            iss: ISSUER.to_owned(),
            namespace: namespace.to_owned(),
            secret: secret.to_owned(),
            account: account.to_owned(),
            uid: uid.to_owned(),
            sub: format!("system:serviceaccount:{namespace}:{account}"),
        }
    }
}
