//! All annotations of ingress-nginx 1.15 and their level of support. The manual's tables are
//! generated from this module.

use Support::{NoMeaning, Refused, Works};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Works,
    /// The annotation tunes something that this proxy does not have.
    NoMeaning,
    /// The annotation asks for something that this proxy does not do.
    Refused,
}

/// Name, support, and a remark for the manual.
type Row = (&'static str, Support, &'static str);

/// The names of the annotations that have an effect, without their prefix.
pub fn working_names() -> impl Iterator<Item = &'static str> {
    LISTED.iter().chain(OTHERS).chain(ADDED).filter(|row| row.1 == Works).map(|row| row.0)
}

pub(crate) fn support(name: &str) -> Option<Support> {
    LISTED.iter().chain(OTHERS).chain(ADDED).find(|row| row.0 == name).map(|row| row.1)
}

/// Whether an annotation, known or not, may be all that protects an application.
pub(crate) fn restricts(name: &str) -> bool {
    name.starts_with("auth-")
        || name.ends_with("-snippet")
        || name.ends_with("-source-range")
        || matches!(name, "enable-global-auth" | "enable-modsecurity" | "enable-owasp-core-rules")
        || matches!(name, "proxy-ssl-secret" | "proxy-ssl-verify")
        || matches!(name, "limit-connections" | "limit-rpm" | "limit-rps")
}

/// Whether an unknown annotation looks like a misspelt restriction or binding.
pub(crate) fn resembles_restriction(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let starts = ["allow", "auth", "deny", "limit"];
    let parts = ["-auth", "-rp", "-url", "dres", "group", "list", "range", "snip"];
    support(name).is_none()
        && (starts.iter().any(|start| lower.starts_with(start))
            || parts.iter().any(|part| lower.contains(part)))
}

