//! The server's side of a handshake, with the key exchange that the client offers first.
//!
//! A client sends a key for its first group. Rustls picks the group by a ranking of its own, and
//! would make a client that begins with X25519 start again with the much slower P-384. The ranking
//! cannot be configured, so each client gets a configuration without the groups that outrank its
//! first one.

use std::{io, sync::Arc};

use rustls::{
    ConfigBuilder, ServerConfig, SupportedCipherSuite, WantsVerifier,
    crypto::{
        CryptoProvider, SupportedKxGroup,
        aws_lc_rs::{self, kx_group},
    },
    server::ClientHello,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

use super::Error;

/// The groups in the order of rustls' ranking.
static GROUPS: [&dyn SupportedKxGroup; 4] =
    [kx_group::X25519MLKEM768, kx_group::SECP384R1, kx_group::X25519, kx_group::SECP256R1];
/// The last two groups share a rank, within which the client's order counts.
const RANKS: usize = 3;

/// The TLS configuration of a server.
#[derive(Clone, Debug)]
pub struct Acceptor {
    /// Each has the groups from its own index on.
    configs: Arc<[Arc<ServerConfig>]>,
}

impl Acceptor {
    /// Has `finish` complete a configuration with these cipher suites and their TLS versions. It is
    /// called several times.
    pub fn new(
        suites: &[SupportedCipherSuite],
        finish: impl Fn(ConfigBuilder<ServerConfig, WantsVerifier>) -> ServerConfig,
    ) -> Result<Acceptor, Error> {
        let config = |rank: usize| {
            let provider = CryptoProvider {
                cipher_suites: suites.to_vec(),
                kx_groups: GROUPS[rank..].to_vec(),
                ..aws_lc_rs::default_provider()
            };
            let builder = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_safe_default_protocol_versions()
                .map_err(|error| Error::Config(error.to_string()))?;
            Ok(Arc::new(finish(builder)))
        };
        Ok(Acceptor { configs: (0..RANKS).map(config).collect::<Result<_, Error>>()? })
    }

    /// Returns a copy with a change for all clients.
    pub fn with(&self, change: impl Fn(&mut ServerConfig)) -> Acceptor {
        let changed = |config: &Arc<ServerConfig>| {
            let mut config = ServerConfig::clone(config);
            change(&mut config);
            Arc::new(config)
        };
        Acceptor { configs: self.configs.iter().map(changed).collect() }
    }

    /// Returns the configuration for a client.
    pub fn config(&self, hello: &ClientHello<'_>) -> &Arc<ServerConfig> {
        let mut offered = hello.named_groups().unwrap_or_default().iter();
        let first = offered.find_map(|name| GROUPS.iter().position(|group| group.name() == *name));
        &self.configs[first.unwrap_or(0).min(RANKS - 1)]
    }

    /// Completes the handshake with a client.
    pub fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> impl Future<Output = io::Result<TlsStream<S>>> + use<S> {
        let acceptor = self.clone();
        // A handshake has kilobytes of state, which the caller's task should not keep afterwards.
        Box::pin(async move {
            let start =
                LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
            let config = acceptor.config(&start.client_hello()).clone();
            start.into_stream(config).await
        })
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, HandshakeKind, NamedGroup, pki_types::ServerName};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{
        pki::{Authority, CertificateRequest, Usage},
        tls::{self, ClientCertificates, Roots},
    };

    async fn handshake(offered: &[&'static dyn SupportedKxGroup]) -> (NamedGroup, HandshakeKind) {
        let authority = Authority::generate("ours").unwrap();
        let names = vec!["server".to_owned()];
        let request = CertificateRequest::serving("s1", names, vec![], Usage::Server);
        let identity = authority.issue(&request).unwrap();
        let roots = Roots { pem: authority.certificate_pem };
        let server = tls::server_config(&identity, &roots, ClientCertificates::Optional, &[]);
        let provider =
            CryptoProvider { kx_groups: offered.to_vec(), ..aws_lc_rs::default_provider() };
        let client = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.store().unwrap())
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(64 << 10);
        let name = ServerName::try_from("server").unwrap();
        let (accepted, _connected) = tokio::join!(
            server.unwrap().accept(near),
            TlsConnector::from(Arc::new(client)).connect(name, far),
        );
        let (_, session) = accepted.unwrap().into_inner();
        (session.negotiated_key_exchange_group().unwrap().name(), session.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn the_group_that_a_client_offers_first_is_taken_without_a_second_round() {
        for first in 0..GROUPS.len() {
            let mut offered = GROUPS;
            offered.rotate_left(first);
            let expected = (offered[0].name(), HandshakeKind::Full);
            assert_eq!(handshake(&offered).await, expected);
            assert_eq!(handshake(&offered[..1]).await, expected);
        }
    }

    #[tokio::test]
    async fn a_client_that_begins_with_an_unknown_group_gets_its_next_one() {
        let offered = [kx_group::MLKEM1024, kx_group::X25519, kx_group::SECP384R1];
        assert_eq!(handshake(&offered).await.0, NamedGroup::X25519);
    }
}
