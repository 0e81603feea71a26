//! Annotations that redirect, mirror, or change responses, in the same way for all rules.

use http::{HeaderValue, StatusCode, header};
use kontiki_routing::{
    Pattern,
    action::{
        Cors, CorsDialect, Filter, Mirror, MirrorTarget, Replacement, ResponseHeader, Responses,
        Template,
    },
};

use crate::{
    reader::{Reader, quote},
    values,
};

const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,\
                            Cache-Control,Content-Type,Range,Authorization";

pub(crate) fn read(reader: &mut Reader<'_>) -> Vec<Filter> {
    let all = [
        hsts(reader),
        reader.reference("custom-headers").map(Filter::ResponseHeadersFrom),
        cors(reader),
        redirect(reader, "temporal-redirect", StatusCode::FOUND, 307)
            .or_else(|| redirect(reader, "permanent-redirect", StatusCode::MOVED_PERMANENTLY, 308)),
        mirror(reader),
        location(reader).map(Filter::Location),
        cookie(reader, "proxy-cookie-domain", true).map(Filter::CookieDomain),
        cookie(reader, "proxy-cookie-path", false).map(Filter::CookiePath),
    ];
    all.into_iter().flatten().collect()
}

/// Builds the HSTS header filter, if `hsts` is on. The header's defaults match ingress-nginx.
fn hsts(reader: &mut Reader<'_>) -> Option<Filter> {
    reader.flag("hsts").filter(|is_on| *is_on)?;
    let mut value = format!("max-age={}", reader.number("hsts-max-age").unwrap_or(31_536_000_u32));
    if reader.flag("hsts-include-subdomains").unwrap_or(true) {
        value.push_str("; includeSubDomains");
    }
    if reader.flag("hsts-preload") == Some(true) {
        value.push_str("; preload");
    }
    Some(Filter::ResponseHeader(Box::new(ResponseHeader {
        name: header::STRICT_TRANSPORT_SECURITY,
        value: Template::literal(&value),
        replaces: true,
        of: Responses::Secure,
    })))
}

pub(crate) fn app_root(reader: &mut Reader<'_>) -> Option<Filter> {
    let location = reader.parse("app-root", "a path other than /", |path| {
        let is_valid = path.starts_with('/') && path != "/" && !path.contains(char::is_control);
        Template::parse(&format!("$scheme://$http_host{path}")).ok().filter(|_| is_valid)
    })?;
    Some(Filter::RedirectTo { status: StatusCode::FOUND, location, only_root: true })
}

fn redirect(reader: &mut Reader<'_>, name: &str, default: StatusCode, max: u16) -> Option<Filter> {
    let location = reader.template(name)?;
    if !location.is_url() && !location.start().starts_with('/') {
        reader.report(name, "it has to begin with http://, https:// or /");
        return None;
    }
    let expected = format!("a status from 300 to {max}");
    let status = reader.parse(&format!("{name}-code"), &expected, |text| {
        text.parse::<StatusCode>().ok().filter(|status| (300..=max).contains(&status.as_u16()))
    });
    Some(Filter::RedirectTo { status: status.unwrap_or(default), location, only_root: false })
}

fn cors(reader: &mut Reader<'_>) -> Option<Filter> {
    reader.flag("enable-cors").filter(|is_on| *is_on)?;
    let listed = values::list(reader.text("cors-allow-origin").unwrap_or("*"));
    let (origins, invalid): (Vec<&str>, Vec<&str>) = listed.partition(|origin| is_origin(origin));
    if let Some(first) = invalid.first() {
        let why = format!("{} is not an origin like https://shop.example", quote(first));
        reader.report("cors-allow-origin", why);
    }
    let mut names = |name| {
        reader.parse(name, "a list of names", |text| {
            HeaderValue::from_bytes(values::made_of(&text.replace('\n', " "), "-_*, ")?.as_bytes())
                .ok()
        })
    };
    Some(Filter::Cors(Box::new(Cors {
        dialect: CorsDialect::Nginx,
        origins: origins.into_iter().map(str::to_owned).collect(),
        methods: names("cors-allow-methods").or(Some(HeaderValue::from_static(CORS_METHODS))),
        headers: names("cors-allow-headers").or(Some(HeaderValue::from_static(CORS_HEADERS))),
        expose: names("cors-expose-headers"),
        credentials: reader.flag("cors-allow-credentials").unwrap_or(true),
        max_age: reader.number("cors-max-age").unwrap_or(1_728_000),
    })))
}

fn is_origin(text: &str) -> bool {
    let Some((scheme, host)) = text.split_once("://") else { return matches!(text, "*" | "null") };
    values::made_of(scheme, "-").is_some()
        && values::made_of(host.strip_prefix("*.").unwrap_or(host), "-.:").is_some()
}

fn mirror(reader: &mut Reader<'_>) -> Option<Filter> {
    let url = reader.template("mirror-target")?;
    if !url.is_url() {
        reader.report("mirror-target", "it has to begin with http:// or https://");
        return None;
    }
    let host = |text| values::made_of(text, "-._:[]")?.parse().ok();
    Some(Filter::Mirror(Box::new(Mirror {
        target: MirrorTarget::Url(url),
        fraction: (1, 1),
        with_body: reader.choice("mirror-request-body", values::ON_OFF).unwrap_or(true),
        host: reader.parse("mirror-host", "a host", host),
    })))
}

fn location(reader: &mut Reader<'_>) -> Option<Box<Replacement>> {
    // `default` replaces the name of nginx's upstream block, which no pod sends.
    reader.text("proxy-redirect-from").filter(|from| !matches!(*from, "off" | "default"))?;
    reader.text("proxy-redirect-to").filter(|to| *to != "off")?;
    let to = reader.template("proxy-redirect-to")?;
    let expected = "a text, or ~ and a regular expression";
    reader.parse("proxy-redirect-from", expected, |from| replacement(from, to, false))
}

fn cookie(reader: &mut Reader<'_>, name: &str, ignores_case: bool) -> Option<Box<Replacement>> {
    reader.text(name).filter(|text| *text != "off")?;
    reader.parse(name, "off, or a text and its replacement", |text| {
        let (from, to) = text.split_once(' ').filter(|_| !text.contains(char::is_control))?;
        let to = to.trim();
        let quoted = to.strip_prefix('"').and_then(|to| to.strip_suffix('"'));
        let to = quoted.or((!to.contains(' ')).then_some(to))?;
        replacement(from, Template::parse(to).ok()?, ignores_case)
    })
}

fn replacement(from: &str, to: Template, ignores_case: bool) -> Option<Box<Replacement>> {
    let Some(pattern) = from.strip_prefix('~') else {
        return Some(Box::new(Replacement::Text { from: Template::parse(from).ok()?, to }));
    };
    let flags = if ignores_case || pattern.starts_with('*') { "(?i)" } else { "" };
    let from = Pattern::anywhere(&format!("{flags}{}", pattern.trim_start_matches('*'))).ok()?;
    Some(Box::new(Replacement::Pattern { from, to }))
}
