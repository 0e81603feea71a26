//! Annotations of ingress-nginx that have no effect here. Some are all that protects an application,
//! so its Ingress must not be served without them.

use std::fmt;

use k8s_openapi::api::networking::v1::Ingress;

use super::{PREFIXES, SUPPORTED, boolean};

/// An annotation without effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsupported<'a> {
    pub key: &'a str,
    /// Whether it may restrict access, so that its Ingress is closed.
    pub closes: bool,
}

impl fmt::Display for Unsupported<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "annotation {} is not supported", self.key)?;
        f.write_str(match self.closes {
            true => " and may restrict access, so all requests get 503; remove it, or use another controller",
            false => " and has no effect",
        })
    }
}

/// The annotations of an Ingress that have no effect.
pub fn unsupported(ingress: &Ingress) -> impl Iterator<Item = Unsupported<'_>> {
    let [own, nginx] = PREFIXES;
    let all = ingress.metadata.annotations.iter().flatten();
    let verifies = !all.clone().any(|(key, value)| {
        key.strip_prefix(nginx) == Some("auth-tls-verify-client") && value.trim() == "off"
    });
    all.filter_map(move |(key, value)| {
        let name = key.strip_prefix(nginx).or_else(|| key.strip_prefix(own))?;
        let value = value.trim();
        let closes = restricts(name, value, verifies);
        // Other parts of Kontiki have annotations with its prefix too.
        let is_known = SUPPORTED.iter().any(|supported| supported.name == name)
            || key.starts_with(own)
            || allows_all(name, value);
        (closes || !is_known).then_some(Unsupported { key, closes })
    })
}

fn restricts(name: &str, value: &str, verifies_clients: bool) -> bool {
    match name {
        _ if value.is_empty() || allows_all(name, value) => false,
        "enable-modsecurity" | "enable-owasp-core-rules" => boolean(value) != Some(false),
        _ if name.starts_with("auth-tls-") => verifies_clients,
        _ => {
            name.starts_with("auth-")
                || name.ends_with("-snippet")
                || name.ends_with("-source-range")
        }
    }
}

/// cert-manager writes such a list on the Ingresses of its challenges.
fn allows_all(name: &str, value: &str) -> bool {
    let has = |wanted: &str| value.split(',').any(|range| range.trim() == wanted);
    matches!(name, "allowlist-source-range" | "whitelist-source-range")
        && has("0.0.0.0/0")
        && has("::/0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restrictions_close_and_others_are_reported() {
        let nginx = |name: &str| format!("nginx.ingress.kubernetes.io/{name}");
        for (key, value, closes) in [
            (nginx("auth-type"), "basic", Some(true)),
            (nginx("auth-url"), "https://auth.example", Some(true)),
            (nginx("auth-tls-secret"), "default/ca", Some(true)),
            (nginx("auth-tls-verify-client"), "optional", Some(true)),
            (nginx("auth-tls-verify-client"), "off", Some(false)),
            (nginx("whitelist-source-range"), "10.0.0.0/8", Some(true)),
            (nginx("whitelist-source-range"), "0.0.0.0/0,::/0", None),
            (nginx("denylist-source-range"), "0.0.0.0/0,::/0", Some(true)),
            (nginx("server-snippet"), "deny all;", Some(true)),
            (nginx("server-snippet"), " ", Some(false)),
            (nginx("enable-modsecurity"), "true", Some(true)),
            (nginx("enable-modsecurity"), "false", Some(false)),
            (nginx("rewrite-target"), "/", Some(false)),
            (nginx("ssl-redirect"), "false", None),
            ("kontiki.dev/allowlist-source-range".to_owned(), "10.0.0.0/8", Some(true)),
            ("kontiki.dev/other".to_owned(), "x", None),
            ("example.com/auth-type".to_owned(), "basic", None),
        ] {
            let mut ingress = Ingress::default();
            ingress.metadata.annotations = Some([(key.clone(), value.to_owned())].into());
            assert_eq!(unsupported(&ingress).next().map(|one| one.closes), closes, "{key} {value}");
            assert_eq!(super::super::read(&ingress).0.is_closed, closes == Some(true), "{key}");
        }
    }
}
