//! Confirmations by the reports that nodes send unasked.

use kontiki_client::{Change, ObjectKey};
use kontiki_feed::Role;
use tokio::sync::watch;

use super::*;
use crate::{
    Reporter,
    ended::EndedEndpoints,
    wire::{Report, Reporting},
};

pub(super) fn report(revision: u64, is_used: bool) -> Option<Report> {
    Some(Report { revision, in_use: is_used.then(endpoint).into_iter().collect() })
}

pub(super) async fn send(channel: &mut Channel, report: Option<Report>) {
    channel.sender.send(&Reporting::Report(report)).await.unwrap();
    sleep(Duration::from_millis(1)).await;
}

pub(super) async fn reporting(server: &Arc<Server>, node: &str, first: Option<Report>) -> Channel {
    let (near, mut far) = Channel::pair(node, "server");
    Tasks::new().spawn_infallible(TASK, server.clone().take_reports(near));
    send(&mut far, first).await;
    far
}

async fn asking(server: &Arc<Server>) -> Channel {
    let mut channel = connect(server, "a", &Tasks::new());
    channel.sender.send(&ask("web", vec![endpoint()])).await.unwrap();
    channel
}

async fn next<T: serde::de::DeserializeOwned>(channel: &mut Channel) -> Option<T> {
    timeout(Duration::from_millis(100), channel.receiver.receive()).await.ok().map(Result::unwrap)
}

async fn next_report(channel: &mut Channel) -> Option<Report> {
    let Reporting::Report(report) = next(channel).await? else { panic!("it is a question") };
    report
}

async fn is_confirmed(channel: &mut Channel) -> bool {
    next::<ToAgent>(channel)
        .await
        .inspect(|message| assert!(matches!(message, ToAgent::Confirmed(1))))
        .is_some()
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_for_the_reports_of_live_nodes_and_no_node_is_asked() {
    let server = Server::new(TwoNodes);
    let _own = reporting(&server, "a", report(7, false)).await;
    let _lost = reporting(&server, "lost", report(1, true)).await;
    let mut other = reporting(&server, "b", report(6, false)).await;
    let mut checked = connect(&server, "b", &Tasks::new());
    let mut asking = asking(&server).await;
    assert!(!is_confirmed(&mut asking).await, "the node may not have added the pod yet");
    send(&mut other, report(7, true)).await;
    assert!(!is_confirmed(&mut asking).await, "the node uses the endpoint");
    drop(other);
    let _renewed = reporting(&server, "a", report(8, false)).await;
    assert!(!is_confirmed(&mut asking).await, "a lost tunnel confirms nothing");
    let _other = reporting(&server, "b", report(7, false)).await;
    assert!(is_confirmed(&mut asking).await);
    assert_eq!(checks(&mut checked).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_name_its_endpoints_is_asked() {
    let server = Server::new(TwoNodes);
    let _own = reporting(&server, "a", report(7, false)).await;
    let mut other = reporting(&server, "b", report(7, false)).await;
    send(&mut other, None).await;
    let mut asking = asking(&server).await;
    assert!(!is_confirmed(&mut asking).await);
    let tasks = Tasks::new();
    tasks.spawn_infallible(TASK, agent(0).serve(connect(&server, "b", &tasks)));
    assert!(is_confirmed(&mut asking).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_at_once_in_a_small_cluster_and_with_its_heartbeat_in_a_large_one() {
    for (nodes, is_prompt) in [(32, true), (33, false)] {
        let agent = agent(50);
        agent.size.set(nodes);
        let (beat, beats) = watch::channel(());
        let (mut near, far) = Channel::pair("a", "server");
        Tasks::new().spawn_infallible(TASK, Reporter::new(&agent, Role::Applies).serve(far, beats));
        assert_eq!(next_report(&mut near).await, report(0, true));
        assert_eq!(next_report(&mut near).await, report(7, false).filter(|_| is_prompt));
        beat.send_replace(());
        assert_eq!(next_report(&mut near).await, report(7, false).filter(|_| !is_prompt));
    }
}

#[test]
fn an_endpoint_is_named_while_it_has_ended_and_is_in_use() {
    let mut ended = EndedEndpoints::default();
    let start = Instant::now();
    let mut old = None;
    // Each row has the second, whether the endpoint is ready if it exists, whether the rules have
    // it, and whether the report names it.
    for (second, ready, is_routed, is_named) in [
        (0, Some(true), true, false),
        (1, Some(false), true, true),
        (2, Some(false), false, false),
        (3, Some(false), true, true),
        (4, Some(true), true, false),
        (5, None, true, true),
        (36, None, true, false),
    ] {
        let now = start + Duration::from_secs(second);
        let new = ready.map(|ready| Arc::new(slice("1", ready, !ready)));
        let change = Change { key: ObjectKey::new("n", "web-1"), old, new };
        ended.record_revision(&change);
        ended.record_endpoints(&change, now);
        let is_free = |_, endpoints: &[SocketAddr]| endpoints.is_empty() || !is_routed;
        assert_eq!(ended.report(7, is_free, now), report(7, is_named), "at {second} s");
        old = change.new;
    }
}
