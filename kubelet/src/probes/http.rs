//! HTTP GET requests of probes and hooks.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Empty, Limited};
use kontiki_base::{http1::send_once, tls};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::{Instant, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{error::ProbeError, target::HttpTarget};

/// Longest response body that is read, as in Kubernetes.
const BODY_MAX: usize = 10 << 10;

/// Most redirects that are followed, as in Kubernetes.
const REDIRECTS_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    /// The beginning of its body.
    pub body: String,
    location: Option<String>,
}

impl Reply {
    /// Whether it is a redirect to another host, which probes do not follow.
    pub fn is_unfollowed_redirect(&self) -> bool {
        self.status >= 300
    }
}

/// Sends a probe. Statuses from 200 to 399 are a success. The errors are those of Kubernetes.
pub async fn probe(target: &HttpTarget, limit: Duration) -> Result<Reply, ProbeError> {
    let reply = get_following_redirects(target, limit).await?;
    match reply.status {
        200..=399 => Ok(reply),
        status => Err(ProbeError::Failed(format!("HTTP probe failed with statuscode: {status}"))),
    }
}

/// Sends a GET request and follows redirects on the same host. Any status is accepted.
pub async fn get_following_redirects(
    target: &HttpTarget,
    limit: Duration,
) -> Result<Reply, ProbeError> {
    let deadline = Instant::now().checked_add(limit);
    let mut target = target.clone();
    for _ in 0..REDIRECTS_MAX {
        let url = target.url();
        let of_url = |problem: String| format!("Get {url:?}: {problem}");
        let response = match deadline {
            Some(deadline) => timeout_at(deadline, get(&target)).await,
            None => Ok(get(&target).await),
        };
        let reply = match response {
            Ok(Ok(reply)) => reply,
            Ok(Err(problem)) => return Err(problem.map(of_url)),
            Err(_) => {
                let problem = "context deadline exceeded (Client.Timeout exceeded while awaiting \
                               headers)";
                return Err(ProbeError::Failed(of_url(problem.to_owned())));
            }
        };
        let location = reply.location.as_deref().filter(|_| is_redirect(reply.status));
        match location.and_then(|location| target.redirected(location)) {
            Some(next) => target = next,
            None => return Ok(reply),
        }
    }
    let problem = format!("stopped after {REDIRECTS_MAX} redirects");
    Err(ProbeError::Failed(format!("Get {:?}: {problem}", target.url())))
}

fn is_redirect(status: u16) -> bool {
    matches!(status, 301 | 302 | 303 | 307 | 308)
}

async fn get(target: &HttpTarget) -> Result<Reply, ProbeError> {
    let stream = TcpStream::connect(&target.address).await.map_err(|error| {
        let message = format!("dial tcp {}: {}", target.address, words(&error));
        ProbeError::from_connect(&error, message)
    })?;
    let reply = if target.tls {
        let stream = connect_tls(stream, &target.address)
            .await
            .map_err(|error| ProbeError::Failed(error.to_string()))?;
        send(stream, target).await
    } else {
        send(stream, target).await
    };
    reply.map_err(|error| ProbeError::Failed(error.to_string()))
}

/// An I/O error as Go prints it.
fn words(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        _ => error.to_string(),
    }
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    target: &HttpTarget,
) -> Result<Reply, Box<dyn std::error::Error + Send + Sync>> {
    let mut request = Request::get(&target.path);
    let has = |name: &str| target.headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
    for (name, default) in
        [("host", target.address.as_str()), ("user-agent", "kube-probe/1.36"), ("accept", "*/*")]
    {
        if !has(name) {
            request = request.header(name, default);
        }
    }
    for (name, value) in &target.headers {
        request = request.header(name, value.as_bytes());
    }
    let request = request.header(header::CONNECTION, "close").body(Empty::<Bytes>::new())?;
    let response = send_once(stream, request).await?;
    let status = response.status().as_u16();
    let location = response.headers().get(header::LOCATION);
    let location = location.and_then(|location| location.to_str().ok()).map(str::to_owned);
    let body = Limited::new(response.into_body(), BODY_MAX).collect().await;
    let bytes = body.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&bytes).into_owned();
    Ok(Reply { status, body, location })
}

async fn connect_tls(stream: TcpStream, address: &str) -> io::Result<TlsStream<TcpStream>> {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let config = tls::insecure::client_config().map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// A server that redirects `/N` to `/N-1` and `/away` to another host, and returns 503 for
    /// `/starting`.
    async fn serve(listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(stream);
            let (mut line, mut rest) = (String::new(), String::new());
            stream.read_line(&mut line).await.unwrap();
            while stream.read_line(&mut rest).await.unwrap() > 2 {}
            let path = line.split(' ').nth(1).unwrap();
            let head = match path.trim_start_matches('/').parse::<u32>() {
                Ok(0) => "200 OK".to_owned(),
                Ok(left) => format!("302 Found\r\nlocation: {}", left - 1),
                Err(_) if path == "/away" => "302 Found\r\nlocation: http://localhost/0".to_owned(),
                Err(_) if path == "/app" => "302 Found\r\nlocation: /starting".to_owned(),
                Err(_) if path == "/nowhere" => "302 Found".to_owned(),
                Err(_) => "503 Service Unavailable".to_owned(),
            };
            let response = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n");
            stream.get_mut().write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_same_host() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let asking = async {
            for (path, expected) in [
                ("/0", "200"),
                ("/9", "200"),
                ("/10", "stopped after 10 redirects"),
                ("/app", "HTTP probe failed with statuscode: 503"),
                ("/away", "302"),
                ("/nowhere", "302"),
            ] {
                let (address, path) = (address.clone(), path.to_owned());
                let target = HttpTarget { tls: false, address, path, headers: Vec::new() };
                let seen = match probe(&target, Duration::from_secs(20)).await {
                    Ok(reply) => reply.status.to_string(),
                    Err(problem) => problem.message().to_owned(),
                };
                assert!(seen.ends_with(expected), "{}: {seen}", target.path);
            }
        };
        tokio::select! { biased;
            () = asking => {}
            () = serve(listener) => {}
        }
    }
}
