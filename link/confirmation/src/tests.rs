//! Agents and servers on channels in memory, with a paused clock.

mod patience;
mod reports;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Pod, Service};
use kontiki_api::Object;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{ClusterSize, Store};
use kontiki_feed::EndpointSlice;
use kontiki_json::{Value, json};
use kontiki_tunnel::Channel;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Agent, Cluster, Server, endpoints,
    wire::{Ask, ENDPOINTS_MAX, LIFETIME, PER_NODE_MAX, Removal, ToAgent, ToServer},
};

const TASK: TaskKind = TaskKind::logged("channel");

/// The live nodes `a` and `b`, with the pod `web` on `a`.
struct TwoNodes;

impl Cluster for TwoNodes {
    fn pod_addresses(&self, node: &str, _: &str, name: &str) -> Option<Vec<IpAddr>> {
        (node == "a" && name == "web").then(|| vec![endpoint().ip()])
    }

    fn live_nodes(&self) -> Arc<[String]> {
        Arc::new(["a".to_owned(), "b".to_owned()])
    }
}

fn endpoint() -> SocketAddr {
    ([10, 42, 0, 5], 8080).into()
}

fn pod(app: &str) -> Arc<Pod> {
    let metadata = json!({
        "namespace": "n", "name": "web", "uid": "1", "labels": {"app": app},
        "deletionTimestamp": "2026-01-01T00:00:00Z",
    });
    let pod = json!({"metadata": metadata, "status": {"podIP": "10.42.0.5"}});
    Arc::new(Pod::from_value(pod).unwrap())
}

fn service(spec: Value) -> Service {
    let mut service = json!({"metadata": {"namespace": "n", "name": "web"}});
    service["spec"] = spec;
    Service::from_value(service).unwrap()
}

fn slice(uid: &str, ready: bool, terminating: bool) -> EndpointSlice {
    let slice = json!({
        "metadata": {
            "namespace": "n", "name": "web-1", "resourceVersion": "7",
            "labels": {"kubernetes.io/service-name": "web"},
        },
        "addressType": "IPv4",
        "ports": [{"port": 8080}],
        "endpoints": [{
            "addresses": ["10.42.0.5"], "targetRef": {"uid": uid},
            "conditions": {"ready": ready, "terminating": terminating},
        }],
    });
    EndpointSlice::from_value(slice).unwrap()
}

/// Returns a node whose proxy removes the endpoint after `lag` milliseconds.
fn agent(lag: u64) -> Arc<Agent> {
    let services = Store::new();
    let slices = kontiki_feed::SliceStore::default();
    services.apply(service(json!({"selector": {"app": "web"}})), 1);
    slices.apply(slice("1", false, true), 7);
    let removed = Instant::now() + Duration::from_millis(lag);
    Agent::new(services, slices, Default::default(), move |_, _| Instant::now() >= removed)
}

fn connect(server: &Arc<Server>, node: &str, tasks: &Tasks) -> Channel {
    let (near, far) = Channel::pair(node, "server");
    tasks.spawn_infallible(TASK, server.clone().serve(near));
    far
}

fn ask(pod: &str, endpoints: Vec<SocketAddr>) -> ToServer {
    let removal = Removal { revision: 7, endpoints };
    ToServer::Ask(Ask { id: 1, namespace: "n".to_owned(), pod: pod.to_owned(), removal })
}

/// Counts the checks that arrive. Any other message fails the test.
async fn checks(channel: &mut Channel) -> usize {
    let mut count = 0;
    while let Ok(message) = timeout(LIFETIME, channel.receiver.receive::<ToAgent>()).await {
        let ToAgent::Check(checks) = message.unwrap() else { panic!("it was confirmed") };
        count += checks.len();
    }
    count
}

#[test]
fn a_pod_waits_only_for_services_that_give_it_up() {
    for (spec, expected) in [
        (json!({"selector": {"app": "web"}}), true),
        (json!({"selector": {"app": "web"}, "clusterIP": "None"}), true),
        (json!({"selector": {"app": "db"}}), false),
        (json!({"selector": {}}), false),
        (json!({"selector": {"app": "web"}, "type": "ExternalName"}), false),
        (json!({"selector": {"app": "web"}, "publishNotReadyAddresses": true}), false),
    ] {
        assert_eq!(endpoints::leaves(&pod("web"), &service(spec.clone())), expected, "{spec}");
    }
    assert!(agent(0).withdrawn(&pod("db")).is_none());
}

