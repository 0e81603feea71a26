//! Tests of the HTTPS server over real sockets.

use std::{io::ErrorKind, time::Duration};

use http::{Method, StatusCode, Version, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::Notify,
    time::{self, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::*;
use crate::{
    pki::{Authority, CertificateRequest, Usage},
    tasks::TaskKind,
    tls::{self, ClientCertificates, Identity, Roots},
};

const SOON: Duration = Duration::from_secs(10);
/// The first bytes of a client of HTTP/2, with its empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Returns a short frame of HTTP/2 for the first stream.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, 1], payload].concat()
}

/// A service with a path for each test.
#[derive(Default)]
struct Paths {
    held: Notify,
    release: Notify,
}

impl Serve for Paths {
    type Connection = Peer;
    type Body = Full<Bytes>;

    fn connected(&self, peer: Peer) -> Peer {
        peer
    }

    async fn handle(
        self: Arc<Self>,
        peer: Peer,
        mut request: Request<RequestBody>,
    ) -> Response<Full<Bytes>> {
        peer.introduce(request.extensions_mut());
        let text = match request.uri().path() {
            "/headers" => request.headers().len().to_string(),
            "/hold" => {
                self.held.notify_one();
                self.release.notified().await;
                "released".to_owned()
            }
            "/numbers" => numbers(),
            "/peer" => {
                let address = request.extensions().get::<PeerAddress>().map(|peer| peer.0.ip());
                let shown = request.extensions().get::<PeerCertificates>();
                format!("{address:?} {}", shown.map_or(0, |chain| chain.0.len()))
            }
            "/read" => request.into_body().collect().await.unwrap().to_bytes().len().to_string(),
            _ => "not read".to_owned(),
        };
        Response::new(Full::new(text.into()))
    }
}

/// More than a socket's buffers hold.
fn numbers() -> String {
    (0..1_000_000).map(|number| number.to_string() + " ").collect()
}

struct Port {
    address: SocketAddr,
    authority: Authority,
    paths: Arc<Paths>,
    tasks: Tasks,
}

async fn serve(set: impl FnOnce(&mut Options)) -> Port {
    let authority = Authority::generate("ours").unwrap();
    let names = vec!["server".to_owned()];
    let request = CertificateRequest::serving("s1", names, vec![], Usage::Server);
    let identity = authority.issue(&request).unwrap();
    let roots = Roots { pem: authority.certificate_pem.clone() };
    let alpn: [&[u8]; 2] = [b"h2", b"http/1.1"];
    let config =
        tls::server_config(&identity, &roots, ClientCertificates::Requested, &alpn).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut options = Options::new(Limits::new(TaskKind::logged("test connection"), 100));
    set(&mut options);
    let (paths, tasks) = (Arc::new(Paths::default()), Tasks::new());
    let service = Service::new(options, paths.clone());
    let kind = TaskKind::vital("test listener");
    tasks.spawn_infallible(kind, service.run(listener, config, tasks.clone()));
    Port { address, authority, paths, tasks }
}

impl Port {
    async fn connect(&self, identity: Option<&Identity>, alpn: &[u8]) -> TlsStream<TcpStream> {
        self.secure(TcpStream::connect(self.address).await.unwrap(), identity, alpn).await
    }

    async fn secure(
        &self,
        stream: TcpStream,
        identity: Option<&Identity>,
        alpn: &[u8],
    ) -> TlsStream<TcpStream> {
        let roots = Roots { pem: self.authority.certificate_pem.clone() };
        let config = tls::client_config(&roots, identity, &[alpn]).unwrap();
        let name = ServerName::try_from("server").unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
    }

    async fn http1(&self) -> http1::SendRequest<Full<Bytes>> {
        let stream = TokioIo::new(self.connect(None, b"http/1.1").await);
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        self.drive(connection);
        sender
    }

    async fn http2(&self, identity: Option<&Identity>) -> http2::SendRequest<Full<Bytes>> {
        let stream = TokioIo::new(self.connect(identity, b"h2").await);
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).max_header_list_size(2 << 20);
        let (sender, connection) = builder.handshake(stream).await.unwrap();
        self.drive(connection);
        sender
    }

    fn drive<F: Future<Output = hyper::Result<()>> + Send + 'static>(&self, connection: F) {
        // Not one of the server's tasks: a client goes on when the server stops.
        Tasks::new().spawn_infallible(TaskKind::logged("test client"), async move {
            let _ = connection.await;
        });
    }
}

/// Advances the clock. It is paused only for that, because sockets need real time.
async fn pass(seconds: u64) {
    time::pause();
    time::advance(Duration::from_secs(seconds)).await;
    time::resume();
}

fn request(method: Method, path: &str, body: usize) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(vec![b'x'; body].into()));
    *request.method_mut() = method;
    *request.uri_mut() = format!("https://server{path}").parse().unwrap();
    request.headers_mut().insert(header::HOST, "server".parse().unwrap());
    request
}

