//! A fake API server with lists, watches, writes, fences and faults, and a fake kubelet.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use jiff::Timestamp;
use kontiki_base::Fence;
use kontiki_client::{Body, Client};
use kontiki_json::{Value, json};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::objects::{Objects, WriteError, key_of};
use crate::cluster_cache::{Key, Kind};

type Reply = Response<UnsyncBoxBody<Bytes, Infallible>>;

struct State {
    objects: Objects,
    leader: Option<Fence>,
    events: Vec<String>,
    writes: usize,
    /// Every how many writes one is executed but answered with a timeout.
    lost_responses: usize,
    /// Every how many writes one is dropped and answered with a timeout.
    lost_requests: usize,
    refuse_pods: bool,
    /// The memory that each pod uses, as `metrics.k8s.io` has it.
    memory: Option<&'static str>,
}

/// The fake API server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FakeApi {
    state: Arc<Mutex<State>>,
    moved: Arc<watch::Sender<u64>>,
}

impl FakeApi {
    pub(crate) fn new() -> FakeApi {
        let state = State {
            objects: Objects::new(),
            leader: None,
            events: Vec::new(),
            writes: 0,
            lost_responses: 0,
            lost_requests: 0,
            refuse_pods: false,
            memory: None,
        };
        FakeApi { state: Arc::new(Mutex::new(state)), moved: Arc::new(watch::Sender::new(0)) }
    }

    pub(crate) fn client(&self) -> Client {
        let fake = self.clone();
        Client::in_process(tower::service_fn(move |request: Request<Body>| {
            let fake = fake.clone();
            async move { Ok::<_, Infallible>(fake.respond(request).await) }
        }))
    }

    /// From now on only writes with this fence are accepted.
    pub(crate) fn set_leader(&self, leader: Fence) {
        self.state.lock().leader = Some(leader);
    }

    pub(crate) fn lose(&self, responses: usize, requests: usize) {
        let mut state = self.state.lock();
        state.lost_responses = responses;
        state.lost_requests = requests;
    }

    pub(crate) fn refuse_pods(&self, refuse: bool) {
        self.state.lock().refuse_pods = refuse;
    }

    /// From now on each pod uses this much memory.
    pub(crate) fn use_memory(&self, amount: &'static str) {
        self.state.lock().memory = Some(amount);
    }

    /// What `metrics.k8s.io` says; `None` if it does not exist.
    fn pod_metrics(&self) -> Option<Value> {
        let state = self.state.lock();
        let usage = json!({ "memory": state.memory? });
        let pods = state.objects.list(Kind::Pod, "default").into_iter().map(|pod| {
            json!({"metadata": {"name": pod["metadata"]["name"]}, "window": "15s",
                "containers": [{"name": "web", "usage": usage}]})
        });
        Some(json!({ "items": pods.collect::<Vec<Value>>() }))
    }