/// The annotations in the table of ingress-nginx's manual.
#[rustfmt::skip]
const LISTED: &[Row] = &[
    ("affinity", Works, "`cookie` keeps a client with one pod, on all nodes"),
    ("affinity-canary-behavior", Works, "`sticky` (default) or `legacy`, on the canary"),
    ("affinity-mode", Works, "`balanced` (default) or `persistent`"),
    ("app-root", Works, "redirects `/` to this path"),
    ("auth-cache-duration", Works, "default `200 202 401 5m`"),
    ("auth-cache-key", Works, "each node has its own cache"),
    ("auth-keepalive", NoMeaning, "connections are always reused"),
    ("auth-keepalive-requests", NoMeaning, "connections are always reused"),
    ("auth-keepalive-share-vars", NoMeaning, "there are no subrequests with variables"),
    ("auth-keepalive-timeout", NoMeaning, "connections are always reused"),
    ("auth-proxy-set-headers", Works, "a ConfigMap with headers for `auth-url`"),
    ("auth-realm", Works, "the realm of basic authentication"),
    ("auth-secret", Works, "a Secret with users and hashed passwords"),
    ("auth-secret-type", Works, "`auth-file` (default) or `auth-map`"),
    ("auth-snippet", Works, "headers for `auth-url`; see [snippets](#snippets)"),
    ("auth-tls-error-page", Works, "where clients without a valid certificate are sent"),
    ("auth-tls-match-cn", Works, "a regular expression for the subject"),
    ("auth-tls-pass-certificate-to-upstream", Works, "in the header `ssl-client-cert`"),
    ("auth-tls-secret", Works, "a Secret with `ca.crt`, and optionally `ca.crl`"),
    ("auth-tls-verify-client", Works, "`on` (default), `off`, `optional` or `optional_no_ca`"),
    ("auth-tls-verify-depth", Works, "default 1"),
    ("auth-type", Works, "`basic`; `digest` closes the Ingress"),
    ("auth-url", Works, "a service that admits requests with a status of 2xx"),
    ("backend-protocol", Works, "`HTTP`, `HTTPS`, `GRPC` or `GRPCS`; not `AUTO_HTTP` or `FCGI`"),
    ("canary", Works, "for the same host and path of another Ingress in the namespace"),
    ("canary-by-cookie", Works, "a cookie that says `always` or `never`"),
    ("canary-by-header", Works, "a header that says `always` or `never`"),
    ("canary-by-header-pattern", Works, "a regular expression for that header"),
    ("canary-by-header-value", Works, "a value of that header; it overrides the pattern"),
    ("canary-weight", Works, "the share of the remaining requests"),
    ("canary-weight-total", Works, "default and minimum 100"),
    ("client-body-buffer-size", NoMeaning, "bodies are streamed"),
    ("configuration-snippet", Works, "only some directives; see [snippets](#snippets)"),
    ("connection-proxy-header", Works, "`close` or `keep-alive`"),
    ("cors-allow-credentials", Works, "default `true`"),
    ("cors-allow-headers", Works, "the default is that of ingress-nginx"),
    ("cors-allow-methods", Works, "default `GET, PUT, POST, DELETE, PATCH, OPTIONS`"),
    ("cors-allow-origin", Works, "default `*`; an invalid entry allows nothing"),
    ("cors-expose-headers", Works, "none by default"),
    ("cors-max-age", Works, "default 1728000 seconds"),
    ("custom-headers", Works, "a ConfigMap with response headers; 503 while it is missing"),
    ("custom-http-errors", Works, "statuses for which `default-backend` answers"),
    ("default-backend", Works, "a Service that answers if the rule's own has no pod"),
    ("denylist-source-range", Works, "these clients get 403"),
    ("enable-access-log", Works, "`false` keeps requests out of the access log"),
    ("enable-cors", Works, "the proxy answers preflight requests and adds the headers"),
    ("enable-global-auth", Works, "`false` leaves out the `auth-url` of the class; `true` closes if that has none"),
    ("enable-modsecurity", Refused, "there is no application firewall; `false` is accepted"),
    ("enable-opentelemetry", Refused, "the proxy makes no spans; trace headers reach the pod"),
    ("enable-owasp-core-rules", Refused, "there is no application firewall; `false` is accepted"),
    ("enable-rewrite-log", NoMeaning, "it debugs a module of nginx"),
    ("force-ssl-redirect", Works, "redirects to HTTPS even without `tls`"),
    ("from-to-www-redirect", Works, "redirects the name with or without `www.` to the host"),
    ("http2-push-preload", NoMeaning, "the proxy never pushes"),
    ("limit-connections", Works, "requests in flight, for each client address and node"),
    ("limit-rps", Works, "requests per second, for each client address and node"),
    ("load-balance", Works, "`round_robin`; for `ewma` and by default, the less busy of two pods"),
    ("mirror-host", Works, "the `Host` of the copies"),
    ("mirror-request-body", Works, "`on` (default) or `off`"),
    ("mirror-target", Works, "a URL that gets copies of requests"),
    ("modsecurity-snippet", Refused, "there is no application firewall"),
    ("modsecurity-transaction-id", NoMeaning, "there is no application firewall"),
    ("opentelemetry-trust-incoming-span", NoMeaning, "the proxy makes no spans"),
    ("permanent-redirect", Works, "a URL"),
    ("permanent-redirect-code", Works, "300 to 308, default 301"),
    ("preserve-trailing-slash", Works, "in the redirect to HTTPS; the default here is `true`"),
    ("proxy-body-size", Works, "as in `8m`; the default here is no limit"),
    ("proxy-buffer-size", NoMeaning, "the buffer for response headers grows as needed"),
    ("proxy-buffering", NoMeaning, "bodies are streamed"),
    ("proxy-buffers-number", NoMeaning, "bodies are streamed"),
    ("proxy-busy-buffers-size", NoMeaning, "bodies are streamed"),
    ("proxy-connect-timeout", Works, "seconds until another pod is tried, default 5"),
    ("proxy-cookie-domain", Works, "`FROM TO` for the domain of cookies that pods set"),
    ("proxy-cookie-path", Works, "`FROM TO` for their path"),
    ("proxy-http-version", Refused, "pods never get HTTP/1.0; `1.1` is accepted"),
    ("proxy-max-temp-file-size", NoMeaning, "bodies are streamed"),
    ("proxy-next-upstream", Works, "when another pod is tried"),
    ("proxy-next-upstream-timeout", Works, "seconds in which attempts may begin; 0 is no limit"),
    ("proxy-next-upstream-tries", Works, "attempts with the first one, at most 16"),
    ("proxy-read-timeout", Works, "seconds in which a pod may send nothing, default 60"),
    ("proxy-redirect-from", Works, "what is replaced in `Location` and `Refresh`"),
    ("proxy-redirect-to", Works, "what replaces it"),
    ("proxy-request-buffering", Works, "`on` (default) tells pods the length of each body; with `off`, bodies without one are streamed"),
    ("proxy-send-timeout", Works, "seconds in which an HTTP/1 pod may read nothing"),
    ("proxy-ssl-ciphers", Refused, "ciphers cannot be chosen"),
    ("proxy-ssl-name", Works, "the default here is `SERVICE.NAMESPACE.svc`"),
    ("proxy-ssl-protocols", Works, "`TLSv1.2` and `TLSv1.3`; older ones are left out"),
    ("proxy-ssl-secret", Works, "a Secret with `ca.crt`, and optionally a client certificate"),
    ("proxy-ssl-server-name", Works, "`on` sends `proxy-ssl-name` in the handshake"),
    ("proxy-ssl-verify", Works, "`on` verifies pods against `proxy-ssl-secret`"),
    ("proxy-ssl-verify-depth", Works, "default 1"),
    ("rewrite-target", Works, "the path that pods get, with `$1` to `$9`; implies `use-regex`"),
    ("satisfy", Works, "`all` (default) or `any`"),
    ("server-alias", Works, "up to 100 more names for the first host"),
    ("server-snippet", Works, "only some directives; see [snippets](#snippets)"),
    ("service-upstream", NoMeaning, "requests go straight to pods, whose changes need no reload"),
    ("session-cookie-change-on-failure", Works, "a session moves when its pod fails"),
    ("session-cookie-conditional-samesite-none", Works, "leaves `SameSite=None` out for old browsers"),
    ("session-cookie-domain", Works, "none by default"),
    ("session-cookie-expires", Works, "seconds"),
    ("session-cookie-max-age", Works, "seconds"),
    ("session-cookie-name", Works, "default `INGRESSCOOKIE`"),
    ("session-cookie-path", Works, "by default the rule's path, up to any regular expression"),
    ("session-cookie-samesite", Works, "`None`, `Lax` or `Strict`"),
    ("session-cookie-secure", Works, "with HTTPS the cookie is always `Secure`"),
    ("ssl-ciphers", Refused, "ciphers cannot be chosen"),
    ("ssl-passthrough", Works, "the backend of the path `/` gets the host's TLS connections"),
    ("ssl-prefer-server-ciphers", NoMeaning, "all ciphers are AEAD with forward secrecy"),
    ("ssl-redirect", Works, "default `true`, for hosts in `tls`"),
    ("stream-snippet", Refused, "use a TCPRoute or UDPRoute"),
    ("temporal-redirect", Works, "a URL; it overrides `permanent-redirect`"),
    ("temporal-redirect-code", Works, "300 to 307, default 302"),
    ("upstream-hash-by", Works, "requests with the same key go to the same pod"),
    ("upstream-vhost", Works, "the `Host` that pods get"),
    ("use-regex", Works, "paths are regular expressions"),
    ("whitelist-source-range", Works, "other clients get 403"),
    ("x-forwarded-prefix", Works, "the header `X-Forwarded-Prefix` of rewritten requests"),
];

