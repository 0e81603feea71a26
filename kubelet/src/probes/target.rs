//! The targets of probes and hooks. Pure.

use std::net::IpAddr;

use k8s_openapi::{
    api::core::v1::{Container, GRPCAction, HTTPGetAction, TCPSocketAction},
    apimachinery::pkg::util::intstr::IntOrString,
};
use url::{Position, Url};

/// The target of an HTTP GET request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpTarget {
    /// Whether to use TLS. Certificates are not verified, as in Kubernetes.
    pub tls: bool,
    /// `HOST:PORT` to connect to.
    pub address: String,
    /// Path with query.
    pub path: String,
    /// Headers, which may include `Host`.
    pub headers: Vec<(String, String)>,
}

impl HttpTarget {
    pub fn url(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}{}", self.address, self.path)
    }

    /// The target of a redirect, unless it is another host. A `Host` header is kept only for
    /// relative redirects.
    pub fn redirected(&self, location: &str) -> Option<HttpTarget> {
        let own = Url::parse(&self.url()).ok()?;
        let next = own.join(location).ok()?;
        let host = next.host_str().filter(|host| Some(*host) == own.host_str())?;
        let tls = match next.scheme() {
            "http" => false,
            "https" => true,
            _ => return None,
        };
        let mut headers = self.headers.clone();
        if Url::parse(location).is_ok() {
            headers.retain(|(name, _)| !name.eq_ignore_ascii_case("host"));
        }
        Some(HttpTarget {
            tls,
            address: format!("{host}:{}", next.port_or_known_default()?),
            path: next[Position::BeforePath..Position::AfterQuery].to_owned(),
            headers,
        })
    }
}

pub fn http(get: &HTTPGetAction, container: &Container, pod: IpAddr) -> Result<HttpTarget, String> {
    let port = port(&get.port, container)?;
    let path = get.path.clone().unwrap_or_default();
    let headers = get.http_headers.iter().flatten();
    Ok(HttpTarget {
        tls: get.scheme.as_deref() == Some("HTTPS"),
        address: address(get.host.as_deref(), pod, port),
        path: if path.starts_with('/') { path } else { format!("/{path}") },
        headers: headers.map(|header| (header.name.clone(), header.value.clone())).collect(),
    })
}

/// The address of a `tcpSocket`.
pub fn tcp(tcp: &TCPSocketAction, container: &Container, pod: IpAddr) -> Result<String, String> {
    Ok(address(tcp.host.as_deref(), pod, port(&tcp.port, container)?))
}

pub fn grpc(action: &GRPCAction, pod: IpAddr) -> Result<String, String> {
    let port = u16::try_from(action.port).map_err(|_| format!("invalid port: {}", action.port))?;
    Ok(address(None, pod, port))
}

fn address(host: Option<&str>, pod: IpAddr, port: u16) -> String {
    match host.filter(|host| !host.is_empty()) {
        Some(host) if host.contains(':') => format!("[{host}]:{port}"),
        Some(host) => format!("{host}:{port}"),
        None => std::net::SocketAddr::new(pod, port).to_string(),
    }
}

fn port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => container
            .ports
            .iter()
            .flatten()
            .find(|port| port.name.as_deref() == Some(name))
            .map(|port| port.container_port)
            .or_else(|| name.parse().ok()),
    };
    number
        .and_then(|number| u16::try_from(number).ok())
        .filter(|number| *number > 0)
        .ok_or_else(|| format!("couldn't find port: {port:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_to_other_hosts_are_not_followed() {
        let target = |tls: bool, address: &str, path: &str| HttpTarget {
            tls,
            address: address.to_owned(),
            path: path.to_owned(),
            headers: vec![("Host".to_owned(), "web".to_owned())],
        };
        let (own, own6) =
            (target(false, "10.42.0.2:8080", "/a/b?c"), target(false, "[fd42::2]:80", "/"));
        for (from, location, expected) in [
            (&own, "/app/?x=1#top", "http://10.42.0.2:8080/app/?x=1 web"),
            (&own, "c", "http://10.42.0.2:8080/a/c web"),
            (&own, "https://10.42.0.2/", "https://10.42.0.2:443/ -"),
            (&own, "http://10.42.0.2:9090/x", "http://10.42.0.2:9090/x -"),
            (&own, "http://web/x", "elsewhere"),
            (&own, "//10.42.0.3:8080/x", "elsewhere"),
            (&own, "ftp://10.42.0.2/x", "elsewhere"),
            (&own6, "https://[fd42::2]:8443", "https://[fd42::2]:8443/ -"),
        ] {
            let seen = from.redirected(location).map_or("elsewhere".to_owned(), |next| {
                let host = next.headers.first().map_or("-", |(_, host)| host);
                format!("{} {host}", next.url())
            });
            assert_eq!(seen, expected, "{location}");
        }
    }
}
