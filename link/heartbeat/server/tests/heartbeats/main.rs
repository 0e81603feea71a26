//! Tests of heartbeats, reports and verdicts over real sockets. Lost machines are tested in the
//! chaos suite.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod cluster;

use std::{
    collections::BTreeSet,
    future::pending,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kontiki_heartbeat::{
    agent::Heartbeats,
    probe::Echo,
    wire::{CHANNEL, Heartbeat, HeartbeatResponse},
};
use kontiki_raft::AskError;
use kontiki_tunnel::{Channel, Channels};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::{mpsc, watch},
    time::timeout,
};

use self::cluster::{Cluster, LOCAL, Server, TASK, WAIT_MAX};

async fn until_answered(heartbeats: &Heartbeats, expected: bool) {
    let mut answered = heartbeats.replaces_lease();
    timeout(WAIT_MAX, answered.wait_for(|now| *now == expected)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdicts_follow_the_heartbeats_while_a_member_hangs_and_after_an_election() {
    let mut cluster = Cluster::start(3).await;
    let unknown = cluster.servers[0].store.ask(cluster.servers[1].store.id(), "x", Bytes::new());
    assert_eq!(unknown.await, Err(AskError::Unknown));
    // The third server knows no Nodes, like a witness, and the second server never reports.
    for server in &cluster.servers[..2] {
        server.liveness.follow_nodes(
            || BTreeSet::from(["old".to_owned()]),
            watch::channel(0).1,
            &server.tasks,
        );
    }
    cluster.servers[1].store.answer("heartbeats", |_, _| pending());
    let (heartbeats, agent) = cluster.start_agent(cluster.addresses());
    until_answered(&heartbeats, true).await;
    let first = &cluster.servers[0];
    if !first.leads() {
        first.store.move_leadership(Some(first.store.id())).await.unwrap();
    }
    cluster.until_overdue(&["old"]).await;

    let Server { liveness, tasks, store, .. } = &cluster.servers[2];
    liveness.follow_nodes(|| BTreeSet::from(["old".to_owned()]), watch::channel(0).1, tasks);
    agent.stop().await;
    store.move_leadership(Some(store.id())).await.unwrap();
    cluster.until_overdue(&["n1", "old"]).await;

    cluster.servers.remove(1).stop().await;
    let (heartbeats, agent) = cluster.start_agent(cluster.addresses());
    until_answered(&heartbeats, true).await;
    cluster.until_overdue(&["old"]).await;
    agent.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tunnel_that_carries_nothing_is_replaced() {
    let cluster = Cluster::start(1).await;
    let relay = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let (heartbeats, agent) = cluster.start_agent(vec![relay.local_addr().unwrap().to_string()]);
    let accept = async || {
        let (near, _) = timeout(WAIT_MAX, relay.accept()).await.unwrap().unwrap();
        (near, TcpStream::connect(cluster.servers[0].address.as_str()).await.unwrap())
    };
    let mut first = accept().await;
    tokio::select! {
        ended = copy_bidirectional(&mut first.0, &mut first.1) => panic!("{ended:?}"),
        () = until_answered(&heartbeats, true) => {}
    }
    // The first connection stays open, so the agent can notice the failure only by the missing
    // responses.
    until_answered(&heartbeats, false).await;
    let mut second = accept().await;
    let relaying = async move { copy_bidirectional(&mut second.0, &mut second.1).await.map(drop) };
    cluster.servers[0].tasks.spawn(TASK, relaying);
    until_answered(&heartbeats, true).await;
    drop(first);
    agent.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_is_slowed_down_and_a_large_heartbeat_closes_the_channel() {
    let cluster = Cluster::start(1).await;
    let (opened, mut channels) = mpsc::channel::<Channel>(1);
    let mut handlers = Channels::default();
    handlers.register(CHANNEL, move |channel| {
        drop(opened.try_send(channel));
        async {}
    });
    let agent = cluster.connect(handlers, watch::channel(cluster.addresses()).1);
    let mut channel = timeout(WAIT_MAX, channels.recv()).await.unwrap().unwrap();
    let mut heartbeat =
        Heartbeat { address: LOCAL, is_server: false, echoes: Vec::new(), work: None };
    let began = Instant::now();
    for _ in 0..=10 {
        channel.sender.send(&heartbeat).await.unwrap();
        let answer: HeartbeatResponse = channel.receiver.receive().await.unwrap();
        assert_eq!(answer.voters, [answer.member]);
    }
    assert!(began.elapsed() >= Duration::from_millis(500));

    let began = Instant::now();
    channel.sender.send_copies(&heartbeat, 21).await.unwrap();
    for _ in 0..21 {
        let answer = timeout(WAIT_MAX, channel.receiver.receive::<HeartbeatResponse>());
        answer.await.expect("each heartbeat of a pile is answered").unwrap();
    }
    assert!(began.elapsed() >= Duration::from_millis(500));

    heartbeat.echoes = vec![Echo { address: LOCAL, silent_ms: 0, missed: 0 }; 500];
    channel.sender.send(&heartbeat).await.unwrap();
    assert!(channel.receiver.receive::<HeartbeatResponse>().await.is_err());
    assert!(timeout(WAIT_MAX, channels.recv()).await.is_ok(), "the channel is opened again");
    agent.stop().await;
    cluster.stop().await;
}

#[tokio::test]
async fn heartbeats_are_answered_while_the_runtime_of_requests_is_blocked() {
    let cluster = Cluster::start(1).await;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (answered, answers) = std::sync::mpsc::channel::<HeartbeatResponse>();
    let mut handlers = Channels::default();
    handlers.register(CHANNEL, move |mut channel| {
        let answered = answered.clone();
        let heartbeat =
            Heartbeat { address: LOCAL, is_server: false, echoes: Vec::new(), work: None };
        async move {
            while channel.sender.send(&heartbeat).await.is_ok()
                && let Ok(answer) = channel.receiver.receive().await
                && answered.send(answer).is_ok()
            {}
        }
    });
    let on_agents_runtime = runtime.enter();
    let agent = cluster.connect(handlers, watch::channel(cluster.addresses()).1);
    drop(on_agents_runtime);
    let is_answered = async || answers.try_recv().is_ok();
    kontiki_testkit::eventually("the tunnel is open", WAIT_MAX, is_answered).await.unwrap();

    // This loop blocks the only thread of the server's runtime.
    let blocked = Instant::now();
    while !answers.recv_timeout(WAIT_MAX).unwrap().is_stalled {
        assert!(blocked.elapsed() < WAIT_MAX, "no answer says that requests hang");
    }
    agent.stop().await;
    runtime.shutdown_background();
    cluster.stop().await;
}
