//! Which annotations an IngressClass may give a default.

use crate::catalog;

/// The annotations that say where a class is served.
pub(crate) const BINDINGS: [&str; 2] = ["addresses", "node-groups"];

/// Whether a class may give an annotation a default. Those that name objects, hosts or paths have no
/// meaning outside of one Ingress.
pub fn is_default(name: &str) -> bool {
    let groups = ["hsts", "limit-", "proxy-next-upstream"];
    is_about_service(name) && name != "auth-proxy-set-headers"
        || groups.iter().any(|start| name.starts_with(start)) && catalog::support(name).is_some()
        || matches!(
            name,
            "allowlist-source-range"
                | "denylist-source-range"
                | "enable-access-log"
                | "force-ssl-redirect"
                | "load-balance"
                | "location-snippet"
                | "proxy-body-size"
                | "proxy-connect-timeout"
                | "proxy-read-timeout"
                | "proxy-request-buffering"
                | "proxy-send-timeout"
                | "ssl-redirect"
                | "whitelist-source-range"
        )
}

/// Whether an annotation configures an authentication service. All such annotations must come from
/// one object. Otherwise an Ingress could cache one response of its class's service for all
/// clients.
pub(crate) fn is_about_service(name: &str) -> bool {
    matches!(
        name,
        "auth-always-set-cookie"
            | "auth-cache-duration"
            | "auth-cache-key"
            | "auth-method"
            | "auth-proxy-set-headers"
            | "auth-request-redirect"
            | "auth-response-headers"
            | "auth-signin"
            | "auth-signin-redirect-param"
            | "auth-snippet"
            | "auth-url"
    )
}

/// Returns an annotation's alias, or `name` if it has none. Either name overrides a class default.
pub(crate) fn synonym(name: &str) -> &str {
    match name {
        "allowlist-source-range" => "whitelist-source-range",
        "whitelist-source-range" => "allowlist-source-range",
        "limit-allowlist" => "limit-whitelist",
        "limit-whitelist" => "limit-allowlist",
        other => other,
    }
}
