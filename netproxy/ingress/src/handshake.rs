//! The server side of TLS: the server's certificate, and the requirements for client certificates.

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use http::HeaderMap;
use kontiki_base::{
    tasks::TaskError,
    tls::{self, ClientCertificates, Identity, Roots, peer::ExternalAuthorities},
};
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime},
    server::ClientHello,
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::presented::{self, Outcome};

/// A handshake's requirements for client certificates.
///
/// Only TLS sessions without client certificates are resumed. Otherwise a session ticket would
/// outlive a change of the CAs, or be accepted by another listener.
pub(crate) struct ClientPolicy {
    /// Unique in this process; 0 if clients are not asked for certificates.
    id: u64,
    acceptor: tls::Acceptor,
    authorities: ExternalAuthorities,
    is_required: bool,
}

impl ClientPolicy {
    pub(crate) fn asks(&self) -> bool {
        self.id != 0
    }

    /// Returns whether a chain is valid, or no certificate is required. The handshake checks only
    /// the names and keys of the CAs, so it would accept an expired CA.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.is_required || self.authorities.verify(chain, UnixTime::now()).is_ok()
    }

    /// Returns the headers about a client's certificate, or `None` if clients are not asked for
    /// one.
    pub(crate) fn describe(&self, session: &Session) -> Option<Arc<HeaderMap>> {
        let mut known = self.asks().then(|| session.description.lock())?;
        known.take_if(|(policy, _)| *policy != self.id);
        let (_, headers) = known.get_or_insert_with(|| {
            let outcome = match self.authorities.verify(&session.chain, UnixTime::now()) {
                Ok(_) => Outcome::Valid,
                Err(_) if session.chain.is_empty() => Outcome::Absent,
                Err(_) => Outcome::Invalid,
            };
            (self.id, Arc::new(presented::describe(&session.chain, outcome)))
        });
        Some(headers.clone())
    }

    /// Returns whether a session's certificate satisfies this policy, caching the result. The
    /// handshake may have used another listener's policy on a shared port, or CAs that have since
    /// changed.
    pub(crate) fn admits(&self, session: &Session) -> bool {
        if !self.is_required || session.admitted_by.load(Relaxed) == self.id {
            return true;
        }
        if session.refused_by.load(Relaxed) == self.id {
            return false;
        }
        let is_valid = self.accepts(&session.chain);
        let outcome = if is_valid { &session.admitted_by } else { &session.refused_by };
        outcome.store(self.id, Relaxed);
        is_valid
    }
}

/// The facts that a handshake has established about a client.
#[derive(Default)]
pub(crate) struct Session {
    /// The server name that the client requested by SNI, or empty.
    pub(crate) name: String,
    chain: Vec<CertificateDer<'static>>,
    /// Identifies the policy that last admitted the chain.
    admitted_by: AtomicU64,
    refused_by: AtomicU64,
    /// The cached certificate headers, with the id of the policy that they were built for.
    description: Mutex<Option<(u64, Arc<HeaderMap>)>>,
}

impl Session {
    pub(crate) fn new(
        name: String,
        chain: Vec<CertificateDer<'static>>,
        by: &ClientPolicy,
    ) -> Self {
        Session { name, chain, admitted_by: by.id.into(), ..Session::default() }
    }
}

/// The settings for one handshake.
#[derive(Clone)]
pub(crate) struct Handshake {
    pub(crate) certificate: Arc<CertifiedKey>,
    pub(crate) policy: Arc<ClientPolicy>,
}

impl Handshake {
    pub(crate) fn config(&self, hello: &ClientHello<'_>, is_http: bool) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(self.policy.acceptor.config(hello));
        config.cert_resolver = Arc::new(SingleCertAndKey::from(self.certificate.clone()));
        if is_http {
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        Arc::new(config)
    }
}

/// A cache of client policies, so that each policy is built once.
pub(crate) struct Handshakes {
    /// The handshake that uses a self-signed certificate and requests no client certificate.
    pub(crate) fallback: Handshake,
    identity: Identity,
    /// The policies, keyed by their CA bundle and by whether a certificate is required.
    policies: Mutex<HashMap<(String, bool), Weak<ClientPolicy>>>,
    next_id: AtomicU64,
}

impl Handshakes {
    pub(crate) fn new() -> Result<Handshakes, TaskError> {
        let name = "Kontiki Ingress default certificate";
        let mut parameters = rcgen::CertificateParams::new(["ingress.invalid".to_owned()])?;
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let key = kontiki_base::pki::generate_key()?;
        let signed = parameters.self_signed(&key)?;
        let identity = Identity { chain_pem: signed.pem(), key_pem: key.serialize_pem() };
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let key = aws_lc_rs::sign::any_supported_type(&key)?;
        let certificate = Arc::new(CertifiedKey::new(vec![signed.der().clone()], key));

        tls::install_provider();
        let resolver = Arc::new(SingleCertAndKey::from(certificate.clone()));
        let ticketer = aws_lc_rs::Ticketer::new()?;
        let acceptor = tls::Acceptor::new(aws_lc_rs::DEFAULT_CIPHER_SUITES, |builder| {
            let mut config = builder.with_no_client_auth().with_cert_resolver(resolver.clone());
            config.ticketer = ticketer.clone();
            config
        })?;
        let authorities = ExternalAuthorities::default();
        let policy = Arc::new(ClientPolicy { id: 0, acceptor, authorities, is_required: false });
        let fallback = Handshake { certificate, policy };
        Ok(Handshakes { fallback, identity, policies: Mutex::default(), next_id: 1.into() })
    }

    /// Returns the policy that requests a client certificate signed by one of `roots`, or `None` if
    /// `roots` are invalid.
    pub(crate) fn asking(&self, roots: &Roots, is_required: bool) -> Option<Arc<ClientPolicy>> {
        let mut policies = self.policies.lock();
        let key = (roots.pem.clone(), is_required);
        if let Some(known) = policies.get(&key).and_then(Weak::upgrade) {
            return Some(known);
        }
        let authorities = ExternalAuthorities::parse(roots).ok()?;
        for warning in authorities.warnings(UnixTime::now()).iter().filter(|_| is_required) {
            tracing::warn!("a Gateway refuses the clients of one of its CAs: {warning}");
        }
        let clients =
            if is_required { ClientCertificates::Required } else { ClientCertificates::Requested };
        let policy = Arc::new(ClientPolicy {
            id: self.next_id.fetch_add(1, Relaxed),
            acceptor: tls::server_config(&self.identity, roots, clients, &[]).ok()?,
            authorities,
            is_required,
        });
        policies.retain(|_, known| known.strong_count() > 0);
        policies.insert(key, Arc::downgrade(&policy));
        Some(policy)
    }
}
