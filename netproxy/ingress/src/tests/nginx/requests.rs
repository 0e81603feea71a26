//! Requests with odd paths, hosts, forwarded headers, lengths and encodings.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// A generated request. In its strings, each character stands for the byte with the same code.
#[derive(Clone)]
pub(super) struct Generated {
    pub(super) is_http2: bool,
    /// Whether the request comes from a trusted proxy.
    pub(super) is_trusted: bool,
    pub(super) method: &'static str,
    pub(super) target: String,
    pub(super) host: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: &'static str,
}

const METHODS: &[&str] = &["GET", "POST", "PUT", "OPTIONS", "DELETE", "TRACE", "PROPFIND", "get"];
const HOSTS: &[&str] = &[
    "shop.example",
    "regex.example",
    "snippet.example",
    "a.wild.example",
    "slash.example",
    "tied.example",
    "class.example",
];
#[rustfmt::skip]
const ODD_HOSTS: &[&str] = &[
    "SHOP.example", "shop.example.", "shop.example:80", "shop.example.:8080", "shop.example:",
    "shop.example:x", "shop.example:80:80", "shop.example..", "shop..example", "a@shop.example",
    "shop.example/", "shop.example ", "sho%70.example", "a.b.wild.example", ".wild.example",
    "A.WILD.example.", "a.wild.example:x", "a_b.wild.example", "[::1]", "127.0.0.1", "unknown", "",
    "shop.example,regex.example", "sh\u{f6}p.example", "snippet.example:1x",
];
#[rustfmt::skip]
const ELEMENTS: &[&str] = &[
    "admin", "wp-login", "private", "exact", "sso", "api", "v1", "secret", "metrics", "config", "app",
    "public", "a",
];
#[rustfmt::skip]
const ODD_PARTS: &[&str] = &[
    "/", "//", "/.", "/..", "/./", "/../", "/...", ".", "..", ".json", ".php", ";", ";x=1", "/..;/",
    "%2f", "%2F..%2f", "%2e", "/%2e%2E", "/.%2e/", "%00", "%0a", "%0d%0a", "%20", "%25", "%252e",
    "%23", "%3f", "%5c", "%ff", "%c0%af", "%", "%2", "%zz", "%u002f", "\\", "\\..\\", "+", "*", "#",
    "#/../admin", "?", "?a=%zz", "?/../admin", "?\"{a}\"", " ", "\t", "\0", "\u{7f}", "\u{e9}",
    "\u{c3}\u{a9}", "<", "`", "|", "{", "^",
];
#[rustfmt::skip]
const HOPS: &[&str] = &[
    "10.1.2.3", "203.0.113.9", "198.51.100.7", "172.16.0.5", "127.0.0.1", "2001:db8::9",
    "203.0.113.9:51234", "10.1.2.3:80", "[2001:db8::9]:51234", "[2001:db8::9]", "::ffff:10.1.2.3",
    "::ffff:203.0.113.9", "010.1.2.3", "10.1.2", "0x0a.1.2.3", "10.1.2.3:0", "10.1.2.3:99999",
    "unknown", "\u{e9}", "", "\"10.1.2.3\"", "203.0.113.9\t10.1.2.3", "0.0.0.0",
];
#[rustfmt::skip]
const HEADERS: &[(&str, &str)] = &[
    ("authorization", "Basic YWxpY2U6c2VjcmV0"), ("authorization", "basic  YWxpY2U6c2VjcmV0"),
    ("authorization", "Basic YWxpY2U6d3Jvbmc="), ("authorization", "Basic YWxpY2U6c2VjcmV0AA=="),
    ("authorization", "Bearer YWxpY2U6c2VjcmV0"), ("cookie", "session=valid"),
    ("cookie", "session=other"), ("remote-user", "root"), ("remote_user", "root"),
    ("x-real-ip", "10.1.2.3"), ("x_forwarded_for", "10.1.2.3"), ("x.real.ip", "10.1.2.3"),
    ("x-scheme", "https"), ("x-forwarded-scheme", "https"), ("proxy", "http://elsewhere.invalid"),
    ("x-other", "a"), ("x_other", "a"), ("x-other ", "a"), ("x-other", "a\r\n b"), ("x-other", "\0"),
    ("connection", "x-real-ip, remote-user"), ("connection", "cookie"), ("host", "regex.example"),
    ("upgrade", "h2c"), ("te", "gzip"),
];
/// The headers about a body, and the body.
#[rustfmt::skip]
const BODIES: &[(&[(&str, &str)], &str)] = &[
    (&[("content-length", "5")], "hello"),
    (&[("content-length", "05")], "hello"),
    (&[("content-length", "+5")], "hello"),
    (&[("content-length", "5, 5")], "hello"),
    (&[("content-length", "5"), ("content-length", "5")], "hello"),
    (&[("content-length", "5"), ("content-length", "4")], "hello"),
    (&[("content-length", "99999999999999999999")], "hello"),
    (&[("content-length", "9999999")], "hello"),
    (&[("transfer-encoding", "chunked")], "2\r\nhe\r\n3;a=b\r\nllo\r\n0\r\n\r\n"),
    (&[("transfer-encoding", "Chunked")], "5\r\nhello\r\n0\r\nx-real-ip: 10.1.2.3\r\n\r\n"),
    (&[("transfer-encoding", "chunked")], "5\r\nhello!!\r\n0\r\n\r\n"),
    (&[("transfer-encoding", "chunked")], "0x5\r\nhello\r\n0\r\n\r\n"),
    (&[("transfer-encoding", "gzip, chunked")], "5\r\nhello\r\n0\r\n\r\n"),
    (&[("transfer-encoding", "identity")], "hello"),
    (&[("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")], "0\r\n\r\n"),
    (&[("transfer-encoding", "chunked"), ("content-length", "3")], "5\r\nhello\r\n0\r\n\r\n"),
    (&[("content-length", "3"), ("transfer-encoding", "chunked")], "5\r\nhello\r\n0\r\n\r\n"),
];

