//! Fail-over over real TLS sockets.

#![expect(clippy::unwrap_used, reason = "a test may stop if its set-up fails")]

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use http_body_util::Full;
use hyper::{Request, Response, StatusCode, body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kontiki_api::k8s_openapi::api::core::v1::ConfigMap;
use kontiki_base::{
    CancellationToken,
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_client::{Client, ConnectOptions, Error, ServerList, Standing, Standings};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// The name of a server that answers 401.
const UNAUTHORIZED: &str = "unauthorized";
/// The name of a server that refuses its first two requests as priority and fairness does.
const OVERLOADED: &str = "overloaded";
static OVERLOADED_REQUESTS: AtomicUsize = AtomicUsize::new(0);

struct Cluster {
    authority: Authority,
    tasks: Tasks,
    /// Connections that its servers have accepted.
    connections: watch::Sender<usize>,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster {
            authority: Authority::generate("cluster").unwrap(),
            tasks: Tasks::new(),
            connections: watch::Sender::new(0),
        }
    }

    fn roots(&self) -> Roots {
        Roots { pem: self.authority.certificate_pem.clone() }
    }

    /// Starts a server that returns its name. Cancelling the token closes everything.
    async fn server(&self, name: &'static str) -> (SocketAddr, CancellationToken) {
        let request = CertificateRequest::serving(
            name,
            vec![],
            vec!["127.0.0.1".parse().unwrap()],
            Usage::Server,
        );
        let identity = self.authority.issue(&request).unwrap();
        let acceptor =
            tls::server_config(&identity, &self.roots(), ClientCertificates::Optional, &[b"h2"])
                .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let power = self.tasks.shutdown().child_token();
        let (off, tasks) = (power.clone(), self.tasks.clone());
        let connections = self.connections.clone();
        self.tasks.spawn_infallible(TaskKind::logged("test server"), async move {
            loop {
                let accepted = tokio::select! { biased;
                    () = off.cancelled() => return,
                    accepted = listener.accept() => accepted,
                };
                connections.send_modify(|count| *count += 1);
                let (acceptor, off, stream) = (acceptor.clone(), off.clone(), accepted.unwrap().0);
                tasks.spawn_infallible(TaskKind::logged("test connection"), async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = service_fn(move |request| respond(name, request));
                    let serve = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(stream), service);
                    tokio::select! { biased;
                        () = off.cancelled() => {}
                        _ = serve => {}
                    }
                });
            }
        });
        (address, power)
    }

    /// Starts a proxy that holds back a server's responses while the returned flag is true, as if
    /// the server got no CPU.
    async fn stalling(&self, server: SocketAddr) -> (SocketAddr, watch::Sender<bool>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stall, stalled) = watch::channel(true);
        let relay = move |client: TcpStream, mut stalled: watch::Receiver<bool>| async move {
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = TcpStream::connect(server).await?.into_split();
            let answers = async {
                let mut buffer = [0; 4096];
                while let read @ 1.. = from_server.read(&mut buffer).await? {
                    stalled.wait_for(|stalled| !stalled).await.map_err(std::io::Error::other)?;
                    to_client.write_all(&buffer[..read]).await?;
                }
                Ok(())
            };
            tokio::try_join!(tokio::io::copy(&mut from_client, &mut to_server), answers)
        };
        let shutdown = self.tasks.shutdown();
        self.tasks.spawn_infallible(TaskKind::logged("test relay"), async move {
            let mut relays = tokio::task::JoinSet::new();
            let accept = async {
                while let Ok((client, _)) = listener.accept().await {
                    relays.spawn(relay(client, stalled.clone()));
                }
            };
            shutdown.run_until_cancelled(accept).await;
        });
        (address, stall)
    }

    /// Returns a node's client that uses the first server, and the sender of its standings.
    fn steered(&self, servers: [SocketAddr; 2]) -> (Client, watch::Sender<Standings>) {
        let names = Vec::from(servers.map(|server| server.to_string()));
        let list = ServerList::new(names[..1].to_vec());
        list.update(names.clone());
        let config = tls::client_config(&self.roots(), None, &[b"h2"]).unwrap();
        let (client, steering) = Client::steered(list, names, config);
        let standings = watch::Sender::default();
        self.tasks.spawn_loop(TaskKind::logged("steering"), steering.run(standings.subscribe()));
        (client, standings)
    }

    fn client(&self, servers: &[SocketAddr]) -> Client {
        let servers = servers.iter().map(ToString::to_string).collect();
        Client::remote(ConnectOptions {
            servers: ServerList::new(servers),
            roots: self.roots(),
            identity: None,
        })
        .unwrap()
    }
}

