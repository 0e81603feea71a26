//! The certificates that a client has presented for an Ingress. The handshake proves only that it has
//! the key: each route has its own authorities, and they change while connections are open.

use std::sync::Arc;

use http::HeaderMap;
use kontiki_base::tls::peer::Validity;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

#[derive(Clone)]
pub(crate) struct Presented {
    /// The client's own comes first.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The latest verification, so that requests do not pay for signatures.
    pub(crate) verified: Arc<Mutex<Option<Arc<Verified>>>>,
}

impl Presented {
    pub(crate) fn new(chain: Vec<CertificateDer<'static>>) -> Presented {
        Presented { chain, verified: Arc::default() }
    }
}

pub(crate) struct Verified {
    /// The digest of the authorities, and the allowed depth.
    pub(crate) against: ([u8; 32], usize),
    /// When the outcome holds.
    pub(crate) validity: Validity,
    pub(crate) outcome: Outcome,
    /// What pods are told about it.
    pub(crate) headers: HeaderMap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Valid,
    Absent,
    UnknownAuthority,
    /// Expired, revoked or malformed.
    Invalid,
}
