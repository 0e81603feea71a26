//! The cluster's keys and certificates that controllers use.

use kontiki_base::pki::Authority;

/// Keys and certificates. They change when they are rotated.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterKeys {
    /// The CA that signs CertificateSigningRequests; without it none are signed.
    pub signer: Option<Authority>,
    /// The key that signs tokens in Secrets, as PEM; without it there are none.
    pub service_account_key: String,
    /// The CA bundle of the API server as PEM, for pods.
    pub root_ca: String,
}

impl std::fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterKeys").finish_non_exhaustive()
    }
}
