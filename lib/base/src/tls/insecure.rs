//! TLS without verification of the server's certificate.
//!
//! Only for requests to pods that check or forward without trusting the answer: probes, hooks and
//! the API server's pod proxy. Pods have no certificates that the cluster could verify. Commands use it
//! if a kubeconfig has `insecure-skip-tls-verify`.

use std::sync::Arc;

use rustls::{ClientConfig, crypto::aws_lc_rs};

use super::{
    Error,
    server_verifier::{AnyChain, accept_any, verifier},
};

/// A client configuration that accepts any server certificate.
pub fn client_config() -> Result<ClientConfig, Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Config(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(accept_any())
        .with_no_client_auth();
    Ok(config)
}

/// Makes `config` accept any certificate whose key the server has, as kubectl does with
/// `insecure-skip-tls-verify`.
pub fn skip_verification(config: &mut ClientConfig) {
    config.dangerous().set_certificate_verifier(verifier(AnyChain));
}
