//! Annotations of an Ingress that change how it is served.
//!
//! Names and values are those of ingress-nginx behind another prefix. That of ingress-nginx is read as
//! well, so that its manifests go on working.

mod unsupported;

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::networking::v1::Ingress;

pub use self::unsupported::{Unsupported, unsupported};

/// The prefix, then the one of ingress-nginx. The first one found counts.
const PREFIXES: [&str; 2] = ["kontiki.dev/", "nginx.ingress.kubernetes.io/"];

struct Annotation {
    name: &'static str,
    /// Completes "... is not" in the report of an invalid value.
    expected: &'static str,
    /// Returns whether the value is valid.
    apply: fn(&mut Settings, &str) -> bool,
}

const SUPPORTED: [Annotation; 5] = [
    Annotation {
        name: "ssl-redirect",
        expected: "true or false",
        apply: |settings, text| set(&mut settings.ssl_redirect, boolean(text)),
    },
    Annotation {
        name: "backend-protocol",
        expected: "HTTP, HTTPS, GRPC or GRPCS",
        apply: |settings, text| set(&mut settings.protocol, protocol(text).map(Some)),
    },
    Annotation {
        name: "proxy-body-size",
        expected: "a size like 8m",
        apply: |settings, text| set(&mut settings.body_max, size(text)),
    },
    Annotation {
        name: "proxy-connect-timeout",
        expected: "a number of seconds",
        apply: |settings, text| set(&mut settings.connect_timeout, seconds(text)),
    },
    Annotation {
        name: "proxy-read-timeout",
        expected: "a number of seconds",
        apply: |settings, text| set(&mut settings.read_timeout, seconds(text)),
    },
];

/// Longer time limits are cut to this.
const YEAR_SECONDS: u64 = 365 * 86_400;

/// What the annotations set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `ssl-redirect`: whether HTTP requests to hosts with TLS are redirected to HTTPS.
    pub ssl_redirect: bool,
    /// `backend-protocol`; `None` leaves it to the Service's `appProtocol`.
    pub protocol: Option<Protocol>,
    /// `proxy-body-size`: largest request body in bytes.
    pub body_max: Option<u64>,
    /// `proxy-connect-timeout`: how long a connection to a pod may take.
    pub connect_timeout: Duration,
    /// `proxy-read-timeout`: how long a pod may send nothing.
    pub read_timeout: Duration,
    /// Whether requests are refused, because a restriction of access is [`Unsupported`].
    pub is_closed: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            ssl_redirect: true,
            protocol: None,
            body_max: None,
            connect_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(60),
            is_closed: false,
        }
    }
}

/// How pods are spoken to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Http1,
    /// HTTP/2 without TLS, as gRPC needs it.
    H2c,
    /// HTTP/1.1 with TLS. Certificates of pods are not verified.
    Https,
    /// HTTP/2 with TLS, with the same trust.
    H2,
}

impl Protocol {
    /// Whether requests that switch no protocol use HTTP/2.
    pub fn is_http2(self) -> bool {
        matches!(self, Protocol::H2c | Protocol::H2)
    }
}

/// Reads the annotations. Invalid values are left out and reported.
pub fn read(ingress: &Ingress) -> (Settings, Vec<String>) {
    let none = BTreeMap::new();
    let annotations = ingress.metadata.annotations.as_ref().unwrap_or(&none);
    let is_closed = unsupported(ingress).any(|annotation| annotation.closes);
    let mut settings = Settings { is_closed, ..Settings::default() };
    let mut problems = Vec::new();
    for Annotation { name, expected, apply } in SUPPORTED {
        let keys = PREFIXES.iter().map(|prefix| format!("{prefix}{name}"));
        let found = keys.filter_map(|key| annotations.get_key_value(&key)).next();
        if let Some((key, value)) = found
            && !apply(&mut settings, value.trim())
        {
            problems.push(format!("annotation {key}: {value:?} is not {expected}"));
        }
    }
    (settings, problems)
}

fn set<T>(field: &mut T, value: Option<T>) -> bool {
    let valid = value.is_some();
    if let Some(value) = value {
        *field = value;
    }
    valid
}

/// The spellings of Go.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn protocol(text: &str) -> Option<Protocol> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" => Some(Protocol::Http1),
        "GRPC" => Some(Protocol::H2c),
        "GRPCS" => Some(Protocol::H2),
        "HTTPS" => Some(Protocol::Https),
        _ => None,
    }
}

/// The protocol that an `appProtocol` of a Service's port means.
pub fn app_protocol(name: Option<&str>) -> Protocol {
    match name {
        Some("kubernetes.io/h2c" | "grpc") => Protocol::H2c,
        Some("kubernetes.io/wss" | "https") => Protocol::Https,
        _ => Protocol::Http1,
    }
}

fn seconds(text: &str) -> Option<Duration> {
    let number: u64 = text.strip_suffix('s').unwrap_or(text).parse().ok()?;
    (number > 0).then(|| Duration::from_secs(number.min(YEAR_SECONDS)))
}

/// Bytes with the suffixes of nginx; 0 is no limit.
fn size(text: &str) -> Option<Option<u64>> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = match text.strip_suffix(['k', 'm', 'g']) {
        Some(number) if text.ends_with('k') => (number, 1 << 10),
        Some(number) if text.ends_with('m') => (number, 1 << 20),
        Some(number) => (number, 1 << 30),
        None => (text.as_str(), 1),
    };
    let bytes = number.parse::<u64>().ok()?.checked_mul(unit)?;
    Some(Some(bytes).filter(|bytes| *bytes > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings_from(annotations: &[(&str, &str)]) -> (Settings, Vec<String>) {
        let mut ingress = Ingress::default();
        let all = annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        ingress.metadata.annotations = Some(all.collect());
        read(&ingress)
    }

    #[test]
    fn annotations_of_ingress_nginx_are_read_as_well() {
        let (settings, problems) = settings_from(&[
            ("nginx.ingress.kubernetes.io/ssl-redirect", "False"),
            ("nginx.ingress.kubernetes.io/proxy-body-size", "8m"),
            ("nginx.ingress.kubernetes.io/proxy-read-timeout", "3600"),
            ("kontiki.dev/proxy-read-timeout", "120"),
            ("kontiki.dev/backend-protocol", "grpc"),
        ]);
        assert_eq!(problems, [""; 0]);
        let expected = Settings {
            ssl_redirect: false,
            protocol: Some(Protocol::H2c),
            body_max: Some(8 << 20),
            read_timeout: Duration::from_secs(120),
            ..Settings::default()
        };
        assert_eq!(settings, expected);
    }

    #[test]
    fn invalid_values_are_reported_and_left_out() {
        let (settings, problems) = settings_from(&[
            ("kontiki.dev/ssl-redirect", "maybe"),
            ("kontiki.dev/backend-protocol", "FCGI"),
            ("kontiki.dev/proxy-body-size", "-1"),
            ("kontiki.dev/proxy-connect-timeout", "0"),
        ]);
        assert_eq!(settings, Settings::default());
        assert_eq!(problems.len(), 4);
        assert_eq!(
            problems[0],
            "annotation kontiki.dev/ssl-redirect: \"maybe\" is not true or false"
        );
    }

    #[test]
    fn sizes_have_the_suffixes_of_nginx() {
        for (text, expected) in [
            ("0", Some(None)),
            ("100", Some(Some(100))),
            ("2K", Some(Some(2048))),
            ("1g", Some(Some(1 << 30))),
            ("1t", None),
            ("", None),
            ("99999999999g", None),
        ] {
            assert_eq!(size(text), expected, "{text}");
        }
    }
}