async fn respond(
    name: &'static str,
    _: Request<Incoming>,
) -> Result<Response<Full<bytes::Bytes>>, std::convert::Infallible> {
    let body = format!(r#"{{"metadata":{{"name":"{name}","resourceVersion":"7"}}}}"#);
    let mut response = Response::new(Full::from(body));
    if name == UNAUTHORIZED {
        *response.status_mut() = StatusCode::UNAUTHORIZED;
    }
    if name == OVERLOADED && OVERLOADED_REQUESTS.fetch_add(1, Ordering::Relaxed) < 2 {
        let refusal = Response::builder().status(429).header("content-type", "text/plain");
        response = refusal.header("retry-after", 1).body(Full::default()).unwrap();
    }
    Ok(response)
}

#[tokio::test]
async fn a_write_waits_for_an_overloaded_server_unless_its_caller_does() {
    let cluster = Cluster::new();
    let client = cluster.client(&[cluster.server(OVERLOADED).await.0]);
    let refused = client.without_retries().create(&ConfigMap::default()).await.unwrap_err();
    assert_eq!(refused.retry_after(), Some(Duration::from_secs(1)));
    let started = std::time::Instant::now();
    client.create(&ConfigMap::default()).await.unwrap();
    assert!(started.elapsed() >= Duration::from_secs(1));
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn reads_fail_over_to_the_remaining_server() {
    let cluster = Cluster::new();
    let (first, first_power) = cluster.server("first").await;
    let (second, second_power) = cluster.server("second").await;
    let client = cluster.client(&[first, second]);
    let used = client.get::<ConfigMap>("a", "x").await.unwrap();
    let (down, left) = if used.metadata.name.as_deref() == Some("first") {
        (first_power, "second")
    } else {
        (second_power, "first")
    };
    down.cancel();
    for _ in 0..3 {
        let object = client.get::<ConfigMap>("a", "x").await.unwrap();
        assert_eq!(object.metadata.name.as_deref(), Some(left));
    }
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn unsent_write_fails_over() {
    let cluster = Cluster::new();
    let (first, power) = cluster.server("first").await;
    let (second, _second_power) = cluster.server("second").await;
    power.cancel();
    let client = cluster.client(&[first, second]);
    let mut object = ConfigMap::default();
    object.metadata.namespace = Some("a".to_owned());
    let written = client.create(&object).await.unwrap();
    assert_eq!(written.object.metadata.name.as_deref(), Some("second"));
    assert_eq!(written.revision, 7);
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn only_server_is_waited_for_when_it_is_slow() {
    let cluster = Cluster::new();
    let (server, _power) = cluster.server("slow").await;
    let (address, stall) = cluster.stalling(server).await;
    let client = cluster.client(&[address]);
    for _ in ["handshake", "probe"] {
        stall.send_replace(true);
        let recover = async {
            tokio::time::sleep(Duration::from_millis(2500)).await;
            stall.send_replace(false);
        };
        let (object, ()) = tokio::join!(client.get::<ConfigMap>("a", "x"), recover);
        assert_eq!(object.unwrap().metadata.name.as_deref(), Some("slow"));
    }
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn slow_server_is_left_if_there_is_another() {
    let cluster = Cluster::new();
    let (server, _power) = cluster.server("slow").await;
    let (first, _first_stall) = cluster.stalling(server).await;
    let (second, _second_stall) = cluster.stalling(server).await;
    let error = cluster.client(&[first, second]).get::<ConfigMap>("a", "x").await.unwrap_err();
    assert_eq!(error.to_string().matches("no connection within 1s").count(), 2, "{error}");
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn servers_get_more_time_when_all_are_slow() {
    let cluster = Cluster::new();
    let (server, _power) = cluster.server("slow").await;
    let (first, first_stall) = cluster.stalling(server).await;
    let (second, second_stall) = cluster.stalling(server).await;
    let client = cluster.client(&[first, second]);
    client.get::<ConfigMap>("a", "x").await.unwrap_err();
    let recover = async {
        // Longer than the first limits of both servers together.
        tokio::time::sleep(Duration::from_millis(2500)).await;
        first_stall.send_replace(false);
        second_stall.send_replace(false);
    };
    let (object, ()) = tokio::join!(client.get::<ConfigMap>("a", "x"), recover);
    assert_eq!(object.unwrap().metadata.name.as_deref(), Some("slow"));
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn credentials_are_refused_only_if_no_server_accepts_them() {
    let cluster = Cluster::new();
    let (refusing, _refusing_power) = cluster.server(UNAUTHORIZED).await;
    let (accepting, power) = cluster.server("accepting").await;
    let mut object = ConfigMap::default();
    object.metadata.namespace = Some("a".to_owned());
    // Each client begins with a random server.
    for _ in 0..20 {
        let written = cluster.client(&[refusing, accepting]).create(&object).await.unwrap();
        assert_eq!(written.object.metadata.name.as_deref(), Some("accepting"));
    }
    power.cancel();
    for servers in [[refusing, accepting], [refusing, refusing]] {
        let error = cluster.client(&servers).get::<ConfigMap>("a", "x").await.unwrap_err();
        assert!(matches!(error, Error::Api { code: 401, .. }), "{error}");
    }
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn server_of_another_cluster_is_rejected() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    let (address, _power) = theirs.server("other").await;
    let error = ours.client(&[address]).get::<ConfigMap>("a", "x").await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("certificate") || text.contains("UnknownIssuer"), "{text}");
    assert!(!error.outcome_unknown());
    theirs.tasks.stop().await;
}

#[tokio::test]
async fn rare_requests_of_a_node_share_one_connection() {
    let cluster = Cluster::new();
    let (server, _power) = cluster.server("only").await;
    let client = cluster.client(&[server]);
    client.get::<ConfigMap>("a", "x").await.unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(5)).await;
    tokio::time::resume();
    client.get::<ConfigMap>("a", "x").await.unwrap();
    assert_eq!(*cluster.connections.borrow(), 1);
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn a_node_waits_for_a_late_server_and_takes_all_requests_from_a_silent_one() {
    for is_connected in [true, false] {
        let cluster = Cluster::new();
        let (slow, stall) = cluster.stalling(cluster.server("slow").await.0).await;
        let (other, _power) = cluster.server("other").await;
        let (client, standings) = cluster.steered([slow, other]);
        let name = async || client.get::<ConfigMap>("a", "x").await.unwrap().metadata.name.unwrap();
        if is_connected {
            stall.send_replace(false);
            assert_eq!(name().await, "slow");
            stall.send_replace(true);
        }
        let judging = async {
            // Other clients would have left by then.
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert_eq!(*cluster.connections.borrow(), 1);
            let judged = [(slow, Standing::Silent), (other, Standing::Answering)];
            standings.send_replace(judged.map(|(server, how)| (server.to_string(), how)).into());
        };
        let requests = futures::future::join_all((0..10).map(|_| name()));
        let both = async { tokio::join!(requests, judging) };
        // This is shorter than the last resort of a connection.
        let (names, ()) = tokio::time::timeout(Duration::from_secs(30), both).await.unwrap();
        assert_eq!(names, ["other"; 10]);
        assert_eq!(*cluster.connections.borrow(), 2, "no request has tried again");
        cluster.tasks.stop().await;
    }
}

#[tokio::test]
async fn nodes_that_have_gathered_on_one_server_spread_within_minutes() {
    let cluster = Cluster::new();
    let servers = [cluster.server("crowded").await.0, cluster.server("empty").await.0];
    let nodes = [(); 32].map(|()| cluster.steered(servers));
    let mut moved = Vec::new();
    for round in 0..60 {
        // Slow servers are all late again and again.
        let standing = if round % 4 == 3 { Standing::Late } else { Standing::Answering };
        for (_, standings) in &nodes {
            standings.send_replace(servers.map(|server| (server.to_string(), standing)).into());
        }
        let mut count = 0;
        for (client, _) in &nodes {
            let answer = client.get::<ConfigMap>("a", "x").await.unwrap();
            count += usize::from(answer.metadata.name.unwrap() == "empty");
        }
        moved.push(count);
        // The clock runs between its jumps, or requests on real sockets would time out.
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        tokio::time::resume();
    }
    assert_eq!(moved[2], 0, "{moved:?}");
    assert!(moved.is_sorted() && (2..=30).contains(&moved[59]), "{moved:?}");
    cluster.tasks.stop().await;
}
