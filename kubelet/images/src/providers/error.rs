//! Why a credential provider gave no credentials.

use std::{io, time::Duration};

use kontiki_kubelet_core::tokens;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("it returned the token as a password, which needs cacheType Token")]
    TokenAsPassword,
    #[error("serviceaccount {name:?} not found")]
    NoServiceAccount { name: String },
    #[error("no response within {limit:?}")]
    Timeout { limit: Duration },
    #[error("its output is no CredentialProviderResponse of {version}")]
    InvalidResponse { version: String },
    #[error(transparent)]
    Api(#[from] kontiki_client::Error),
    #[error(transparent)]
    Token(#[from] tokens::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}
