//! The ConfigMap from which aggregated API servers learn whom to trust: the CA of clients, and that
//! of the front proxy with the headers it sends.
//!
//! Others may add to it, so what is there is kept, as upstream; expired certificates are not.

use std::collections::BTreeSet;

use base64::{Engine, prelude::BASE64_STANDARD};
use kontiki_base::tls;
use kontiki_json::{Map, Value, json};
use rustls::pki_types::CertificateDer;

use crate::options::{FrontProxy, Options};

pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const NAME: &str = "extension-apiserver-authentication";

/// Lists in the ConfigMap, and what this server adds to each.
const LISTS: [(&str, &str); 5] = [
    ("requestheader-allowed-names", FrontProxy::NAME),
    ("requestheader-extra-headers-prefix", "X-Remote-Extra-"),
    ("requestheader-group-headers", "X-Remote-Group"),
    ("requestheader-uid-headers", "X-Remote-Uid"),
    ("requestheader-username-headers", "X-Remote-User"),
];

/// The ConfigMap's data with everything that this server needs, at this time in seconds.
pub(crate) fn data(current: &Value, options: &Options, now: i64) -> Value {
    let text = |key: &str| current[key].as_str().unwrap_or_default();
    let (mut data, front_proxy) = (Map::new(), &options.front_proxy);
    let cluster = options.kubelet_client.roots_or(&options.cluster_roots);
    for (key, own) in [
        ("client-ca-file", options.tls.user_roots(&cluster)),
        ("requestheader-client-ca-file", front_proxy.client.roots_or(&front_proxy.roots)),
    ] {
        data.insert(key.to_owned(), combine(text(key), &own.pem, now).into());
    }
    for (key, own) in LISTS {
        let mut list: Vec<String> = serde_json::from_str(text(key)).unwrap_or_default();
        if !list.iter().any(|known| known == own) {
            list.push(own.to_owned());
        }
        data.insert(key.to_owned(), json!(list).to_string().into());
    }
    data.into()
}

/// All certificates of both, without duplicates and expired ones.
fn combine(current: &str, own: &str, now: i64) -> String {
    let mut seen = BTreeSet::new();
    let of = |pem: &str| tls::certificates(pem).unwrap_or_default();
    let all = of(current).into_iter().chain(of(own));
    all.filter(|certificate| is_valid(certificate, now) && seen.insert(certificate.to_vec()))
        .map(|certificate| encode(&certificate))
        .collect()
}

fn is_valid(certificate: &CertificateDer<'_>, now: i64) -> bool {
    x509_parser::parse_x509_certificate(certificate)
        .is_ok_and(|(_, parsed)| parsed.validity().not_after.timestamp() >= now)
}

fn encode(certificate: &CertificateDer<'_>) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let lines: String = lines.map(|line| format!("{line}\n")).collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use kontiki_base::pki::Authority;

    use super::*;

    #[test]
    fn certificates_of_others_are_kept_until_they_expire() {
        let one = || Authority::generate("one").unwrap().certificate_pem;
        let (ours, other) = (one(), one());
        let both = combine(&other, &ours, 0);
        assert_eq!(tls::certificates(&both).unwrap().len(), 2);
        assert_eq!(combine(&both, &ours, 0), both);
        assert_eq!(combine(&both, &ours, i64::MAX), "");
        assert_eq!(combine("no certificate", &ours, 0), combine("", &ours, 0));
    }
}
