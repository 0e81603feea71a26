//! The annotations that restrict access.

mod external;

use http::HeaderValue;
use ipnet::IpNet;
use kontiki_routing::{
    ObjectKey, Pattern,
    access::{Access, BasicAuth, ClientCertificate, Limits, Sources, Verify},
};

use crate::{reader::Reader, values};

pub(crate) fn read(reader: &mut Reader<'_>) -> Access {
    Access {
        certificate: certificate(reader),
        limits: limits(reader),
        sources: Sources {
            denied: ranges(reader, &["denylist-source-range"]),
            allowed: ranges(reader, &["allowlist-source-range", "whitelist-source-range"]),
            ..Sources::default()
        },
        basic: basic(reader),
        external: external::read(reader),
        satisfy_any: reader.choice("satisfy", &[("any", true), ("all", false)]).unwrap_or(false),
        is_widened: false,
    }
}

/// Removes authentication from a rule for ACME challenges, because a certificate authority cannot
/// log in. The check uses the rule's path: using the request's path would expose the application
/// behind the rule `/`.
pub(crate) fn for_path(access: &mut Access, path: &str) {
    if is_exempt(path) {
        access.basic = None;
        access.external = None;
        access.certificate = None;
    }
}

/// Whether a rule's path matches only ACME challenges, even as an expression.
pub(crate) fn is_exempt(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte);
    let rest = path.strip_prefix("/.well-known/acme-challenge");
    rest.is_some_and(|rest| rest.bytes().all(is_plain))
}

/// Returns the addresses and ranges of the first annotation in `names` that is set and valid.
fn ranges(reader: &mut Reader<'_>, names: &[&str]) -> Vec<IpNet> {
    names
        .iter()
        .find_map(|name| reader.parse(name, values::RANGES, values::ranges))
        .unwrap_or_default()
}

/// Closes the Ingress (all requests get 503) if it has the annotation `name` without `needed`,
/// because its author expects it to be protected.
fn require(reader: &mut Reader<'_>, name: &str, needed: &str) {
    if reader.text(name).is_some() && reader.text(needed).is_none() {
        reader.close(name, format_args!("the annotation {needed} is missing"));
    }
}

fn basic(reader: &mut Reader<'_>) -> Option<BasicAuth> {
    require(reader, "auth-type", "auth-secret");
    require(reader, "auth-secret", "auth-type");
    reader.choice("auth-type", &[("basic", ())])?;
    let is_map = reader.choice("auth-secret-type", &[("auth-file", false), ("auth-map", true)]);
    let challenge = reader.parse("auth-realm", "one line of text", |realm| {
        let quoted = realm.replace('\\', r"\\").replace('"', "\\\"");
        format!("Basic realm=\"{quoted}\"").into_bytes().try_into().ok()
    });
    Some(BasicAuth {
        secret: reader.reference("auth-secret")?,
        is_map: is_map.unwrap_or(false),
        challenge: challenge.unwrap_or(HeaderValue::from_static("Basic realm=\"\"")),
    })
}

pub(crate) fn certificate(reader: &mut Reader<'_>) -> Option<ClientCertificate> {
    let modes = [
        ("on", Verify::On),
        ("off", Verify::Off),
        ("optional", Verify::Optional),
        ("optional_no_ca", Verify::OptionalNoCa),
    ];
    let verify = reader.choice("auth-tls-verify-client", &modes).unwrap_or(Verify::On);
    if verify != Verify::Off {
        require(reader, "auth-tls-verify-client", "auth-tls-secret");
    }
    require(reader, "auth-tls-match-cn", "auth-tls-secret");
    reader.text("auth-tls-secret")?;
    let needs_secret = verify != Verify::Off;
    Some(ClientCertificate {
        secret: if needs_secret { Some(reader.reference("auth-tls-secret")?) } else { None },
        verify,
        depth: reader.number::<u16>("auth-tls-verify-depth").unwrap_or(1).max(1).into(),
        subject: reader.parse("auth-tls-match-cn", "CN= and a regular expression", |text| {
            Pattern::anywhere(text).ok().filter(|_| text.starts_with("CN="))
        }),
        error_page: reader.parse("auth-tls-error-page", "a URL with its scheme", |text| {
            let is_url = text.starts_with("http://") || text.starts_with("https://");
            text.parse().ok().filter(|_| is_url)
        }),
        pass_to_backend: reader.flag("auth-tls-pass-certificate-to-upstream").unwrap_or(false),
    })
}

