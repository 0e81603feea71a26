//! Translates the filters of rules and backends.

use http::{HeaderName, HeaderValue, StatusCode, uri::Authority};
use kontiki_routing::{
    Match, Path,
    action::{
        Cors, CorsDialect, Destination, Filter, HeaderChanges, Mirror, MirrorTarget, PathChange,
        Redirect, Template, may_change,
    },
};

use crate::{
    backends::Backends,
    matches::header_name,
    problem::{Problem, Reason, unsupported},
    types::{self, CorsFilter, Header, HeaderFilter, MirrorFilter, PathModifier, RedirectFilter},
};

/// Translates a list of filters. `matches` are the matches of their rule.
pub(crate) fn translate(
    written: &[types::Filter],
    matches: &[Match],
    backends: &Backends<'_>,
) -> Result<Vec<Filter>, Problem> {
    if written.iter().any(|filter| filter.request_redirect.is_some())
        && written.iter().any(|filter| filter.url_rewrite.is_some())
    {
        return Err(Reason::IncompatibleFilters.with("use either RequestRedirect or URLRewrite"));
    }
    let mut filters = Vec::with_capacity(written.len());
    // The CRDs allow only the field that belongs to the filter's type.
    for spec in written {
        if let Some(changes) = &spec.request_header_modifier {
            filters.push(Filter::RequestHeaders(header_changes(changes)?));
        } else if let Some(changes) = &spec.response_header_modifier {
            filters.push(Filter::ResponseHeaders(header_changes(changes)?));
        } else if let Some(written) = &spec.request_redirect {
            filters.push(Filter::Redirect(Box::new(redirect(written, matches)?)));
        } else if let Some(rewrite) = &spec.url_rewrite {
            if let Some(name) = &rewrite.hostname {
                filters.push(Filter::Host(Template::literal(&host(name)?)));
            }
            if let Some(path) = &rewrite.path {
                filters.push(Filter::Path(path_change(path, matches)?));
            }
        } else if let Some(written) = &spec.request_mirror {
            filters.extend(mirror(written, backends));
        } else if let Some(written) = &spec.cors {
            filters.push(Filter::Cors(Box::new(cors(written)?)));
        } else {
            return Err(unsupported("filter", &spec.r#type));
        }
    }
    Ok(filters)
}

fn header_changes(written: &HeaderFilter) -> Result<HeaderChanges, Problem> {
    let changeable = |text: &str| {
        let name = Some(header_name(text)?).filter(may_change);
        name.ok_or_else(|| unsupported("change of the header", text))
    };
    let headers = |written: &[Header]| {
        let mut all: Vec<(HeaderName, HeaderValue)> = Vec::with_capacity(written.len());
        for header in written {
            let name = changeable(&header.name)?;
            if all.iter().all(|(known, _)| *known != name) {
                all.push((name, header_value(&header.value)?));
            }
        }
        Ok::<_, Problem>(all)
    };
    Ok(HeaderChanges {
        set: headers(&written.set)?,
        add: headers(&written.add)?,
        remove: written.remove.iter().map(|name| changeable(name)).collect::<Result<_, _>>()?,
    })
}

/// Parses a header value, without the trailing line break that a YAML block scalar adds.
fn header_value(text: &str) -> Result<HeaderValue, Problem> {
    text.trim_ascii().as_bytes().try_into().map_err(|_| unsupported("header value", text))
}

fn host(name: &str) -> Result<String, Problem> {
    let is_host = name.parse::<Authority>().is_ok_and(|authority| authority.host() == name);
    if is_host { Ok(name.to_owned()) } else { Err(unsupported("hostname", name)) }
}

fn redirect(written: &RedirectFilter, matches: &[Match]) -> Result<Redirect, Problem> {
    let code = written.status_code.unwrap_or(302);
    let status = StatusCode::from_u16(code).ok().filter(|_| matches!(code, 301..=303 | 307 | 308));
    Ok(Redirect {
        status: status.ok_or_else(|| unsupported("statusCode", &code.to_string()))?,
        https: match written.scheme.as_deref() {
            None => None,
            Some("http") => Some(false),
            Some("https") => Some(true),
            Some(other) => return Err(unsupported("scheme", other)),
        },
        host: written.hostname.as_deref().map(host).transpose()?,
        port: written.port,
        path: written.path.as_ref().map(|path| path_change(path, matches)).transpose()?,
    })
}

fn path_change(written: &PathModifier, matches: &[Match]) -> Result<PathChange, Problem> {
    match (written.r#type.as_str(), matches) {
        ("ReplaceFullPath", _) => path(&written.replace_full_path).map(PathChange::Full),
        ("ReplacePrefixMatch", [Match { path: Path::Prefix(prefix), .. }]) => {
            let with = path(&written.replace_prefix_match)?;
            Ok(PathChange::Prefix { matched: prefix.clone(), with })
        }
        ("ReplacePrefixMatch", _) => Err(Reason::UnsupportedValue
            .with("ReplacePrefixMatch needs exactly one match, of the type PathPrefix")),
        (other, _) => Err(unsupported("type of path", other)),
    }
}

/// Validates a path. The CRDs allow any text, but the path becomes part of a request line or a
/// header.
fn path(text: &str) -> Result<String, Problem> {
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || "/-._~!$&'()*+,;=:@%".contains(*c);
    match text.chars().find(|c| !is_allowed(c)) {
        None => Ok(text.to_owned()),
        Some(other) => {
            Err(Reason::UnsupportedValue.with(format!("percent-encode {other:?} in {text:?}")))
        }
    }
}

/// Translates a mirror filter. Returns `None` if its backend is invalid, so that the rule is served
/// without the mirror.
fn mirror(written: &MirrorFilter, backends: &Backends<'_>) -> Option<Filter> {
    let Destination::Backend(key) = backends.destination(&written.backend_ref) else { return None };
    let fraction = match &written.fraction {
        Some(fraction) => (fraction.numerator, fraction.denominator.unwrap_or(100).max(1)),
        None => (written.percent.unwrap_or(100), 100),
    };
    let target = MirrorTarget::Backend(key);
    Some(Filter::Mirror(Box::new(Mirror { target, fraction, with_body: true, host: None })))
}

fn cors(written: &CorsFilter) -> Result<Cors, Problem> {
    let list =
        |all: &[String]| (!all.is_empty()).then(|| header_value(&all.join(", "))).transpose();
    Ok(Cors {
        dialect: CorsDialect::Gateway,
        origins: written.allow_origins.to_vec(),
        credentials: written.allow_credentials,
        methods: list(&written.allow_methods)?,
        headers: list(&written.allow_headers)?,
        expose: list(&written.expose_headers)?,
        max_age: written.max_age.unwrap_or(5),
    })
}
