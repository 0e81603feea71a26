//! What a request asks for, and how a pod gets it.

use std::sync::Arc;

use http::{
    HeaderMap, HeaderName, HeaderValue, Version, header, request::Parts, uri::PathAndQuery,
};

use crate::{
    escaping::RawTarget,
    forwarded::{Client, ConnectionOptions},
    spelling::Spelling,
};

/// Whether a content type is that of gRPC or gRPC-Web.
pub(crate) fn is_grpc(content_type: &HeaderValue) -> bool {
    content_type.as_bytes().trim_ascii().to_ascii_lowercase().starts_with(b"application/grpc")
}

/// The host that a request names, with its port.
pub(crate) fn host_of(head: &Parts) -> Option<&str> {
    if let Some(authority) = head.uri.authority() {
        return Some(authority.as_str()).filter(|host| is_host(host));
    }
    let mut named = head.headers.get_all(header::HOST).iter();
    let Some(host) = named.next() else {
        // Before HTTP/1.1 there was no such header. Rules for all hosts apply.
        return (head.version < Version::HTTP_11).then_some("");
    };
    let host = host.to_str().ok()?;
    (named.next().is_none() && is_host(host)).then_some(host)
}

fn is_host(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]%~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_valid) && is_plain(text)
}

/// Returns whether a host is unambiguous. An application might treat `shop.example:x` as
/// `shop.example`, although the request has bypassed that host's rules and restrictions.
fn is_plain(host: &str) -> bool {
    let name = without_port(host);
    let is_address = name.starts_with('[') && name.ends_with(']');
    is_address || !(name.contains(':') || name.contains("..") || name.starts_with('.'))
}

pub(crate) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// The head of a request as a pod gets it. The client's is not changed, so it can be sent again.
pub(crate) struct PodRequest<'a> {
    pub(crate) head: &'a Parts,
    pub(crate) host: &'a str,
    /// The protocol that the client wants to switch to.
    pub(crate) upgrade: Option<&'a HeaderValue>,
    pub(crate) spelling: &'a Arc<Spelling>,
    /// The client to describe in forwarded headers, or `None` if the headers are final.
    client: Option<&'a Client<'a>>,
    options: ConnectionOptions,
}

impl<'a> PodRequest<'a> {
    pub(crate) fn new(head: &'a Parts, host: &'a str, client: &'a Client<'a>) -> PodRequest<'a> {
        let options = ConnectionOptions::read(&head.headers);
        let switches = options.upgrade && head.version == Version::HTTP_11;
        let upgrade = switches.then(|| head.headers.get(header::UPGRADE)).flatten();
        // A pod that agreed to HTTP/2 would get requests that no rule has matched.
        let upgrade = upgrade.filter(|protocols| {
            let mut each = protocols.as_bytes().split(|byte| *byte == b',');
            !each.any(|protocol| protocol.trim_ascii().to_ascii_lowercase().starts_with(b"h2"))
        });
        let spelling = &client.connection.spelling;
        PodRequest { head, host, upgrade, spelling, client: Some(client), options }
    }

    /// Path and query.
    pub(crate) fn path(&self) -> &str {
        self.head.uri.path_and_query().map_or("/", PathAndQuery::as_str)
    }

    /// Path and query as the client has sent them, which may not be valid in a URI.
    pub(crate) fn raw_path(&self) -> &[u8] {
        self.head.extensions.get::<RawTarget>().map_or(self.path().as_bytes(), |raw| &raw.0)
    }

    /// The client's headers that pods get, without `Host`. Those of one name follow each other.
    pub(crate) fn passed_headers(&self) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
        self.head.headers.iter().filter(|(name, _)| {
            *name != header::HOST
                && *name != header::EXPECT
                && !self.options.is_hop_by_hop(name)
                && self.client.is_none_or(|client| client.may_send(name))
        })
    }

    /// Calls `add` for each header that tells pods about the client.
    pub(crate) fn added_headers(&self, add: impl FnMut(&'static str, &str)) {
        if let Some(client) = self.client {
            client.introduce(&self.head.headers, self.host, add);
        }
    }

    /// Returns the forwarded headers together with the added headers.
    pub(crate) fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::with_capacity(self.head.headers.len() + 8);
        for (name, value) in self.passed_headers() {
            headers.append(name, value.clone());
        }
        self.added_headers(|name, value| {
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                headers.insert(name, value);
            }
        });
        headers
    }
}

/// The mutable head of an upstream request. The client's `Connection` header has already been
/// removed, so it cannot strip headers that are added here.
#[derive(Clone)]
pub(crate) struct Outgoing {
    pub(crate) head: Parts,
    pub(crate) host: String,
    pub(crate) upgrade: Option<HeaderValue>,
    spelling: Arc<Spelling>,
}

impl Outgoing {
    pub(crate) fn new(request: &PodRequest<'_>) -> Outgoing {
        let (mut head, ()) = http::Request::new(()).into_parts();
        head.method = request.head.method.clone();
        head.uri = request.head.uri.clone();
        head.headers = request.headers();
        if let Some(raw) = request.head.extensions.get::<RawTarget>() {
            head.extensions.insert(raw.clone());
        }
        Outgoing {
            head,
            host: request.host.to_owned(),
            upgrade: request.upgrade.cloned(),
            spelling: request.spelling.clone(),
        }
    }