fn get(path: &str) -> Request<Full<Bytes>> {
    request(Method::GET, path, 0)
}

async fn text(response: Response<hyper::body::Incoming>) -> String {
    assert_eq!(response.status(), StatusCode::OK);
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

#[tokio::test]
async fn a_thousand_impersonated_groups_are_accepted() {
    let port = serve(|_| {}).await;
    let mut wide = get("/headers");
    for group in 0..1_015 {
        let value = format!("{group}-{}", "x".repeat(500)).parse().unwrap();
        wide.headers_mut().append("impersonate-group", value);
    }
    let sent = wide.headers().len();
    let response = port.http1().await.send_request(wide.clone()).await.unwrap();
    assert_eq!(text(response).await, sent.to_string());
    wide.headers_mut().remove(header::HOST);
    let response = port.http2(None).await.send_request(wide).await.unwrap();
    assert_eq!(response.version(), Version::HTTP_2);
    assert_eq!(text(response).await, (sent - 1).to_string());
}

#[tokio::test]
async fn requests_have_the_address_and_certificates_of_their_connection() {
    let port = serve(|_| {}).await;
    let response = port.http1().await.send_request(get("/peer")).await.unwrap();
    assert_eq!(text(response).await, "Some(127.0.0.1) 0");
    let foreign = Authority::generate("elsewhere").unwrap();
    let jane = foreign.issue(&CertificateRequest::client("jane", None)).unwrap();
    let response = port.http2(Some(&jane)).await.send_request(get("/peer")).await.unwrap();
    assert_eq!(text(response).await, "Some(127.0.0.1) 2");
}

#[tokio::test]
async fn idle_connection_is_kept_for_90_seconds() {
    let port = serve(|_| {}).await;
    let mut sender = port.http1().await;
    for seconds in [0, 80, 80] {
        pass(seconds).await;
        text(sender.send_request(get("/")).await.unwrap()).await;
        sender.ready().await.unwrap();
    }
    pass(95).await;
    assert!(sender.ready().await.is_err() || sender.send_request(get("/")).await.is_err());
}

#[tokio::test]
async fn silent_client_is_disconnected() {
    let port = serve(|_| {}).await;
    for alpn in [&b"h2"[..], b"http/1.1"] {
        let mut stream = port.connect(None, alpn).await;
        // HTTP/2 servers send their settings first.
        let _ = timeout(Duration::from_millis(100), stream.read_exact(&mut [0; 1024])).await;
        pass(35).await;
        let ended = timeout(SOON, stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "it is still there");
    }
    let mut stream = TcpStream::connect(port.address).await.unwrap();
    assert!(timeout(Duration::from_millis(100), stream.read(&mut [0])).await.is_err());
    pass(11).await;
    let ended = timeout(SOON, stream.read(&mut [0])).await;
    assert_eq!(ended.expect("a client without a handshake is let go").unwrap(), 0);
}

#[tokio::test]
async fn early_response_drains_the_body_or_closes_the_connection() {
    let port = serve(|_| {}).await;
    let mut sender = port.http1().await;
    for body in [10, 200 << 10] {
        let response = sender.send_request(request(Method::POST, "/early", body)).await.unwrap();
        assert_eq!(response.headers().get(header::CONNECTION), None);
        assert_eq!(text(response).await, "not read");
        sender.ready().await.unwrap();
    }
    let response = sender.send_request(request(Method::POST, "/read", 1 << 20)).await.unwrap();
    assert_eq!(text(response).await, (1 << 20).to_string());

    // Send only the request head, like a client that sends its body in a separate packet.
    let mut stream = port.connect(None, b"http/1.1").await;
    let head = "POST /early HTTP/1.1\r\nHost: server\r\nContent-Length: 5000000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = String::new();
    match stream.read_to_string(&mut answer).await {
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => panic!("{error}"),
        _ => {}
    }
    assert!(answer.contains("connection: close\r\n"), "{answer}");
}

#[tokio::test]
async fn shutdown_waits_for_requests_up_to_a_limit() {
    let port = serve(|options| options.drain_max = Duration::from_millis(300)).await;
    let (mut first, mut second) = (port.http2(None).await, port.http1().await);
    let (first, second) = (first.send_request(get("/hold")), second.send_request(get("/hold")));
    let stop = async {
        port.paths.held.notified().await;
        port.paths.held.notified().await;
        let stopping = port.tasks.stop();
        port.paths.release.notify_one();
        timeout(Duration::from_secs(5), stopping).await.expect("it stops");
    };
    let (first, second, ()) = tokio::join!(first, second, stop);
    let answered = [first.is_ok(), second.is_ok()];
    assert_eq!(answered.iter().filter(|answered| **answered).count(), 1, "{answered:?}");
    assert!(TcpStream::connect(port.address).await.is_err());
}

#[tokio::test]
async fn connection_is_closed_before_its_client_certificate_expires() {
    let port = serve(|_| {}).await;
    let mut certificate = CertificateRequest::client("jane", None);
    certificate.lifetime = Duration::from_secs(600);
    let jane = port.authority.issue(&certificate).unwrap();
    let mut sender = port.http2(Some(&jane)).await;
    for seconds in [0, 500] {
        pass(seconds).await;
        text(sender.send_request(get("/")).await.unwrap()).await;
    }
    pass(50).await;
    let closed = async { while sender.send_request(get("/")).await.is_ok() {} };
    timeout(SOON, closed).await.expect("the client is asked to reconnect");
}

#[tokio::test]
async fn connections_above_the_limit_wait() {
    let port = serve(|options| options.limits.connections_max = 1).await;
    let mut first = port.http1().await;
    text(first.send_request(get("/")).await.unwrap()).await;
    let waiting = async {
        let mut second = port.http1().await;
        text(second.send_request(get("/")).await.unwrap()).await
    };
    let mut waiting = std::pin::pin!(waiting);
    assert!(timeout(Duration::from_millis(100), waiting.as_mut()).await.is_err());
    drop(first);
    assert_eq!(waiting.await, "not read");
}

#[tokio::test]
async fn large_responses_of_one_connection_are_whole_despite_a_shutdown() {
    let port = serve(|options| options.drain_max = 6 * SOON).await;
    let mut sender = port.http2(None).await;
    let requests = [(); 3].map(|()| sender.send_request(get("/numbers")));
    let responses = futures::future::try_join_all(requests).await.unwrap();
    let texts = futures::future::join_all(responses.into_iter().map(text));
    let ((), texts) = tokio::join!(port.tasks.stop(), texts);
    assert!(texts == [(); 3].map(|()| numbers()));
}

#[tokio::test]
async fn frames_that_cross_the_end_of_a_connection_cause_no_reset() {
    const PING: u8 = 6;
    let port = serve(|_| {}).await;
    let mut stream = port.connect(None, b"h2").await;
    let client = async move {
        stream.write_all(PREFACE).await.unwrap();
        let mut head = [0; 9];
        while stream.read_exact(&mut head).await.is_ok() {
            let mut payload = vec![0; head[2].into()];
            stream.read_exact(&mut payload).await.unwrap();
            if head[3] == PING {
                head[4] = 1;
                stream.write_all(&[&head[..], &payload].concat()).await.unwrap();
            }
        }
        // A closed socket would take the first frame, and make the second one fail.
        for _ in 0..2 {
            time::sleep(Duration::from_millis(10)).await;
            stream.write_all(&frame(0, 0, b"late")).await.unwrap();
        }
    };
    tokio::join!(port.tasks.stop(), client);
}

#[tokio::test]
async fn handshake_that_is_under_way_at_a_shutdown_gets_its_first_answer() {
    let port = serve(|_| {}).await;
    let stream = TcpStream::connect(port.address).await.unwrap();
    // Connections are accepted in order, so the server has the first one after this.
    drop(port.connect(None, b"h2").await);
    let client = async {
        time::sleep(Duration::from_millis(10)).await;
        let mut stream = port.secure(stream, None, b"h2").await;
        stream.write_all(PREFACE).await.unwrap();
        stream.read_exact(&mut [0; 9]).await.expect("the server sends its settings");
    };
    tokio::join!(port.tasks.stop(), client);
}

#[tokio::test]
async fn head_over_http2_has_no_body() {
    let port = serve(|_| {}).await;
    let request = Request::head("https://server/").body(Full::default()).unwrap();
    let response = port.http2(None).await.send_request(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "");
    port.tasks.stop().await;
}

#[tokio::test]
async fn write_that_arrives_with_its_cancellation_is_not_begun() {
    // These are the headers of `POST https://server/hold`, and then the reset with the code CANCEL.
    let post = frame(1, 5, b"\x83\x87\x04\x05/hold\x01\x06server");
    let reset = frame(3, 0, &[0, 0, 0, 8]);
    let delete = b"DELETE /hold HTTP/1.1\r\nhost: server\r\n\r\n";
    for (protocol, bytes, closes, is_begun) in [
        ("h2", [PREFACE, &post].concat(), false, true),
        ("h2", [PREFACE, &post, &reset].concat(), false, false),
        ("h2", [PREFACE, &post].concat(), true, false),
        ("http/1.1", delete.to_vec(), false, true),
        ("http/1.1", delete.to_vec(), true, false),
    ] {
        let port = serve(|_| {}).await;
        let mut stream = port.connect(None, protocol.as_bytes()).await;
        // The server shares this thread, so it stands still until all is sent.
        stream.write_all(&bytes).await.unwrap();
        if closes {
            stream.shutdown().await.unwrap();
        }
        let wait = if is_begun { SOON } else { Duration::from_millis(200) };
        let begun = timeout(wait, port.paths.held.notified()).await;
        assert_eq!(begun.is_ok(), is_begun, "{protocol}, {} bytes, closed: {closes}", bytes.len());
        port.paths.release.notify_one();
        drop(stream);
        port.tasks.stop().await;
    }
}