    /// Reads or changes the objects.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Objects) -> T) -> T {
        let mut state = self.state.lock();
        let result = act(&mut state.objects);
        self.moved.send_replace(state.objects.revision);
        result
    }

    /// Creates the object that a line describes.
    pub(crate) fn apply(&self, line: &str) {
        let (kind, mut object) = super::parse::line(line);
        object["metadata"]["creationTimestamp"] = json!(Timestamp::now().to_string());
        self.with(|objects| objects.put(kind, object));
    }

    /// Waits until a condition holds.
    pub(crate) async fn until(&self, holds: impl Fn(&Objects) -> bool) {
        let mut moved = self.moved.subscribe();
        loop {
            moved.borrow_and_update();
            if holds(&self.state.lock().objects) {
                return;
            }
            moved.changed().await.expect("the fake API server is running");
        }
    }

    /// Reasons of all Events so far.
    pub(crate) fn events(&self) -> Vec<String> {
        self.state.lock().events.clone()
    }

    /// Runs pods, and deletes them when they are terminating, as long as it is polled.
    pub(crate) async fn kubelet(self, node: &'static str) {
        let mut moved = self.moved.subscribe();
        loop {
            moved.borrow_and_update();
            self.with_pods(node);
            if moved.changed().await.is_err() {
                return;
            }
        }
    }

    fn with_pods(&self, node: &str) {
        let mut state = self.state.lock();
        let before = state.objects.revision;
        for mut pod in state.objects.list(Kind::Pod, "") {
            let bound = pod["spec"]["nodeName"].as_str();
            let deleting = !pod["metadata"]["deletionTimestamp"].is_null();
            if deleting && bound == Some(node) {
                state.objects.remove(Kind::Pod, &key_of(&pod));
            } else if !deleting && bound.is_none() {
                pod["spec"]["nodeName"] = json!(node);
                pod["status"] = json!({"phase": "Running", "podIP": "10.42.0.9",
                    "conditions": [{"type": "Ready", "status": "True",
                        "lastTransitionTime": Timestamp::now().to_string()}]});
                state.objects.put(Kind::Pod, pod);
            }
        }
        if state.objects.revision > before {
            self.moved.send_replace(state.objects.revision);
        }
    }

    async fn respond(&self, request: Request<Body>) -> Reply {
        let fence = request.extensions().get::<Fence>().copied();
        let (parts, body) = request.into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        let body = Value::parse(&body).unwrap_or_default();
        let (path, query) = (parts.uri.path(), parts.uri.query().unwrap_or_default());
        if let Some(discovery) = discovery(path) {
            return ok(0, &discovery);
        }
        if path.starts_with("/apis/metrics.k8s.io/") {
            let missing = || refuse(StatusCode::NOT_FOUND, "", "404 page not found");
            return self.pod_metrics().map_or_else(missing, |metrics| ok(0, &metrics));
        }
        let Some(target) = Target::parse(path) else {
            if parts.method == Method::POST && path.ends_with("/events") {
                let reason = body["reason"].as_str().unwrap_or_default().to_owned();
                self.state.lock().events.push(reason);
            }
            return ok(0, &body);
        };
        match parts.method {
            Method::GET if query.contains("watch=true") => self.watch(target.kind, query),
            Method::GET => self.read(&target),
            method => self.write(&method, &target, body, fence),
        }
    }

    fn read(&self, target: &Target) -> Reply {
        let state = self.state.lock();
        if target.key.name.is_empty() {
            let items = state.objects.list(target.kind, &target.key.namespace);
            let version = state.objects.revision.to_string();
            return ok(0, &json!({ "metadata": { "resourceVersion": version }, "items": items }));
        }
        match state.objects.get(target.kind, &target.key) {
            Some(object) => ok(0, object),
            None => refuse(StatusCode::NOT_FOUND, "NotFound", "not found"),
        }
    }

    fn write(&self, method: &Method, target: &Target, body: Value, fence: Option<Fence>) -> Reply {
        let mut state = self.state.lock();
        if state.leader.is_some_and(|leader| Some(leader) != fence) {
            return refuse(StatusCode::CONFLICT, "Conflict", "the leadership has ended");
        }
        if state.refuse_pods && target.kind == Kind::Pod && *method == Method::POST {
            return refuse(StatusCode::FORBIDDEN, "Forbidden", "exceeded quota");
        }
        state.writes += 1;
        let every = |count: usize| count > 0 && state.writes.is_multiple_of(count);
        let timed_out = || refuse(StatusCode::GATEWAY_TIMEOUT, "Timeout", "timed out");
        if every(state.lost_requests) {
            return timed_out();
        }
        let lost_response = every(state.lost_responses);
        let result = execute(&mut state.objects, method, target, body);
        self.moved.send_replace(state.objects.revision);
        if lost_response {
            return timed_out();
        }
        match result {
            Ok(object) => ok(state.objects.revision, &object),
            Err(WriteError::NotFound) => refuse(StatusCode::NOT_FOUND, "NotFound", "not found"),
            Err(WriteError::AlreadyExists) => {
                refuse(StatusCode::CONFLICT, "AlreadyExists", "already exists")
            }
            Err(WriteError::Conflict) => refuse(StatusCode::CONFLICT, "Conflict", "it was changed"),
        }
    }

    fn watch(&self, kind: Kind, query: &str) -> Reply {
        let from = query.split('&').find_map(|part| part.strip_prefix("resourceVersion="));
        let seen: u64 = from.and_then(|text| text.parse().ok()).expect("a resourceVersion");
        let (fake, moved) = (self.clone(), self.moved.subscribe());
        let lines = futures::stream::unfold((seen, moved), move |(seen, mut moved)| {
            let fake = fake.clone();
            async move {
                moved.wait_for(|revision| *revision > seen).await.ok()?;
                let state = fake.state.lock();
                let mut text = String::new();
                for entry in &state.objects.log {
                    if entry.revision > seen && entry.kind == kind {
                        let event = json!({ "type": entry.event, "object": entry.object });
                        text.push_str(&format!("{event}\n"));
                    }
                }
                let version = state.objects.revision.to_string();
                let bookmark = json!({ "metadata": { "resourceVersion": version } });
                text.push_str(&format!("{}\n", json!({ "type": "BOOKMARK", "object": bookmark })));
                Some((text, (state.objects.revision, moved)))
            }
        });
        let frames = lines.map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
        Response::new(StreamBody::new(frames).boxed_unsync())
    }
}

