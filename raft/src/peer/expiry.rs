//! Decides when a connection to one of the store's ports has outlived its client certificate.
//!
//! The certificate's remaining time is counted from the handshake, on the monotonic clock. By the
//! wall clock, a leader whose date jumps far ahead would refuse the requests that its followers
//! forward, and go on leading.

use std::time::Duration;

use kontiki_base::tls::peer::Validity;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::time::Instant;

/// How long before the expiry a member's connection may end.
const STAGGER_MAX: Duration = Duration::from_mins(1);

/// The end of a connection's client certificate.
#[derive(Clone, Copy)]
pub(crate) struct Expiry {
    connected: Instant,
    remaining: Duration,
    /// The last valid second, as Unix time.
    not_after: u64,
}

impl Expiry {
    /// Reads a chain that was just verified. A missing or unreadable certificate counts as expired.
    pub(crate) fn new(chain: Option<&[CertificateDer<'_>]>) -> Expiry {
        let validity = chain.and_then(|chain| Validity::from_certificate(chain.first()?));
        let not_after = validity.map_or(0, |validity| validity.not_after.as_secs());
        let remaining = Duration::from_secs(not_after.saturating_sub(UnixTime::now().as_secs()));
        Expiry { connected: Instant::now(), remaining, not_after }
    }

    /// Brings the end forward by a random time. A leader then loses its connections one by one, and
    /// the followers that still hear it refuse an election.
    pub(super) fn staggered(self) -> Expiry {
        let lead = STAGGER_MAX.min(self.remaining / 10).mul_f64(rand::random());
        Expiry { remaining: self.remaining.saturating_sub(lead), ..self }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.connected.elapsed() >= self.remaining
    }

    /// Whether a client may begin a call. As on the API's port, the wall clock counts here too.
    pub(crate) fn admits_call(&self, now: UnixTime) -> bool {
        !self.has_passed() && now.as_secs() <= self.not_after
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use kontiki_base::{
        pki::{Authority, CertificateRequest, LEAF_LIFETIME},
        tls,
    };
    use tokio::time::advance;

    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    pub(crate) fn of_new_certificate() -> Expiry {
        let authority = Authority::generate("store").unwrap();
        let identity = authority.issue(&CertificateRequest::client("jane", None)).unwrap();
        Expiry::new(Some(&tls::certificates(&identity.chain_pem).unwrap()))
    }

    #[tokio::test(start_paused = true)]
    async fn connection_lasts_as_long_as_its_certificate() {
        let expiry = of_new_certificate();
        advance(LEAF_LIFETIME.saturating_sub(DAY)).await;
        assert!(!expiry.staggered().has_passed());
        advance(DAY).await;
        assert!(expiry.staggered().has_passed());
        assert!(!expiry.admits_call(UnixTime::now()));
        assert!(Expiry::new(None).has_passed());
    }

    #[test]
    fn calls_are_refused_only_while_the_date_is_past_the_certificate() {
        let expiry = of_new_certificate();
        let now = Duration::from_secs(UnixTime::now().as_secs());
        assert!(!expiry.admits_call(UnixTime::since_unix_epoch(now + LEAF_LIFETIME + DAY)));
        assert!(expiry.admits_call(UnixTime::since_unix_epoch(now + DAY)));
    }
}
