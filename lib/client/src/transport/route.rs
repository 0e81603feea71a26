//! Routes to servers that are not reached directly or have a certificate of another CA, as
//! kubeconfigs describe them.

use http::{HeaderMap, Uri};
use hyper_util::{
    client::{
        legacy::connect::{
            HttpConnector,
            proxy::{SocksV5, Tunnel},
        },
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use kontiki_base::tls;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::Service;

use super::BoxError;

/// How to reach a server. The default is directly.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// Prefix of every path: empty, or `/...` without a trailing slash.
    pub path: String,
    /// The name to verify in the certificate, if not the host.
    pub server_name: Option<String>,
    /// Whether to accept any certificate.
    pub unverified: bool,
    pub proxy: Option<Proxy>,
    /// Headers of every request, such as for impersonation.
    pub headers: HeaderMap,
}

/// An HTTP or SOCKS5 proxy.
#[derive(Clone, Debug)]
pub struct Proxy(Intercept);

impl Proxy {
    /// Reads `SCHEME://[USER:PASSWORD@]HOST[:PORT]`; the scheme is `http` or `socks5`.
    pub fn parse(url: &str) -> Option<Proxy> {
        let scheme = Uri::try_from(url).ok()?.scheme_str()?.to_owned();
        if !["http", "socks5", "socks5h"].contains(&scheme.as_str()) {
            return None;
        }
        let any = Uri::from_static("https://server");
        Matcher::builder().all(url).build_lossy().intercept(&any).map(Proxy)
    }

    /// A connection to a server through the proxy.
    pub async fn connect(&self, target: Uri) -> Result<TcpStream, BoxError> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let proxy = self.0.uri().clone();
        let stream: TokioIo<TcpStream> = if proxy.scheme_str() == Some("http") {
            let mut tunnel = Tunnel::new(proxy, connector);
            if let Some(authorization) = self.0.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            tunnel.call(target).await?
        } else {
            let mut socks = SocksV5::new(proxy, connector);
            if let Some((user, password)) = self.0.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            socks.call(target).await?
        };
        Ok(stream.into_inner())
    }
}

impl Route {
    /// Whether this is the default.
    pub(super) fn is_direct(&self) -> bool {
        let Route { path, server_name, unverified, proxy, headers } = self;
        path.is_empty()
            && server_name.is_none()
            && !unverified
            && proxy.is_none()
            && headers.is_empty()
    }

    pub(super) fn configure(&self, mut config: ClientConfig) -> ClientConfig {
        if self.unverified {
            tls::insecure::skip_verification(&mut config);
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_and_socks_proxies_are_accepted() {
        for url in ["http://10.0.0.1:3128", "http://a:b@proxy.example", "socks5://localhost:1080"] {
            assert!(Proxy::parse(url).is_some(), "{url}");
        }
        for url in ["https://proxy.example", "proxy.example:3128", "ftp://a", "http://", ""] {
            assert!(Proxy::parse(url).is_none(), "{url}");
        }
    }

    #[test]
    fn debug_output_hides_the_proxy_password() {
        let proxy = Proxy::parse("http://me:secret@proxy.example:3128").unwrap();
        assert!(!format!("{proxy:?}").contains("secret"));
    }
}