#[test]
fn the_question_is_asked_when_all_slices_show_the_deletion() {
    let services = [Arc::new(service(json!({"selector": {"app": "web"}})))];
    for (slices, is_shown) in [
        (vec![slice("1", false, true)], true),
        (vec![slice("1", true, false)], false),
        (vec![slice("1", false, false)], false),
        (vec![slice("2", false, true)], false),
        (vec![slice("1", false, true), slice("1", true, false)], false),
    ] {
        let slices: Vec<_> = slices.into_iter().map(Arc::new).collect();
        let expected = is_shown.then(|| Removal { revision: 7, endpoints: vec![endpoint()] });
        assert_eq!(
            endpoints::removal(&pod("web"), &services, |_| slices.clone()),
            expected,
            "{slices:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_slowest_live_node_decides() {
    // Each row has the other nodes with their lags, and the tenths of a second until the
    // confirmation.
    for (others, expected) in [
        (vec![("b", 0)], Some(0)),
        (vec![("b", 500)], Some(5)),
        (vec![("b", 0), ("lost", 9_000)], Some(0)),
        (vec![("b", 9_000)], None),
        (vec![("a", 0), ("lost", 0)], None),
    ] {
        let tasks = Tasks::new();
        let server = Server::new(TwoNodes);
        let own = agent(0);
        tasks.spawn_infallible(TASK, own.clone().serve(connect(&server, "a", &tasks)));
        for (node, lag) in &others {
            tasks.spawn_infallible(TASK, agent(*lag).serve(connect(&server, node, &tasks)));
        }
        let started = Instant::now();
        sleep(Duration::from_millis(1)).await;
        let outcome = timeout(LIFETIME, own.withdrawn(&pod("web")).unwrap().confirmed).await;
        let took = outcome.ok().map(|_| started.elapsed().as_millis() / 100);
        assert_eq!(took, expected, "{others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_server_is_asked_if_one_is_silent() {
    let tasks = Tasks::new();
    let server = Server::new(TwoNodes);
    let own = agent(0);
    tasks.spawn_infallible(TASK, agent(0).serve(connect(&server, "b", &tasks)));
    tasks.spawn_infallible(TASK, own.clone().serve(connect(&server, "a", &tasks)));
    let (mut silent, far) = Channel::pair("a", "silent");
    tasks.spawn_infallible(TASK, own.clone().serve(far));
    sleep(Duration::from_millis(1)).await;
    assert_eq!(
        timeout(LIFETIME, own.withdrawn(&pod("web")).unwrap().confirmed).await,
        Ok(vec![endpoint()])
    );
    let asked = timeout(LIFETIME, silent.receiver.receive::<ToServer>()).await;
    assert!(matches!(asked, Ok(Ok(ToServer::Ask(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_server_is_asked_again_when_it_has_forgotten_the_request() {
    let tasks = Tasks::new();
    let server = Server::new(TwoNodes);
    let own = agent(0);
    tasks.spawn_infallible(TASK, own.clone().serve(connect(&server, "a", &tasks)));
    tasks.spawn_infallible(TASK, agent(3_000).serve(connect(&server, "b", &tasks)));
    let confirmed = timeout(2 * LIFETIME, own.withdrawn(&pod("web")).unwrap().confirmed).await;
    assert_eq!(confirmed, Ok(vec![endpoint()]));
}

#[tokio::test(start_paused = true)]
async fn a_node_asks_only_about_its_own_pods_and_within_limits() {
    let foreign = SocketAddr::from(([10, 42, 1, 9], 8080));
    for (node, request, times, expected) in [
        ("a", ask("web", vec![endpoint()]), 1, 1),
        ("b", ask("web", vec![endpoint()]), 1, 0),
        ("a", ask("db", vec![endpoint()]), 1, 0),
        ("a", ask("web", vec![endpoint(), foreign]), 1, 0),
        ("a", ask("web", vec![endpoint(); ENDPOINTS_MAX + 1]), 1, 0),
        ("a", ask("web", vec![endpoint(); ENDPOINTS_MAX]), 2 * PER_NODE_MAX, PER_NODE_MAX),
    ] {
        let tasks = Tasks::new();
        let server = Server::new(TwoNodes);
        let mut asking = connect(&server, node, &tasks);
        for _ in 0..times {
            asking.sender.send(&request).await.unwrap();
        }
        assert_eq!(checks(&mut connect(&server, "b", &tasks)).await, expected, "{request:?}");
        sleep(LIFETIME).await;
        assert_eq!(checks(&mut connect(&server, "b", &tasks)).await, 0, "questions expire");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_of_a_large_cluster_answers_once_for_each_batch() {
    let size = ClusterSize::default();
    let started = Instant::now();
    let tasks = Tasks::new();
    size.set(5_000);
    // This node's rules advance by one revision per second.
    let agent = Agent::new(Store::new(), Default::default(), size.clone(), move |revision, _| {
        started.elapsed().as_secs() >= revision
    });
    let (mut near, far) = Channel::pair("a", "server");
    tasks.spawn_infallible(TASK, agent.serve(far));
    for batch in [[0, 1], [4, 5]] {
        let checks = batch.map(|revision| (revision, Removal { revision, endpoints: Vec::new() }));
        near.sender.send(&ToAgent::Check(checks.into())).await.unwrap();
        sleep(size.batch_interval()).await;
    }
    let mut answers = Vec::new();
    while let Ok(Ok(ToServer::Free(ids))) = timeout(LIFETIME, near.receiver.receive()).await {
        answers.push(ids);
    }
    assert_eq!(answers, [vec![0], vec![1, 4], vec![5]]);
}
