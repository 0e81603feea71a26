//! The web UI: static files in the binary. The page is a client of the ordinary API, with the
//! rights of its user; nothing here knows the cluster.
//!
//! ```text
//! static/main.js   signs in, then shows the view of the address
//!   views/         one file for each page, and for each tab of an object
//!   widgets/       elements, tables, dialogs
//!   model/         pure functions: health of objects, YAML, quantities, text of logs
//!   api/           requests, list and watch, discovery, the session
//! ```
//!
//! The files are ES modules that browsers run as they are. Text becomes part of the page as text
//! nodes only; the content security policy makes browsers refuse markup from strings.

mod files;

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};

/// The path below which the files are served.
pub const PREFIX: &str = "/ui/";

/// Headers of every response.
const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // Revalidated at every load, so that an upgrade shows at once.
    ("cache-control", "no-cache"),
];

/// The response to a request for [`PREFIX`], with or without its last slash, or a path below.
pub fn respond<B>(request: &Request<B>) -> Response<Bytes> {
    let mut response = find(request);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn find<B>(request: &Request<B>) -> Response<Bytes> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return empty(StatusCode::METHOD_NOT_ALLOWED, header::ALLOW, "GET, HEAD");
    }
    let Some(name) = request.uri().path().strip_prefix(PREFIX) else {
        return empty(StatusCode::FOUND, header::LOCATION, PREFIX);
    };
    let Some(file) = files::find(if name.is_empty() { "index.html" } else { name }) else {
        let text = b"no such file; the web UI is at /ui/\n";
        return typed(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", text);
    };
    let tag = entity_tag(file.contents);
    let mut response = if request.headers().get(header::IF_NONE_MATCH) == Some(&tag) {
        typed(StatusCode::NOT_MODIFIED, file.media_type(), b"")
    } else {
        typed(StatusCode::OK, file.media_type(), file.contents)
    };
    response.headers_mut().insert(header::ETAG, tag);
    response
}

fn entity_tag(contents: &[u8]) -> HeaderValue {
    let mut hasher = DefaultHasher::new();
    contents.hash(&mut hasher);
    let tag = format!("\"{:016x}\"", hasher.finish());
    HeaderValue::try_from(tag).expect("quotes and digits are valid in a header")
}

fn typed(code: StatusCode, media_type: &'static str, body: &'static [u8]) -> Response<Bytes> {
    empty(code, header::CONTENT_TYPE, media_type).map(|_| Bytes::from_static(body))
}

fn empty(code: StatusCode, name: HeaderName, value: &'static str) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = code;
    response.headers_mut().insert(name, HeaderValue::from_static(value));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_response_has_the_security_policy() {
        for (method, path, code, name, value) in [
            ("GET", "/ui/", 200, "content-type", "text/html; charset=utf-8"),
            ("HEAD", "/ui/main.js?v=1", 200, "content-type", "text/javascript; charset=utf-8"),
            ("GET", "/ui", 302, "location", "/ui/"),
            ("GET", "/ui/../Cargo.toml", 404, "content-type", "text/plain; charset=utf-8"),
            ("POST", "/ui/", 405, "allow", "GET, HEAD"),
        ] {
            let response = respond(&Request::builder().method(method).uri(path).body(()).unwrap());
            assert_eq!(response.status(), code, "{path}");
            assert_eq!(response.headers()[name], value, "{path}");
            let policy = response.headers()["content-security-policy"].to_str().unwrap();
            assert!(policy.starts_with("default-src 'none'"), "{path}");
        }
    }

    #[test]
    fn only_an_unchanged_file_is_not_sent_again() {
        let first = respond(&Request::get("/ui/").body(()).unwrap());
        for (path, code) in [("/ui/", 304), ("/ui/main.js", 200)] {
            let request = Request::get(path).header("if-none-match", &first.headers()["etag"]);
            let response = respond(&request.body(()).unwrap());
            assert_eq!(response.status(), code);
            assert_eq!(response.body().is_empty(), code == 304);
        }
    }
}
