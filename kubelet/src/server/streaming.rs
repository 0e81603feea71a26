//! `/exec`, `/attach`, `/portForward` and `/run`.
//!
//! The runtime has its own streaming server and returns a URL for a single connection. The request
//! is forwarded to that URL. Once both sides have switched protocols, bytes are copied between the
//! two connections:
//!
//! ```text
//! API server == SPDY or WebSocket over TLS == kubelet == the same over loopback == containerd
//! ```

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::{
    http1::{ResponseBody, send_once},
    https::RequestBody,
    query::Query,
    splice,
    tasks::TaskKind,
};
use kontiki_kubelet_core::labels;
use tokio::{net::TcpStream, time::timeout};

use super::{Body, ServerState, new_container, text};
use crate::{node::context::Context, runtime};

/// Most concurrent streams; more are refused.
pub(super) const STREAMS_MAX: usize = 512;
/// How long the runtime's server, which is on this machine, may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// `streamingConnectionIdleTimeout` of the kubelet.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4 * 3600);
/// Longest error body of the runtime that is returned.
const ERROR_BODY_MAX: usize = 64 << 10;
/// Longest duration of a command of `/run`.
const RUN_TIMEOUT: Duration = Duration::from_secs(120);

const STREAM: TaskKind = TaskKind::logged("container stream");