fn execute(
    objects: &mut Objects,
    method: &Method,
    target: &Target,
    body: Value,
) -> Result<Value, WriteError> {
    let now = Timestamp::now();
    match *method {
        Method::POST => objects.create(target.kind, body, now),
        Method::PATCH => objects.patch(target.kind, &target.key, &body),
        Method::PUT if target.subresource == "finalize" => objects.finalize(&target.key, body),
        Method::PUT => objects.patch(target.kind, &target.key, &body),
        Method::DELETE if target.key.name.is_empty() => {
            for object in objects.list(target.kind, &target.key.namespace) {
                objects.delete(target.kind, &key_of(&object), &body, now)?;
            }
            Ok(json!({}))
        }
        _ => objects.delete(target.kind, &target.key, &body, now),
    }
}

/// The object or collection at a path.
struct Target {
    kind: Kind,
    key: Key,
    subresource: String,
}

impl Target {
    fn parse(path: &str) -> Option<Target> {
        let mut parts = path.trim_start_matches('/').split('/').peekable();
        if parts.next() == Some("apis") {
            parts.next();
        }
        parts.next();
        let parts: Vec<&str> = parts.collect();
        let (namespace, rest) = match parts.as_slice() {
            ["namespaces", namespace, rest @ ..]
                if !rest.is_empty() && !matches!(rest, ["finalize" | "status"]) =>
            {
                (*namespace, rest)
            }
            rest => ("", rest),
        };
        let plural = rest.first()?;
        let kind = Kind::ALL.iter().find(|kind| kind.resource().plural == *plural)?;
        Some(Target {
            kind: *kind,
            key: Key::new(namespace, rest.get(1).copied().unwrap_or_default()),
            subresource: rest.get(2).copied().unwrap_or_default().to_owned(),
        })
    }
}

fn discovery(path: &str) -> Option<Value> {
    let groups = ["apps", "discovery.k8s.io", "rbac.authorization.k8s.io", "coordination.k8s.io"];
    let group = match path {
        "/apis" => {
            let groups: Vec<Value> = groups
                .iter()
                .map(|name| {
                    json!({"name": name,
                    "preferredVersion": {"groupVersion": format!("{name}/v1")}})
                })
                .collect();
            return Some(json!({ "groups": groups }));
        }
        "/api/v1" => "",
        _ => groups.iter().find(|name| path == format!("/apis/{name}/v1"))?,
    };
    let of_group = Kind::ALL.iter().map(|kind| kind.resource()).filter(|r| r.group == group);
    let resources: Vec<Value> = of_group
        .map(|resource| {
            json!({"name": resource.plural, "namespaced": resource.namespaced,
                "kind": resource.kind, "verbs": ["list", "delete", "deletecollection"]})
        })
        .collect();
    Some(json!({ "resources": resources }))
}

fn ok(revision: u64, body: &Value) -> Reply {
    let response = Response::builder().header("kontiki-revision", revision);
    response.body(full(body)).expect("a valid response")
}

fn refuse(status: StatusCode, reason: &str, message: &str) -> Reply {
    let body = json!({ "kind": "Status", "reason": reason, "message": message });
    Response::builder().status(status).body(full(&body)).expect("a valid response")
}

fn full(body: &Value) -> UnsyncBoxBody<Bytes, Infallible> {
    Full::new(Bytes::from(body.to_string())).boxed_unsync()
}