    /// Sets path and query, if they are valid.
    pub(crate) fn set_target(&mut self, target: &str) -> Option<()> {
        self.head.uri =
            target.parse::<PathAndQuery>().ok().filter(|_| target.starts_with('/'))?.into();
        self.head.extensions.clear();
        Some(())
    }

    /// Sets the host, if it is valid.
    pub(crate) fn set_host(&mut self, host: &str) -> Option<()> {
        is_host(host).then(|| host.clone_into(&mut self.host))
    }

    pub(crate) fn request(&self) -> PodRequest<'_> {
        let upgrade = self.upgrade.as_ref();
        let options = ConnectionOptions::default();
        PodRequest {
            head: &self.head,
            host: &self.host,
            upgrade,
            spelling: &self.spelling,
            client: None,
            options,
        }
    }
}

#[cfg(test)]
mod tests {
    use ipnet::IpNet;

    use super::*;
    use crate::forwarded::Connection;

    /// The headers for a pod, from those that came over a connection.
    fn forwarded(peer: &str, trusted: &[&str], sent: &[(&str, &str)]) -> String {
        let (mut head, ()) = http::Request::new(()).into_parts();
        for (name, value) in sent {
            head.headers.append(
                name.parse::<HeaderName>().unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
        }
        let trusted: Vec<IpNet> = trusted.iter().map(|range| range.parse().unwrap()).collect();
        let connection = Connection::new(peer.parse().unwrap(), 80, false, &trusted);
        let client = Client::identify(&head.headers, &connection, &trusted);
        let request = PodRequest::new(&head, "shop.example", &client);
        let passed = request.passed_headers();
        let mut lines: Vec<String> =
            passed.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        request.added_headers(|name, value| lines.push(format!("{name}: {value}")));
        lines.sort();
        lines.join("\n")
    }

    #[test]
    fn clients_cannot_pretend_to_be_others() {
        let sent = [
            ("x-forwarded-for", "1.2.3.4"),
            ("x-real-ip", "1.2.3.4"),
            ("x_real_ip", "1.2.3.4"),
            ("x.real.ip", "1.2.3.4"),
            ("x-scheme", "https"),
            ("x-original-forwarded-for", "1.2.3.4"),
            ("proxy", "http://elsewhere.invalid"),
            ("x_forwarded-for", "1.2.3.4"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-prefix", "/admin"),
            ("forwarded", "for=1.2.3.4"),
            ("connection", "x-real-ip, x-forwarded-for, authorization, x-hop"),
            ("authorization", "Bearer a"),
            ("x-hop", "1"),
            ("x-request-id", "7"),
        ];
        let headers = forwarded("::ffff:192.0.2.1", &["10.0.0.0/8"], &sent);
        let expected = "authorization: Bearer a\nx-forwarded-for: 192.0.2.1\n\
            x-forwarded-host: shop.example\nx-forwarded-port: 80\nx-forwarded-proto: http\n\
            x-forwarded-scheme: http\nx-real-ip: 192.0.2.1\nx-request-id: 7\nx-scheme: http";
        assert_eq!(headers, expected);
    }

    #[test]
    fn trusted_proxies_tell_who_the_client_is() {
        let sent = [
            ("x-forwarded-for", "6.6.6.6, 192.0.2.1, 10.0.0.2"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-port", "443"),
            ("x-real-ip", "6.6.6.6"),
            ("x_real_ip", "6.6.6.6"),
            ("x-request-id", "7"),
        ];
        let expected = "x-forwarded-for: 192.0.2.1, 10.0.0.2, 10.0.0.1\n\
            x-forwarded-host: shop.example\nx-forwarded-port: 443\nx-forwarded-proto: https\n\
            x-forwarded-scheme: https\nx-original-forwarded-for: 6.6.6.6, 192.0.2.1, 10.0.0.2\n\
            x-real-ip: 192.0.2.1\nx-request-id: 7\nx-scheme: https";
        assert_eq!(forwarded("10.0.0.1", &["10.0.0.0/8"], &sent), expected);
    }

    #[test]
    fn nothing_that_a_client_writes_makes_it_its_proxy() {
        let endless = ["10.0.0.2"; 40].join(",");
        for (lines, expected) in [
            (&["é, 203.0.113.9"][..], "203.0.113.9"),
            (&["10.0.0.7", "é,203.0.113.9"], "203.0.113.9"),
            (&["203.0.113.9:51234"], "203.0.113.9"),
            (&["[2001:db8::9]:51234, 10.0.0.2:80,"], "2001:db8::9"),
            (&["unknown"], "0.0.0.0"),
            (&["10.0.0.7, unknown, 10.0.0.2"], "0.0.0.0"),
            (&[&endless], "0.0.0.0"),
            (&[""], "10.0.0.1"),
        ] {
            let sent: Vec<_> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
            let headers = forwarded("10.0.0.1", &["10.0.0.0/8"], &sent);
            assert!(headers.contains(&format!("x-real-ip: {expected}\n")), "{headers}");
            assert!(headers.starts_with(&format!("x-forwarded-for: {expected}")), "{headers}");
        }
    }
}
