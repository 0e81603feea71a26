//! A webhook server on loopback that answers as a test says.

use std::{
    convert::Infallible,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::{rt::TokioExecutor, server::conn::auto};
use kontiki_base::{
    pki::{CertificateRequest, Usage},
    tasks::TaskKind,
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::{Value, json};
use parking_lot::Mutex;

use crate::support::Cluster;

const TASK: TaskKind = TaskKind::logged("test webhook");

type Handler = dyn Fn(&str, &Value) -> BoxFuture<'static, Value> + Send + Sync;

pub(crate) struct Webhook {
    port: u16,
    ca_bundle: String,
    state: Arc<State>,
}

struct State {
    answer: Box<Handler>,
    reviews: Mutex<Vec<Value>>,
    connections: AtomicUsize,
}

impl Webhook {
    /// Starts a server. `answer` gets the path and `request` and gives `response` without `uid`.
    pub(crate) async fn start(
        cluster: &Cluster,
        answer: impl Fn(&str, &Value) -> BoxFuture<'static, Value> + Send + Sync + 'static,
    ) -> Webhook {
        let local = Ipv4Addr::LOCALHOST.into();
        let request = CertificateRequest::serving("hook", Vec::new(), vec![local], Usage::Server);
        let identity = cluster.authority.issue(&request).unwrap();
        let pem = cluster.authority.certificate_pem.clone();
        let ca_bundle = STANDARD.encode(&pem);
        let alpn: [&[u8]; 2] = [b"h2", b"http/1.1"];
        let clients = ClientCertificates::Optional;
        let acceptor = tls::server_config(&identity, &Roots { pem }, clients, &alpn).unwrap();
        let listener = tokio::net::TcpListener::bind((local, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(State {
            answer: Box::new(answer),
            reviews: Mutex::default(),
            connections: AtomicUsize::new(0),
        });
        let (shutdown, tasks, shared) =
            (cluster.tasks.shutdown(), cluster.tasks.clone(), state.clone());
        let accepting = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, state, stop) = (acceptor.clone(), shared.clone(), tasks.shutdown());
                tasks.spawn_infallible(TASK, async move {
                    let serving = async {
                        let Ok(stream) = acceptor.accept(stream).await else { return };
                        state.connections.fetch_add(1, Ordering::Relaxed);
                        let io = hyper_util::rt::TokioIo::new(stream);
                        let service = hyper::service::service_fn(move |request| {
                            respond(state.clone(), request)
                        });
                        let server = auto::Builder::new(TokioExecutor::new());
                        drop(server.serve_connection(io, service).await);
                    };
                    tokio::select! { biased;
                        () = stop.cancelled() => {}
                        () = serving => {}
                    }
                });
            }
        };
        cluster.tasks.spawn_infallible(TASK, async move {
            tokio::select! { biased;
                () = shutdown.cancelled() => {}
                () = accepting => {}
            }
        });
        Webhook { port, ca_bundle, state }
    }

    /// The `clientConfig` for a path.
    pub(crate) fn client(&self, path: &str) -> Value {
        let url = format!("https://127.0.0.1:{}{path}", self.port);
        json!({"url": url, "caBundle": self.ca_bundle})
    }

    /// The requests that it was asked about since the last call.
    pub(crate) fn reviews(&self) -> Vec<Value> {
        std::mem::take(&mut self.state.reviews.lock())
    }

    /// The number of connections so far.
    pub(crate) fn connections(&self) -> usize {
        self.state.connections.load(Ordering::Relaxed)
    }
}

async fn respond(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let mut review: Value = serde_json::from_slice(&body).unwrap();
    let request = review["request"].take();
    let answering = (state.answer)(&path, &request);
    let uid = request["uid"].clone();
    state.reviews.lock().push(request);
    let mut response = answering.await;
    response["uid"] = uid;
    let answer = json!({
        "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response,
    });
    Ok(Response::new(Full::from(answer.to_string())))
}

/// An answer at once.
pub(crate) fn at_once(response: Value) -> BoxFuture<'static, Value> {
    Box::pin(std::future::ready(response))
}

/// An answer with a patch.
pub(crate) fn patch(operations: &Value) -> Value {
    let patch = STANDARD.encode(operations.to_string());
    json!({"allowed": true, "patch": patch, "patchType": "JSONPatch"})
}