/// The annotations that ingress-nginx reads but does not list in that table.
const OTHERS: &[Row] = &[
    ("allowlist-source-range", Works, "the newer name of `whitelist-source-range`"),
    ("auth-always-set-cookie", Works, "cookies of `auth-url` are sent with errors too"),
    ("auth-method", Works, "the method for `auth-url`"),
    ("auth-request-redirect", Works, "the header `X-Auth-Request-Redirect`"),
    ("auth-response-headers", Works, "headers of the answer of `auth-url` that pods get"),
    ("auth-signin", Works, "where clients are sent instead of getting 401"),
    ("auth-signin-redirect-param", Works, "default `rd`"),
    ("disable-proxy-intercept-errors", Works, "only the proxy's own errors are replaced"),
    ("fastcgi-index", Refused, "there is no FastCGI"),
    ("fastcgi-params-configmap", Refused, "there is no FastCGI"),
    ("limit-allowlist", Works, "clients without limits"),
    ("limit-burst-multiplier", Works, "default 5"),
    ("limit-rate", Works, "KiB per second for each response"),
    ("limit-rate-after", Works, "KiB that are sent at full speed"),
    ("limit-rpm", Works, "requests per minute, for each client address and node"),
    ("limit-whitelist", Works, "the older name of `limit-allowlist`"),
    ("opentelemetry-operation-name", NoMeaning, "the proxy makes no spans"),
    ("relative-redirects", NoMeaning, "a redirect to a path is always relative"),
    ("upstream-hash-by-subset", Works, "a key stands for several pods"),
    ("upstream-hash-by-subset-size", Works, "default 3"),
    ("use-port-in-redirects", Refused, "the port of redirects cannot be chosen"),
];