type HttpError = (StatusCode, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Exec,
    Attach,
    PortForward,
    Run,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Streams {
    tty: bool,
    stdin: bool,
    stdout: bool,
    stderr: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StreamRequest {
    action: Action,
    namespace: String,
    pod: String,
    /// The uid that the pod must have, if it is not empty.
    uid: String,
    container: String,
    command: Vec<String>,
    streams: Streams,
    ports: Vec<String>,
}

impl StreamRequest {
    /// Parses the segments of a path: `ACTION/NAMESPACE/POD[/UID]/CONTAINER`, ports without
    /// container.
    pub(super) fn parse(parts: &[&str], query: &str) -> Option<StreamRequest> {
        let (first, rest) = parts.split_first()?;
        let action = match *first {
            "exec" => Action::Exec,
            "attach" => Action::Attach,
            "portForward" => Action::PortForward,
            "run" => Action::Run,
            _ => return None,
        };
        let (namespace, pod, uid, container) = match (action, rest) {
            (Action::PortForward, [namespace, pod]) => (namespace, pod, "", ""),
            (Action::PortForward, [namespace, pod, uid]) => (namespace, pod, *uid, ""),
            (Action::PortForward, _) => return None,
            (_, [namespace, pod, container]) => (namespace, pod, "", *container),
            (_, [namespace, pod, uid, container]) => (namespace, pod, *uid, *container),
            _ => return None,
        };
        let mut target = StreamRequest {
            action,
            namespace: (*namespace).to_owned(),
            pod: (*pod).to_owned(),
            uid: uid.to_owned(),
            container: container.to_owned(),
            command: Vec::new(),
            streams: Streams::default(),
            ports: Vec::new(),
        };
        target.read_query(query);
        Some(target)
    }

    fn read_query(&mut self, query: &str) {
        for (key, value) in Query::parse(query).pairs() {
            match key {
                "command" => self.command.push(value.to_owned()),
                "cmd" if self.action == Action::Run => {
                    self.command.extend(value.split(' ').map(str::to_owned));
                }
                "input" => self.streams.stdin = value == "1",
                "output" => self.streams.stdout = value == "1",
                "error" => self.streams.stderr = value == "1",
                "tty" => self.streams.tty = value == "1",
                "port" => self.ports.extend(value.split(',').map(str::to_owned)),
                _ => {}
            }
        }
        // A terminal has only stdout.
        self.streams.stderr &= !self.streams.tty;
    }

    fn validate(&self) -> Result<(), HttpError> {
        let needs_streams = matches!(self.action, Action::Exec | Action::Attach);
        let Streams { stdin, stdout, stderr, .. } = self.streams;
        if needs_streams && !(stdin || stdout || stderr) {
            let problem = "you must specify at least 1 of stdin, stdout, stderr".to_owned();
            return Err((StatusCode::BAD_REQUEST, problem));
        }
        Ok(())
    }

    fn ports(&self) -> Result<Vec<i32>, HttpError> {
        let number = |text: &String| {
            let port = text.parse::<u16>().ok().filter(|port| *port > 0);
            port.map(i32::from).ok_or_else(|| {
                (StatusCode::BAD_REQUEST, format!("unable to parse {text:?} as a port"))
            })
        };
        self.ports.iter().map(number).collect()
    }
}

pub(super) async fn handle(
    shared: &ServerState,
    target: StreamRequest,
    request: Request<RequestBody>,
) -> Response<Body> {
    if !matches!(*request.method(), Method::GET | Method::POST) {
        return text(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed\n");
    }
    let outcome = async {
        target.validate()?;
        if target.action == Action::Run {
            return run(&shared.context, &target).await;
        }
        let url = url(&shared.context, &target).await?;
        proxy(shared, request, &url).await
    };
    outcome.await.unwrap_or_else(|(status, problem)| text(status, problem))
}

/// Runs a command and returns its output.
async fn run(context: &Context, target: &StreamRequest) -> Result<Response<Body>, HttpError> {
    let id = container_id(context, target).await?;
    let outcome = context.runtime.exec(&id, &target.command, Some(RUN_TIMEOUT)).await;
    let outcome = outcome.map_err(|error| runtime_error(&error))?;
    if outcome.exit_code == 0 {
        return Ok(text(StatusCode::OK, outcome.output));
    }
    let problem = format!("command exited with {}: {}", outcome.exit_code, outcome.output);
    Err((StatusCode::INTERNAL_SERVER_ERROR, problem))
}

async fn url(context: &Context, target: &StreamRequest) -> Result<String, HttpError> {
    let Streams { tty, stdin, stdout, stderr } = target.streams;
    let runtime = &context.runtime;
    let url = match target.action {
        Action::Attach => {
            new_container::settle(runtime, &container_id(context, target).await?).await;
            let container_id = container_id(context, target).await?;
            let request = cri::AttachRequest { container_id, stdin, tty, stdout, stderr };
            runtime.attach_url(request).await.map(|reply| reply.url)
        }
        Action::PortForward => {
            let pod_sandbox_id = sandbox_id(context, target).await?;
            let request = cri::PortForwardRequest { pod_sandbox_id, port: target.ports()? };
            runtime.port_forward_url(request).await.map(|reply| reply.url)
        }
        Action::Exec | Action::Run => {
            let container_id = container_id(context, target).await?;
            let cmd = target.command.clone();
            let request = cri::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr };
            runtime.exec_url(request).await.map(|reply| reply.url)
        }
    };
    url.map_err(|error| runtime_error(&error))
}

/// An error of the runtime, with the status codes of Kubernetes.
fn runtime_error(error: &runtime::Error) -> HttpError {
    let code = match error.status.code() {
        tonic::Code::NotFound => StatusCode::NOT_FOUND,
        tonic::Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (code, error.message().to_owned())
}

fn find_pod(context: &Context, target: &StreamRequest) -> Result<std::sync::Arc<Pod>, HttpError> {
    context
        .workers
        .newest_pod(&target.namespace, &target.pod)
        .filter(|pod| target.uid.is_empty() || pod.uid() == target.uid)
        .ok_or_else(|| (StatusCode::NOT_FOUND, "pod does not exist".to_owned()))
}

/// The id of the running container of a request.
async fn container_id(context: &Context, target: &StreamRequest) -> Result<String, HttpError> {
    let pod = find_pod(context, target)?;
    let known = context.runtime.containers(Some(pod.uid())).await.map_err(|e| runtime_error(&e))?;
    let is_requested = |container: &&cri::Container| {
        container.state() == cri::ContainerState::ContainerRunning
            && container.labels.get(labels::CONTAINER_NAME) == Some(&target.container)
    };
    let found = known.iter().filter(is_requested).max_by_key(|container| container.created_at);
    found.map(|container| container.id.clone()).ok_or_else(|| {
        let problem = format!("container not found ({:?})", target.container);
        (StatusCode::NOT_FOUND, problem)
    })
}

async fn sandbox_id(context: &Context, target: &StreamRequest) -> Result<String, HttpError> {
    let pod = find_pod(context, target)?;
    let known = context.runtime.sandboxes(Some(pod.uid())).await.map_err(|e| runtime_error(&e))?;
    let ready = cri::PodSandboxState::SandboxReady;
    let newest = known.iter().filter(|s| s.state() == ready).max_by_key(|s| s.created_at);
    newest.map(|sandbox| sandbox.id.clone()).ok_or_else(|| {
        let problem =
            format!("failed to find sandboxID for pod {}_{}", target.pod, target.namespace);
        (StatusCode::INTERNAL_SERVER_ERROR, problem)
    })
}

/// Forwards a request to the runtime's server, and connects both sides if it switches protocols.
async fn proxy(
    shared: &ServerState,
    mut request: Request<RequestBody>,
    url: &str,
) -> Result<Response<Body>, HttpError> {
    let permit = shared.streams.clone().try_acquire_owned().map_err(|_| {
        (StatusCode::TOO_MANY_REQUESTS, "too many streams are open on this node".to_owned())
    })?;
    let client = hyper::upgrade::on(&mut request);
    let failed = |error: &dyn std::fmt::Display| {
        let problem = format!("error dialing the container runtime: {error}");
        (StatusCode::INTERNAL_SERVER_ERROR, problem)
    };
    let asking = send_to_runtime(&request, url);
    let mut response = match timeout(RESPONSE_TIMEOUT, asking).await {
        Ok(response) => response.map_err(|error| failed(&error))?,
        Err(_) => return Err(failed(&"no response in time")),
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(error_response(response).await);
    }
    let runtime = hyper::upgrade::on(&mut response);
    let shutdown = shared.tasks.shutdown();
    shared.tasks.spawn_infallible(STREAM, async move {
        let _permit = permit;
        let joined = async {
            match tokio::try_join!(client, runtime) {
                Ok((client, runtime)) => {
                    let (client, runtime) = (TokioIo::new(client), TokioIo::new(runtime));
                    splice::splice(client, runtime, IDLE_TIMEOUT).await;
                }
                Err(error) => tracing::debug!("cannot upgrade a streaming connection: {error}"),
            }
        };
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            () = joined => {}
        }
    });
    let mut answer = text(StatusCode::SWITCHING_PROTOCOLS, "");
    *answer.headers_mut() = response.headers().clone();
    Ok(answer)
}

async fn send_to_runtime(
    request: &Request<RequestBody>,
    url: &str,
) -> Result<Response<ResponseBody>, Box<dyn std::error::Error + Send + Sync>> {
    let url: Uri = url.parse()?;
    let authority = url.authority().ok_or("the runtime's URL has no host")?.clone();
    let stream = TcpStream::connect(authority.as_str()).await?;
    stream.set_nodelay(true)?;
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let mut passed = Request::builder().method(request.method()).uri(path);
    if let Some(headers) = passed.headers_mut() {
        *headers = forwarded_headers(request.headers());
        headers.insert(header::HOST, authority.as_str().parse()?);
    }
    Ok(send_once(stream, passed.body(Empty::<Bytes>::new())?).await?)
}

/// The headers for the runtime, without credentials.
fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let mut passed = headers.clone();
    for name in [header::AUTHORIZATION, header::COOKIE, header::CONTENT_LENGTH] {
        passed.remove(name);
    }
    passed
}

async fn error_response(response: Response<ResponseBody>) -> Response<Body> {
    let status = response.status();
    let status = if status.as_u16() < 400 { StatusCode::BAD_GATEWAY } else { status };
    let body = Limited::new(response.into_body(), ERROR_BODY_MAX);
    text(status, body.collect().await.map(|all| all.to_bytes()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(uri: &str, expected: &str) {
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let seen = match StreamRequest::parse(&parts, query) {
            None => "nothing".to_owned(),
            Some(target) => match target.validate().and_then(|()| target.ports()) {
                Err((code, problem)) => format!("{} {problem}", code.as_u16()),
                Ok(ports) => {
                    let Streams { tty, stdin, stdout, stderr } = target.streams;
                    let set = [(tty, 't'), (stdin, '0'), (stdout, '1'), (stderr, '2')];
                    let set: String = set.iter().filter(|(on, _)| *on).map(|(_, c)| *c).collect();
                    let StreamRequest { action, namespace, pod, uid, container, command, .. } =
                        target;
                    format!(
                        "{action:?} {namespace}/{pod}[{uid}]/{container} {command:?} {set} {ports:?}"
                    )
                }
            },
        };
        assert_eq!(seen, expected, "{uri}");
    }

    #[test]
    fn streaming_requests_are_parsed() {
        check(
            "/exec/ns/p/c?command=sh&command=-c&command=echo%20%22a%2Bb%22&output=1&error=1",
            r#"Exec ns/p[]/c ["sh", "-c", "echo \"a+b\""] 12 []"#,
        );
        check(
            "/exec/ns/p/uid/c?command=x&input=1&tty=1&error=1",
            r#"Exec ns/p[uid]/c ["x"] t0 []"#,
        );
        check("/attach/ns/p/c?output=1", "Attach ns/p[]/c [] 1 []");
        check("/attach/ns/p/c", "400 you must specify at least 1 of stdin, stdout, stderr");
        check(
            "/exec/ns/p/c?command=x&tty=1&error=1",
            "400 you must specify at least 1 of stdin, stdout, stderr",
        );
        check("/portForward/ns/p", "PortForward ns/p[]/ []  []");
        check(
            "/portForward/ns/p/uid?port=80,443&port=1",
            "PortForward ns/p[uid]/ []  [80, 443, 1]",
        );
        check("/portForward/ns/p?port=0", "400 unable to parse \"0\" as a port");
        check("/run/ns/p/c?cmd=ls%20-l", r#"Run ns/p[]/c ["ls", "-l"]  []"#);
        check("/exec/ns/p", "nothing");
        check("/portForward/ns/p/uid/more", "nothing");
        check("/pods", "nothing");
    }

    #[test]
    fn credentials_are_not_forwarded() {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, "Bearer secret".parse().unwrap());
        headers.insert(header::UPGRADE, "SPDY/3.1".parse().unwrap());
        let passed = forwarded_headers(&headers);
        assert_eq!(passed.len(), 1);
        assert_eq!(passed[header::UPGRADE], "SPDY/3.1");
    }
}
