//! The annotations by which other controllers restrict access, from their sources and manuals.

use Rule::{Allows, Always, EntryPoints, HttpsIf, HttpsWithout, Parts, Ports, Unless};

use crate::values;

/// What an annotation asks for with a certain value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Nothing,
    /// No request is served over plain HTTP.
    HttpsOnly,
    Restriction,
    /// The value lists middlewares or plugins, any of which may be a restriction.
    Parts,
}

/// How the value of an annotation decides its [`Meaning`].
#[derive(Clone, Copy)]
pub(super) enum Rule {
    Always,
    /// It restricts, except with one of these values.
    Unless(&'static [&'static str]),
    /// It lists the ranges of admitted clients.
    Allows,
    Parts,
    /// With this truth value, it allows only HTTPS.
    HttpsIf(bool),
    /// It allows only HTTPS, unless it has one of these words.
    HttpsWithout(&'static [&'static str]),
    /// Traefik's entry points. Other names than those of its chart may be internal ports.
    EntryPoints,
    /// It lists the ports of the route, which may be internal unless this one is among them.
    Ports(&'static str),
}

const OFF: &[&str] = &["disabled", "false", "none", "off"];
/// The rule types of Traefik 1 that match all paths with a prefix.
const PREFIX_RULES: &[&str] = &["PathPrefix", "PathPrefixStrip", "ReplacePath"];

/// The prefixes of one controller, and its annotations. `*` stands for any text at either end.
type Controller = (&'static [&'static str], &'static [(&'static str, Rule)]);

/// Several controllers read the prefix `ingress.kubernetes.io`.
#[rustfmt::skip]
const CONTROLLERS: &[Controller] = &[
    // Traefik 2 and 3, followed by the names of Traefik 1.
    (&["traefik.ingress.kubernetes.io", "ingress.kubernetes.io"], &[
        ("router.entrypoints", EntryPoints),
        ("router.middlewares", Parts),
        ("router.pathmatcher", Unless(&["PathPrefix"])),
        ("router.tls", HttpsIf(true)),
        ("router.tls.options", Always),
        ("service.middlewares", Parts),
        ("allowed-hosts", Always),
        ("auth-*", Unless(OFF)),
        ("frontend-entry-points", EntryPoints),
        ("max-conn-amount", Unless(&["0"])),
        ("rate-limit", Always),
        ("redirect-entry-point", HttpsWithout(&["http"])),
        ("redirect-regex", Always),
        ("rule-type", Unless(PREFIX_RULES)),
        ("ssl-redirect", HttpsIf(true)),
        ("ssl-temporary-redirect", HttpsIf(true)),
        ("whitelist-source-range", Allows),
    ]),
    // Traefik 1 also reads the names of its labels, which have no prefix.
    (&[""], &[
        ("traefik.frontend.entryPoints", EntryPoints),
        ("traefik.frontend.redirect.entrypoint", HttpsWithout(&["http"])),
        ("traefik.frontend.redirect.regex", Always),
        ("traefik.frontend.rule.type", Unless(PREFIX_RULES)),
    ]),
    // The former prefix of ingress-nginx, with the names that no other controller has.
    (&["ingress.kubernetes.io"], &[
        ("*-snippet", Always),
        ("enable-modsecurity", Unless(OFF)),
        ("limit-rpm", Unless(&["0"])),
    ]),
    // HAProxy's own controller.
    (&["haproxy.org", "haproxy.com", "ingress.kubernetes.io"], &[
        ("*-config-snippet", Always),
        ("allow-list", Allows),
        ("auth-*", Unless(OFF)),
        ("blacklist", Always),
        ("cr-backend", Always),
        ("deny-list", Always),
        ("rate-limit-requests", Always),
        ("request-redirect", Always),
        ("route-acl", Always),
        ("ssl-redirect", HttpsIf(true)),
        ("whitelist", Allows),
    ]),
    // The community's HAProxy Ingress.
    (&["haproxy-ingress.github.io", "ingress.kubernetes.io"], &[
        ("allowlist-source-range", Allows),
        ("auth-*", Unless(OFF)),
        ("config-*", Always),
        ("denylist-source-range", Always),
        ("limit-connections", Unless(&["0"])),
        ("limit-rps", Unless(&["0"])),
        ("oauth", Unless(OFF)),
        ("redirect-to", Always),
        ("ssl-redirect", HttpsIf(true)),
        ("waf", Unless(OFF)),
        ("whitelist-source-range", Allows),
    ]),
    // Contour. It has authentication only in its own kinds.
    (&["projectcontour.io", "contour.heptio.com"], &[
        ("ingress.class", Unless(&["contour"])),
        ("tls-minimum-protocol-version", Unless(&["1.1", "1.2"])),
    ]),
    // Contour, Kong and Google Cloud.
    (&["ingress.kubernetes.io"], &[("force-ssl-redirect", HttpsIf(true))]),
    (&["kubernetes.io"], &[("ingress.allow-http", HttpsIf(false))]),
    // Kong.
    (&["konghq.com"], &[
        ("headers.*", Always),
        ("methods", Always),
        ("override", Always),
        ("plugins", Parts),
        ("protocols", HttpsWithout(&["grpc", "http", "ws"])),
        ("snis", Always),
    ]),
    // The load balancer controller of AWS.
    (&["alb.ingress.kubernetes.io"], &[
        ("*security-group-prefix-lists", Always),
        ("*security-groups", Always),
        ("auth-type", Unless(OFF)),
        ("conditions.*", Always),
        ("inbound-cidrs", Allows),
        ("jwt-validation", Always),
        ("listen-ports", HttpsWithout(&["http"])),
        ("mutual-authentication", Always),
        ("scheme", Unless(&["internet-facing"])),
        ("ssl-redirect", HttpsWithout(&[])),
        ("waf*", Unless(OFF)),
        ("web-acl-id", Unless(OFF)),
    ]),
    // Google Cloud. A BackendConfig turns on IAP and Cloud Armor, and a FrontendConfig the redirect.
    (&["cloud.google.com", "beta.cloud.google.com"], &[("backend-config", Always)]),
    (&["networking.gke.io"], &[("v1beta1.FrontendConfig", HttpsWithout(&[]))]),
    // Azure's Application Gateway. An SSL profile asks for client certificates.
    (&["appgw.ingress.kubernetes.io"], &[
        ("appgw-ssl-profile", Always),
        ("ssl-redirect", HttpsIf(true)),
        ("use-private-ip", Unless(OFF)),
        ("waf-policy-for-path", Always),
    ]),
    // F5's controller for nginx. A minion has the restrictions of its master.
    (&["nginx.org", "nginx.com"], &[
        ("*-snippets", Always),
        ("basic-auth-secret", Always),
        ("jwt-key", Always),
        ("limit-req-rate", Always),
        ("listen-ports", Ports("80")),
        ("listen-ports-ssl", Ports("443")),
        ("mergeable-ingress-type", Unless(&["master"])),
        ("path-regex", Unless(&["case_insensitive", "case_sensitive"])),
        ("policies", Parts),
        ("redirect-to-https", HttpsIf(true)),
        ("ssl-redirect", HttpsIf(true)),
    ]),
    (&["appprotect.f5.com"], &[("app-protect-enable", Unless(OFF))]),
    (&["appprotectdos.f5.com"], &[("app-protect-dos-resource", Always)]),
    (&["nsm.nginx.com"], &[("internal-route", Unless(OFF))]),
];