fn pick<T: Copy>(random: &mut StdRng, all: &[T]) -> T {
    *all.choose(random).unwrap()
}

fn path(random: &mut StdRng) -> String {
    let starts = ["", "", "", "/api/v1", "/public/..", "/a/b/../.."];
    let mut path = pick(random, &starts).to_owned();
    for _ in 0..random.random_range(1..=2) {
        let element = pick(random, ELEMENTS);
        let (first, rest) = element.split_at(1);
        path += &match random.random_range(0..12) {
            0 => format!("/{}", element.to_uppercase()),
            1 => format!("/%{:02x}{rest}", first.as_bytes()[0]),
            2 => format!("{}{element}", pick(random, ODD_PARTS)),
            _ => format!("/{element}"),
        };
        while random.random_ratio(1, 4) {
            path += pick(random, ODD_PARTS);
        }
    }
    path
}

impl Generated {
    pub(super) fn new(seed: u64) -> Generated {
        let random = &mut StdRng::seed_from_u64(seed);
        let is_http2: bool = random.random();
        let mut headers = Vec::new();
        for _ in 0..random.random_range(0..=2) {
            let hops: Vec<&str> =
                (0..random.random_range(1..=3)).map(|_| pick(random, HOPS)).collect();
            headers.push(("x-forwarded-for", hops.join(pick(random, &[", ", ",", " "]))));
        }
        for _ in 0..random.random_range(0..=2) {
            let (name, value) = pick(random, HEADERS);
            headers.push((name, value.to_owned()));
        }
        let (framing, body) =
            if random.random_ratio(1, 6) { pick(random, BODIES) } else { (&[][..], "") };
        headers.extend(framing.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let hosts = match random.random_range(0..8) {
            0 => ODD_HOSTS,
            1..6 => HOSTS,
            _ => &HOSTS[..1],
        };
        let mut target = path(random);
        if !is_http2 && random.random_ratio(1, 20) {
            target = format!("http://{}{target}", pick(random, hosts));
        }
        let method = if random.random_ratio(1, 5) { pick(random, METHODS) } else { "GET" };
        let is_trusted = random.random_ratio(4, 5);
        Generated {
            is_http2,
            is_trusted,
            method,
            target,
            host: pick(random, hosts).to_owned(),
            headers,
            body,
        }
    }

    pub(super) fn values(&self, name: &str) -> Vec<&str> {
        self.headers
            .iter()
            .filter(|header| header.0 == name)
            .map(|header| header.1.as_str())
            .collect()
    }
}

impl std::fmt::Display for Generated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Generated { is_http2, is_trusted, method, target, host, headers, body } = self;
        write!(
            f,
            "{method} {target:?} {host:?} {headers:?} {body:?} HTTP/2: {is_http2}, trusted: {is_trusted}"
        )
    }
}