/// The annotations that replace keys of ingress-nginx's ConfigMap.
#[rustfmt::skip]
const ADDED: &[Row] = &[
    ("hsts", Works, "`true` sends `Strict-Transport-Security` over HTTPS; the default here is `false`"),
    ("hsts-include-subdomains", Works, "default `true`"),
    ("hsts-max-age", Works, "default 31536000 seconds"),
    ("hsts-preload", Works, "default `false`"),
    ("location-snippet", Works, "only on an IngressClass: a [snippet](#snippets) for all its rules"),
];

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

    fn table(rows: &[Row]) -> String {
        assert!(rows.is_sorted_by(|a, b| a.0 < b.0));
        let count = |support| rows.iter().filter(|row| row.1 == support).count();
        let all = rows.len();
        let [works, no_meaning, refused] = [Works, NoMeaning, Refused].map(count);
        let mut text = format!(
            "Of these {all}, {works} work, {no_meaning} have no meaning here, and {refused} are \
             refused.\n\n| annotation | here | remark |\n|---|---|---|\n"
        );
        for (name, support, remark) in rows {
            let support = match support {
                Works => "works",
                NoMeaning => "no meaning",
                Refused if restricts(name) => "refused, closes",
                Refused => "refused",
            };
            text += &format!("| `{name}` | {support} | {remark} |\n");
        }
        text
    }

    /// `UPDATE_EXPECT=1` rewrites the tables.
    #[test]
    fn the_manual_lists_all_annotations() {
        const HEAD: &str = "## The annotations that ingress-nginx lists\n\n";
        assert_eq!(LISTED.len(), 117);
        let path = format!("{ROOT}/docs/reference/ingress-annotations.md");
        let page = fs::read_to_string(&path).unwrap();
        let (before, _) = page.split_once(HEAD).expect("the page has the heading");
        let [listed, others, added] = [LISTED, OTHERS, ADDED].map(table);
        let page = format!(
            "{before}{HEAD}{listed}\n## Others that it reads\n\n{others}\n## Keys of its ConfigMap\n\n{added}"
        );
        expect_test::expect_file![path].assert_eq(&page);
    }
}
