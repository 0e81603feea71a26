//! Authenticates requests to servers that have no Kubernetes API.

use kontiki_access::authn::certificate;
use kontiki_api::user::UserInfo;
use kontiki_base::tls::peer::{PeerCertificates, Validity};
use rustls::pki_types::UnixTime;

/// Returns the user of certificates that a handshake has verified, unless they have expired since.
/// A connection outlives its certificate if the machine is suspended or its clock is corrected.
pub(super) fn user(certificates: Option<&PeerCertificates>, now: UnixTime) -> Option<UserInfo> {
    let leaf = certificates?.0.first()?;
    let validity = Validity::from_certificate(leaf)?;
    certificate::user_of(leaf).filter(|_| now <= validity.not_after)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kontiki_base::{
        pki::{Authority, CertificateRequest, LEAF_LIFETIME},
        tls,
    };

    use super::*;

    #[test]
    fn open_connection_has_no_user_once_its_certificate_has_expired() {
        let authority = Authority::generate("test").unwrap();
        let identity = authority.issue(&CertificateRequest::client("jane", None)).unwrap();
        let chain = PeerCertificates(tls::certificates(&identity.chain_pem).unwrap().into());
        let now = UnixTime::now();
        assert_eq!(user(Some(&chain), now).unwrap().name, "jane");
        let after_expiry = Duration::from_secs(now.as_secs() + 1) + LEAF_LIFETIME;
        assert!(user(Some(&chain), UnixTime::since_unix_epoch(after_expiry)).is_none());
    }
}