pub(super) fn find(key: &str) -> Option<Rule> {
    let (prefix, name) = key.split_once('/').unwrap_or(("", key));
    let controllers = CONTROLLERS.iter().filter(|(prefixes, _)| prefixes.contains(&prefix));
    let mut rows = controllers.flat_map(|(_, rows)| *rows);
    // Traefik ignores the case of names.
    let name = name.to_ascii_lowercase();
    rows.find(|(pattern, _)| matches(pattern, &name)).map(|(_, rule)| *rule)
}

fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(start)) => name.starts_with(start),
        _ => name.eq_ignore_ascii_case(pattern),
    }
}

impl Rule {
    pub(super) fn meaning(self, value: &str) -> Meaning {
        let is_among =
            |words: &[&str], text: &str| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        let has_entry = |words: &[&str]| values::list(value).any(|entry| is_among(words, entry));
        let has_word = |words: &[&str]| {
            value.split(|letter: char| !letter.is_alphanumeric()).any(|word| is_among(words, word))
        };
        match self {
            _ if value.is_empty() => Meaning::Nothing,
            Unless(harmless) if is_among(harmless, value) => Meaning::Nothing,
            Allows if has_entry(&["0.0.0.0/0"]) => Meaning::Nothing,
            Ports(public) if has_entry(&[public]) => Meaning::Nothing,
            HttpsIf(truth) if values::boolean(value) == Some(!truth) => Meaning::Nothing,
            HttpsWithout(plain) if has_word(plain) => Meaning::Nothing,
            EntryPoints if has_entry(&["http", "web"]) => Meaning::Nothing,
            EntryPoints if has_entry(&["https", "websecure"]) => Meaning::HttpsOnly,
            HttpsIf(_) | HttpsWithout(_) => Meaning::HttpsOnly,
            Parts => Meaning::Parts,
            Always | Unless(_) | Allows | EntryPoints | Ports(_) => Meaning::Restriction,
        }
    }
}
