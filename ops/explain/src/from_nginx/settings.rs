//! Translates the flags and the ConfigMap of ingress-nginx.

use std::collections::BTreeMap;

use super::{controller::Controller, loss::Loss};

const DENY_LIST: &str = "kontiki.dev/denylist-source-range";

/// The flags that no longer have an effect, each with its replacement.
#[rustfmt::skip]
const FLAGS: &[(&str, &str)] = &[
    ("default-backend-service", "create an Ingress with only a defaultBackend"),
    ("default-ssl-certificate", "create an Ingress with a rule and a tls entry that both name no host"),
    ("tcp-services-configmap", "use a Service of type LoadBalancer, or a TCPRoute"),
    ("udp-services-configmap", "use a Service of type LoadBalancer, or a UDPRoute"),
    ("watch-ingress-without-class", "give each Ingress an ingressClassName"),
];

/// The flags that restrict, each with what happens without it.
#[rustfmt::skip]
const RESTRICTING_FLAGS: &[(&str, &str)] = &[
    ("annotations-prefix", "annotations with this prefix will be ignored, guards too; use kontiki.dev/"),
    ("disable-catch-all", "a defaultBackend or a rule without a host will be served; refuse them with a ValidatingAdmissionPolicy"),
    ("watch-namespace", "the class will be served for all namespaces"),
    ("watch-namespace-selector", "the class will be served for all namespaces"),
];

/// The settings that are on by default in ingress-nginx and that a class cannot turn off.
const ON_BY_DEFAULT: &[&str] = &[
    "enable-aio-write",
    "enable-multi-accept",
    "generate-request-id",
    "ignore-invalid-headers",
    "opentelemetry-trust-incoming-span",
    "otel-sampler-parent-based",
    "proxy-stream-next-upstream",
    "reuse-port",
    "ssl-session-cache",
    "strict-validate-path-type",
    "use-http2",
];

#[derive(Default)]
pub(super) struct Translation {
    /// The annotations of the new IngressClass.
    pub(super) defaults: BTreeMap<String, String>,
    /// Remarks about the settings that the annotations do not cover.
    pub(super) remarks: Vec<String>,
    pub(super) losses: Vec<Loss>,
}

pub(super) fn translate(controller: &Controller, config: &BTreeMap<String, String>) -> Translation {
    let mut translation = Translation::default();
    // These settings are on by default in ingress-nginx, but not in the built-in proxy.
    for (name, value) in [("hsts", "true"), ("proxy-body-size", "1m")] {
        translation.defaults.insert(format!("kontiki.dev/{name}"), value.to_owned());
    }
    if !allows_snippets(config) {
        let remark =
            "allow-snippet-annotations: is not on, but snippets that are understood will act";
        translation.remarks.push(remark.to_owned());
    }
    for (name, remedy) in FLAGS {
        if let Some(value) = controller.flag(name) {
            translation.remarks.push(format!("--{name}={value}: {remedy}"));
        }
    }
    for (name, consequence) in RESTRICTING_FLAGS {
        if controller.flag(name).is_some_and(|value| value != "nginx.ingress.kubernetes.io") {
            translation.losses.push(Loss::new(*name, *consequence));
        }
    }
    for (key, value) in config.iter().filter(|(_, value)| !value.is_empty()) {
        let name =
            key.strip_prefix("global-").filter(|name| name.starts_with("auth-")).unwrap_or(key);
        if matches!(name, "block-cidrs" | "denylist-source-range") {
            let denied = translation.defaults.entry(DENY_LIST.to_owned()).or_default();
            let entries = [denied.as_str(), value].into_iter().flat_map(|list| list.split(','));
            let entries = entries.map(str::trim).filter(|entry| !entry.is_empty());
            *denied = Vec::from_iter(entries).join(",");
        } else if kontiki_annotations::is_default(name) {
            translation.defaults.insert(format!("kontiki.dev/{name}"), value.clone());
        } else if let Some(consequence) = restriction(key, value) {
            translation.losses.push(Loss::new(key, consequence));
        } else if value != "false" || ON_BY_DEFAULT.contains(&name) {
            translation.remarks.push(format!("{key}: {}", remedy(key)));
        }
    }
    translation
}

/// Whether `allow-snippet-annotations` is true in Go's boolean syntax. It is off by default.
pub(super) fn allows_snippets(config: &BTreeMap<String, String>) -> bool {
    let value = config.get("allow-snippet-annotations").map(String::as_str);
    matches!(value, Some("1" | "t" | "T" | "true" | "True" | "TRUE"))
}

/// Returns what happens without a setting, if it may restrict access.
fn restriction(key: &str, value: &str) -> Option<&'static str> {
    Some(match key {
        _ if value == "false" => return None,
        "bind-address" => "all addresses will serve; bind the class with kontiki.dev/addresses",
        "block-referers" | "block-user-agents" => "these clients will be served",
        "enable-modsecurity" | "enable-owasp-modsecurity-crs" => "there is no application firewall",
        "plugins" => "plugins will not run, and may have restricted access",
        "ssl-protocols" if !value.contains("TLSv1.2") => "clients may use TLS 1.2",
        _ if key.ends_with("-snippet") => "it will not act, and may have restricted access",
        _ => return None,
    })
}

fn remedy(key: &str) -> &'static str {
    match key {
        "add-headers" => "put more_set_headers into the class's location-snippet",
        "proxy-set-headers" => "put proxy_set_header into the class's location-snippet",
        "enable-real-ip" | "proxy-real-ip-cidr" | "use-forwarded-headers" => {
            "name the load balancers in --ingress-trusted-proxies"
        }
        "enable-underscores-in-headers" => "such headers pass, except on routes with auth-url",
        "forwarded-for-header" => "the client's address is read only from X-Forwarded-For",
        "no-auth-locations" => "give these paths an Ingress with enable-global-auth: \"false\"",
        "use-http2" => "HTTP/2 is always offered",
        "use-proxy-protocol" => "name the load balancers in --ingress-proxy-protocol-from",
        _ if key.starts_with("log-format") => "use --ingress-access-log-format json",
        _ => "has no effect here",
    }
}