fn limits(reader: &mut Reader<'_>) -> Option<Limits> {
    let numbers = ["limit-connections", "limit-rps", "limit-rpm"];
    let numbers = numbers.map(|name| reader.number::<u32>(name).unwrap_or(0));
    let [connections, per_second, per_minute] = numbers;
    (numbers != [0; 3]).then(|| Limits {
        zone: ObjectKey::new(reader.namespace(), reader.name()),
        connections,
        per_second,
        per_minute,
        burst_multiplier: reader.number("limit-burst-multiplier").unwrap_or(5),
        exempt: ranges(reader, &["limit-allowlist", "limit-whitelist"]),
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::networking::v1::Ingress;

    use super::*;

    /// Whether an Ingress with the annotations `NAME=VALUE;...` is closed.
    fn is_closed(annotations: &str) -> bool {
        let pairs = annotations.split(';').map(|pair| pair.split_once('=').unwrap());
        let pairs = pairs.map(|(name, value)| (format!("kontiki.dev/{name}"), value.to_owned()));
        let mut ingress = Ingress::default();
        ingress.metadata.namespace = Some("shop".to_owned());
        ingress.metadata.annotations = Some(pairs.collect());
        let mut reader = Reader::new(&ingress);
        read(&mut reader);
        reader.is_closed
    }

    #[test]
    fn restrictions_that_cannot_be_enforced_close_the_ingress() {
        for (start, valid, invalid) in [
            ("whitelist-source-range=", "10.0.0.1/8, ::1", "10.0.0.0/8,office"),
            ("allowlist-source-range=", "0.0.0.0/0,::/0", ","),
            ("denylist-source-range=", "10.0.0.1", "10.0.0.0/33"),
            ("auth-secret=users;auth-type=", "basic", "digest"),
            ("auth-secret=users;auth-type=", "basic", ""),
            ("auth-type=basic;auth-secret=", "shop/users", "other/users"),
            ("auth-type=basic;auth-secret=", "users", ""),
            ("auth-type=basic;auth-secret=users;auth-realm=", "a \"b\"", "a\r\nb: c"),
            ("auth-tls-secret=", "shop/ca", "other/ca"),
            ("auth-tls-verify-client=", "off", "on"),
            ("auth-tls-secret=other/ca;auth-tls-verify-client=", "off", "on"),
            ("auth-tls-secret=ca;auth-tls-match-cn=", "CN=(a|b)", "CN=(?!a)"),
            ("auth-tls-secret=ca;auth-tls-error-page=", "https://a.example", "@page"),
            ("auth-url=", "https://$host/auth?ns=$namespace", "https://$unknown/"),
            ("auth-url=", "http://a.example$request_uri", "a.example/auth"),
            ("auth-url=", "http://[fd00::1]:80", "https://a..example"),
            ("auth-url=", "https://a.example", "ftp://a.example"),
            ("auth-signin=/in;auth-url=", "http://a", ""),
            ("auth-url=http://a;auth-method=", "POST", "CONNECT"),
            ("auth-url=http://a;auth-response-headers=", "X-User, X_Id,", "Content-Length"),
            ("auth-url=http://a;auth-proxy-set-headers=", "shop/more", "other/more"),
            ("auth-url=http://a;auth-cache-key=", "$remote_user", "$unknown"),
            ("limit-rps=", "0", "many"),
        ] {
            assert!(!is_closed(&format!("{start}{valid}")), "{start}{valid}");
            assert!(is_closed(&format!("{start}{invalid}")), "{start}{invalid}");
        }
    }
}
