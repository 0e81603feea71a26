//! Translates the flags and the ConfigMap of ingress-nginx.

use std::collections::BTreeMap;

use kontiki_api::{Object, k8s_openapi::api::core::v1::Service};

use super::controller::Controller;

const UNGUARDED: &str = "ENDS, AND MAY HAVE RESTRICTED ACCESS";

/// The flags that no longer have an effect, each with its replacement.
#[rustfmt::skip]
const FLAGS: &[(&str, &str)] = &[
    ("annotations-prefix", "ANNOTATIONS WITH ANOTHER PREFIX ARE IGNORED, GUARDS TOO; use kontiki.dev/"),
    ("default-backend-service", "create an Ingress with only a defaultBackend"),
    ("default-ssl-certificate", "create an Ingress with a rule and a tls entry that both name no host"),
    ("disable-catch-all", "A defaultBackend OR A RULE WITHOUT A HOST WILL BE SERVED; refuse them with a ValidatingAdmissionPolicy"),
    ("tcp-services-configmap", "use a Service of type LoadBalancer, or a TCPRoute"),
    ("udp-services-configmap", "use a Service of type LoadBalancer, or a UDPRoute"),
    ("watch-ingress-without-class", "give each Ingress an ingressClassName"),
    ("watch-namespace", "THE CLASS WILL BE SERVED FOR ALL NAMESPACES"),
    ("watch-namespace-selector", "THE CLASS WILL BE SERVED FOR ALL NAMESPACES"),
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
}

pub(super) fn translate(controller: &Controller, config: &BTreeMap<String, String>) -> Translation {
    let mut translation = Translation::default();
    // These settings are on by default in ingress-nginx, but not in the built-in proxy.
    for (name, value) in
        [("hsts", "true"), ("proxy-body-size", "1m"), ("proxy-request-buffering", "on")]
    {
        translation.defaults.insert(format!("kontiki.dev/{name}"), value.to_owned());
    }
    if !allows_snippets(config) {
        let remark =
            "allow-snippet-annotations: is not on, but snippets that are understood will act";
        translation.remarks.push(remark.to_owned());
    }
    for (name, remedy) in FLAGS {
        if let Some(value) =
            controller.flag(name).filter(|value| *value != "nginx.ingress.kubernetes.io")
        {
            translation.remarks.push(format!("--{name}={value}: {remedy}"));
        }
    }
    for (key, value) in config.iter().filter(|(_, value)| !value.is_empty()) {
        let name =
            key.strip_prefix("global-").filter(|name| name.starts_with("auth-")).unwrap_or(key);
        if kontiki_annotations::is_default(name) {
            translation.defaults.insert(format!("kontiki.dev/{name}"), value.clone());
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

/// Returns a remark if an ingress-nginx Service sets `loadBalancerSourceRanges`.
pub(super) fn source_ranges(service: &Service) -> Option<String> {
    const ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let listed = service.spec.as_ref()?.load_balancer_source_ranges.as_deref().unwrap_or_default();
    let ranges = if listed.is_empty() {
        service.metadata.annotations.as_ref()?.get(ANNOTATION)?.clone()
    } else {
        listed.join(",")
    };
    Some(format!(
        "loadBalancerSourceRanges of Service {}/{}: {UNGUARDED}; \
         admit only {ranges} in a firewall, or in whitelist-source-range on the class",
        service.namespace(),
        service.name()
    ))
}

fn remedy(key: &str) -> String {
    let remedy = match key {
        "add-headers" => "put more_set_headers into the class's location-snippet",
        "proxy-set-headers" => "put proxy_set_header into the class's location-snippet",
        "block-cidrs" => return format!("{UNGUARDED}; use denylist-source-range on the class"),
        "block-referers"
        | "block-user-agents"
        | "enable-modsecurity"
        | "enable-owasp-modsecurity-crs"
        | "plugins" => UNGUARDED,
        _ if key.ends_with("-snippet") => UNGUARDED,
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
    };
    remedy.to_owned()
}
