//! Connections to HTTPS servers outside of the cluster, directly or through the proxy in
//! `HTTPS_PROXY`, with exceptions in `NO_PROXY` by the rules of Go programs.

use http::Uri;
use hyper_util::{
    client::{
        legacy::connect::{HttpConnector, proxy::Tunnel},
        proxy::matcher::Matcher,
    },
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower::ServiceExt;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Direct(tower::BoxError),
    #[error("unsupported scheme of the proxy {0}: use http")]
    Scheme(Uri),
    #[error("through the proxy {proxy}")]
    Proxy { proxy: Uri, source: tower::BoxError },
}

pub struct Proxies(Matcher);

impl Proxies {
    /// Reads the environment variables.
    pub fn from_env() -> Proxies {
        let first = |names: [&str; 2]| {
            let values = names.into_iter().filter_map(|name| std::env::var(name).ok());
            values.into_iter().find(|value| !value.is_empty()).unwrap_or_default()
        };
        let https = first(["HTTPS_PROXY", "https_proxy"]);
        Proxies::new(&https, &first(["NO_PROXY", "no_proxy"]))
    }

    fn new(https: &str, no: &str) -> Proxies {
        Proxies(Matcher::builder().https(https).no(no).build_lossy())
    }

    /// Connects to the host of an `https` URL.
    pub async fn connect(&self, uri: &Uri) -> Result<TcpStream, Error> {
        if let Some(connected) = self.tunnel(uri).await {
            return connected;
        }
        let connected = direct().oneshot(uri.clone()).await;
        connected.map(TokioIo::into_inner).map_err(|error| Error::Direct(error.into()))
    }

    /// Connects through the proxy. Returns `None` if no proxy applies to the host.
    pub async fn tunnel(&self, uri: &Uri) -> Option<Result<TcpStream, Error>> {
        let is_local = is_local(uri.host().unwrap_or_default());
        let proxy = if is_local { None } else { self.0.intercept(uri) }?;
        if proxy.uri().scheme_str() != Some("http") {
            return Some(Err(Error::Scheme(proxy.uri().clone())));
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), direct());
        if let Some(auth) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(auth.clone());
        }
        let through = |source| Error::Proxy { proxy: proxy.uri().clone(), source };
        let connected = tunnel.oneshot(uri.clone()).await;
        Some(connected.map(TokioIo::into_inner).map_err(|error| through(error.into())))
    }
}

fn direct() -> HttpConnector {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    direct
}

/// Whether a host is local; local hosts are never reached through a proxy.
fn is_local(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let address = bare.parse::<std::net::IpAddr>();
    address.map_or_else(|_| bare.eq_ignore_ascii_case("localhost"), |address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn connections_use_the_configured_proxy() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxies = Proxies::new(&format!("http://jane:secret@{address}"), "");
        let uri: Uri = "https://issuer.example/keys".parse().unwrap();
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            // As in TLS, the client speaks first.
            let mut hello = [0; 5];
            stream.read_exact(&mut hello).await.unwrap();
            stream.write_all(&hello).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let client = async {
            let mut stream = proxies.connect(&uri).await.unwrap();
            stream.write_all(b"hello").await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let (request, answer) = tokio::join!(proxy, client);
        assert_eq!(answer, "hello");
        assert!(request.starts_with("CONNECT issuer.example:443 HTTP/1.1\r\n"), "{request}");
        let authorization = "proxy-authorization: basic amfuztpzzwnyzxq=";
        assert!(request.to_lowercase().contains(authorization), "{request}");
    }

    #[tokio::test]
    async fn no_proxy_and_local_hosts_bypass_the_proxy() {
        let proxies = Proxies::new("http://proxy.example:3128", "corp.example,10.0.0.0/8");
        for (host, through) in [
            ("issuer.example", true),
            ("login.corp.example", false),
            ("corp.example", false),
            ("notcorp.example", true),
            ("10.1.2.3", false),
            ("192.0.2.1", true),
        ] {
            let uri: Uri = format!("https://{host}/").parse().unwrap();
            assert_eq!(proxies.0.intercept(&uri).is_some(), through, "{host}");
        }
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let local = format!("https://{}/", listener.local_addr().unwrap());
        assert!(proxies.connect(&local.parse().unwrap()).await.is_ok());
    }
}
