//! What the rules know of the cluster. Asking for something that was not read yet records the request.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use jiff::Timestamp;
use kontiki_api::{meta, replicated_volumes};
use kontiki_client::{
    Error,
    client::{escape, segment},
};
use kontiki_command::{
    object::{items, text},
    render::age,
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_json::Value;
use kontiki_routes::paths::PLACEMENT_PATH;

use super::report::reason_and_message;
use crate::placement::Placement;

/// The maximum number of objects that are read from a list.
const ITEMS_MAX: usize = 2000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const CONTROLLERS: &str = "/debug/controllers";

/// The path of a group's version, and a resource in it.
#[derive(Clone, Copy)]
pub(super) struct Kind(&'static str, &'static str);

pub(super) const CLAIMS: Kind = Kind("/api/v1", "persistentvolumeclaims");
pub(super) const CLASSES: Kind = Kind("/apis/storage.k8s.io/v1", "storageclasses");
pub(super) const INGRESSES: Kind = Kind("/apis/networking.k8s.io/v1", "ingresses");
pub(super) const INGRESS_CLASSES: Kind = Kind("/apis/networking.k8s.io/v1", "ingressclasses");
pub(super) const JOBS: Kind = Kind("/apis/batch/v1", "jobs");
pub(super) const LEASES: Kind = Kind("/apis/coordination.k8s.io/v1", "leases");
pub(super) const NODES: Kind = Kind("/api/v1", "nodes");
pub(super) const PODS: Kind = Kind("/api/v1", "pods");
pub(super) const REPLICA_SETS: Kind = Kind("/apis/apps/v1", "replicasets");
pub(super) const SECRETS: Kind = Kind("/api/v1", "secrets");
pub(super) const SERVICES: Kind = Kind("/api/v1", "services");
pub(super) const SLICES: Kind = Kind("/apis/discovery.k8s.io/v1", "endpointslices");
pub(super) const VOLUMES: Kind = Kind("/api/v1", "persistentvolumes");
const EVENTS: Kind = Kind("/api/v1", "events");

impl Kind {
    fn collection(self, namespace: &str) -> String {
        match namespace {
            "" => format!("{}/{}", self.0, self.1),
            _ => format!("{}/namespaces/{}/{}", self.0, segment(namespace), self.1),
        }
    }
}

/// The response to a request.
pub(super) enum Response {
    Found(Value),
    NotFound,
    Failed(String),
}

/// What is known of an object.
pub(super) enum Lookup<'a> {
    Found(&'a Value),
    Missing,
    Unknown,
}

pub(super) struct Facts {
    pub(super) now: Timestamp,
    answers: BTreeMap<String, Response>,
    wanted: RefCell<BTreeSet<String>>,
    unseen: RefCell<BTreeSet<String>>,
}

impl Facts {
    pub(super) fn new(now: Timestamp) -> Facts {
        Facts {
            now,
            answers: BTreeMap::new(),
            wanted: RefCell::default(),
            unseen: RefCell::default(),
        }
    }

    /// The requests that were recorded since the last call.
    pub(super) fn take_wanted(&mut self) -> BTreeSet<String> {
        self.wanted.take()
    }

    /// What the rules could not see since the last call.
    pub(super) fn unseen(&self) -> Vec<String> {
        self.unseen.take().into_iter().collect()
    }

    pub(super) fn insert(&mut self, uri: String, answer: Response) {
        self.answers.insert(uri, answer);
    }

    /// Sends the recorded requests. Returns whether there were any.
    pub(super) async fn read_wanted(
        &mut self,
        session: &Session,
        flags: &ConnectionArguments,
    ) -> bool {
        let wanted = self.take_wanted();
        let reads = wanted
            .iter()
            .map(|uri| tokio::time::timeout(REQUEST_TIMEOUT, read(session, flags, uri)));
        for (uri, result) in wanted.iter().zip(join_all(reads).await) {
            let answer = match result {
                Ok(Ok(value)) => Response::Found(value),
                Ok(Err(error)) if error.is_not_found() => Response::NotFound,
                Ok(Err(error)) if error.is_forbidden() => Response::Failed("forbidden".to_owned()),
                Ok(Err(error)) => Response::Failed(error.to_string()),
                Err(_) => Response::Failed(format!("no response within {REQUEST_TIMEOUT:?}")),
            };
            self.insert(uri.clone(), answer);
        }
        !wanted.is_empty()
    }

    /// `what` names it in the report if it cannot be read.
    fn lookup(&self, uri: String, what: &str) -> Lookup<'_> {
        match self.answers.get(&uri) {
            Some(Response::Found(value)) => return Lookup::Found(value),
            Some(Response::NotFound) => return Lookup::Missing,
            Some(Response::Failed(why)) => self.not_seen(format!("{what}: {why}")),
            None => drop(self.wanted.borrow_mut().insert(uri)),
        }
        Lookup::Unknown
    }

    fn not_seen(&self, what: String) {
        self.unseen.borrow_mut().insert(what);
    }

    pub(super) fn get(&self, kind: Kind, namespace: &str, name: &str) -> Lookup<'_> {
        self.lookup(format!("{}/{}", kind.collection(namespace), segment(name)), kind.1)
    }

    /// Returns a claim's PersistentVolume. Few users may read one, so that a refusal is only reported
    /// if the claim is known to be replicated.
    pub(super) fn volume_of(&self, claim: &Value) -> Option<&Value> {
        let name = claim["spec"]["volumeName"].as_str()?;
        let provisioner = meta::annotation(claim, "volume.kubernetes.io/storage-provisioner");
        let uri = format!("{}/{}", VOLUMES.collection(""), segment(name));
        let is_refused = matches!(self.answers.get(&uri), Some(Response::Failed(_)));
        if is_refused && provisioner != Some(replicated_volumes::PROVISIONER) {
            return None;
        }
        let Lookup::Found(volume) = self.lookup(uri, VOLUMES.1) else { return None };
        Some(volume)
    }

    /// Objects with labels; all of them for an empty selector. `None` if they are not known.
    pub(super) fn list(&self, kind: Kind, namespace: &str, labels: &str) -> Option<&[Value]> {
        self.query(kind, namespace, &format!("labelSelector={}", escape(labels)))
    }

    fn query(&self, kind: Kind, namespace: &str, query: &str) -> Option<&[Value]> {
        let uri = format!("{}?limit={ITEMS_MAX}&{query}", kind.collection(namespace));
        let Lookup::Found(list) = self.lookup(uri, kind.1) else { return None };
        if !text(&list["metadata"]["continue"]).is_empty() {
            self.not_seen(format!("{} after the first {ITEMS_MAX}", kind.1));
        }
        Some(items(&list["items"]))
    }

    /// The events of an object, the latest first.
    pub(super) fn events(&self, object: &Value) -> Vec<&Value> {
        let namespace = Some(meta::namespace(object)).filter(|namespace| !namespace.is_empty());
        let selector = escape(&format!("involvedObject.uid={}", meta::uid(object)));
        let events = self.query(
            EVENTS,
            namespace.unwrap_or("default"),
            &format!("fieldSelector={selector}"),
        );
        let is_own = |event: &&Value| event["involvedObject"]["uid"] == object["metadata"]["uid"];
        let mut events: Vec<&Value> = events.unwrap_or_default().iter().filter(is_own).collect();
        let revision = |event: &Value| meta::resource_version(event).parse::<u64>().ok();
        events.sort_by_key(|event| std::cmp::Reverse(revision(event)));
        events
    }

    /// The latest Warning event of each reason, as text.
    pub(super) fn warnings(&self, object: &Value) -> Vec<String> {
        let mut reasons = BTreeSet::new();
        let mut events = self.events(object);
        events.retain(|event| event["type"] == "Warning" && reasons.insert(text(&event["reason"])));
        events.into_iter().map(reason_and_message).collect()
    }

    /// What the scheduler's filters say now about a pod without a node.
    pub(super) fn placement(&self, pod: &Value) -> Option<Placement> {
        const WHAT: &str = "the reasons of single nodes";
        let pods = PODS.collection(meta::namespace(pod));
        let uri = format!("{PLACEMENT_PATH}{pods}/{}", segment(meta::name(pod)));
        let Lookup::Found(reply) = self.lookup(uri, WHAT) else { return None };
        let placement: Placement = kontiki_json::from_value(reply.clone()).ok()?;
        if placement.rejections.is_none() && placement.unschedulable > 0 {
            self.not_seen(format!("{WHAT}: forbidden"));
        }
        Some(placement)
    }

    /// What a controller did at its last attempt at an object.
    pub(super) fn attempts(&self, controller: &str, object: &Value) -> Vec<String> {
        let key = format!("{}/{}", meta::namespace(object), meta::name(object));
        let uri = format!("{CONTROLLERS}?key={}", escape(key.trim_start_matches('/')));
        let Lookup::Found(reply) = self.lookup(uri, "the controllers' last attempts") else {
            return Vec::new();
        };
        let is_selected = |attempt: &&Value| attempt["queue"] == controller;
        let mut lines = Vec::new();
        for attempt in items(&reply["attempts"]).iter().filter(is_selected) {
            let said = items(&attempt["reasons"]).iter().chain(attempt.get("error"));
            let ago = self.since(&attempt["time"]);
            lines.extend(said.map(|line| format!("{controller}, {ago} ago: {}", text(line))));
        }
        lines
    }

    /// The time since a timestamp, as in `5m`.
    pub(super) fn since(&self, time: &Value) -> String {
        let time = meta::parse_time(text(time));
        time.map_or("an unknown time".to_owned(), |time| age(time.min(self.now), self.now))
    }
}

/// Sends a GET request. Only the leader has the controllers' attempts, so a request for them is
/// repeated at the leader that the response names.
async fn read(session: &Session, flags: &ConnectionArguments, uri: &str) -> Result<Value, Error> {
    let reply = session.get(uri, Accept::Json).await?;
    let leader = reply["leader"].as_str().filter(|_| uri.starts_with(CONTROLLERS));
    match leader.filter(|_| items(&reply["attempts"]).is_empty()) {
        None => Ok(reply),
        Some(leader) => {
            let opened = flags.with_server(leader).open();
            let session = opened.map_err(|error| Error::InvalidRequest(error.to_string()))?;
            session.get(uri, Accept::Json).await
        }
    }
}
