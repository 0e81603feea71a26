//! Tests of leaders that are paused for seconds and then continue.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use kontiki_base::CancellationToken;
use rustix::process::Signal;

use crate::{
    lab::{Lab, eventually},
    process::{Process, leader_first, three},
};

/// The outcome of concurrent increments of one counter.
#[derive(Default)]
pub(crate) struct Increments {
    pub(crate) acknowledged: Vec<u64>,
    /// The number of attempts with an unknown outcome.
    pub(crate) unknown: u64,
}

/// Increments a counter through one member until told to stop.
pub(crate) async fn raise(member: &Process, key: &str, done: &CancellationToken) -> Increments {
    let mut raised = Increments::default();
    while !done.is_cancelled() {
        match member.tell(&format!("increment {key}")).await {
            Ok(answer) => {
                if let Some(number) = answer.strip_prefix("raised ") {
                    raised.acknowledged.push(number.parse().unwrap());
                }
            }
            Err(_) => raised.unknown += 1,
        }
    }
    raised
}

/// Every acknowledged number was returned once, and the counter is the number of acknowledged
/// increments plus some of the unknown ones.
pub(crate) async fn check_counter(member: &Process, key: &str, raised: &[Increments]) {
    let all: Vec<u64> = raised.iter().flat_map(|raised| raised.acknowledged.clone()).collect();
    let once: BTreeSet<u64> = all.iter().copied().collect();
    assert_eq!(once.len(), all.len(), "a number was acknowledged twice");
    let unknown: u64 = raised.iter().map(|raised| raised.unknown).sum();
    let found = member.must(&format!("get {key}")).await;
    let (value, version) = found.split_once(' ').unwrap();
    assert_eq!(value, version, "a write was applied twice");
    let (value, acknowledged) = (value.parse::<u64>().unwrap(), all.len() as u64);
    assert!(
        (acknowledged..=acknowledged + unknown).contains(&value),
        "{acknowledged} acknowledged, {unknown} unknown, and the counter is at {value}"
    );
    assert!(once.last().is_none_or(|last| *last <= value));
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_leader_serves_no_stale_read() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    let mut stale = BTreeSet::new();
    for round in 1..=2u64 {
        leader_first(&mut members).await;
        members[0].must(&format!("put a {round}-before")).await;
        members[0].signal(Signal::STOP);
        // Wait until all threads have stopped. A thread that still runs could answer a read before
        // the write below.
        members[0].stopped().await;
        // These reads wait in the paused member's stdin, and are handled first when it resumes.
        let held = &members[0];
        let reads = join_all((0..20).map(|_| held.tell("get a")));
        let elsewhere = async {
            eventually("a new leader", async || {
                members[1].must("leader").await != held.id.to_string()
            })
            .await;
            members[1].must(&format!("put a {round}-after")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            held.signal(Signal::CONT);
        };
        let (reads, ()) = tokio::join!(reads, elsewhere);
        stale.extend(reads.into_iter().flatten().filter(|read| !read.contains("-after")));
        members[0].must("ready").await;
    }
    assert!(stale.is_empty(), "stale reads: {stale:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_all_members_keeps_the_leader() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    // On a busy machine a leader may also be replaced for good reasons, but not after most pauses.
    let mut kept = 0;
    for _ in 0..5 {
        leader_first(&mut members).await;
        members[0].must("put a before").await;
        let term = members[0].number("term").await;
        members.iter().for_each(|member| member.signal(Signal::STOP));
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        members.iter().for_each(|member| member.signal(Signal::CONT));
        members[1].must("put a after").await;
        kept += usize::from(members[1].number("term").await == term);
    }
    assert!(kept >= 3, "the leader has outlasted {kept} of 5 pauses");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_pauses_in_a_row_cost_no_member_its_quorum() {
    let lab = Lab::new();
    let members = three(&lab).await;
    members[0].must("put a before").await;
    for _ in 0..2 {
        members.iter().for_each(|member| member.signal(Signal::STOP));
        tokio::time::sleep(Duration::from_millis(3_900)).await;
        members.iter().for_each(|member| member.signal(Signal::CONT));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for member in &members {
        assert_eq!(member.must("get a").await, "before 1");
        assert!(!member.said().contains("reaches no quorum"), "{}", member.said());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_does_not_return_from_a_pause_of_all_members_is_replaced() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members.iter().for_each(|member| member.signal(Signal::STOP));
    tokio::time::sleep(Duration::from_secs(1)).await;
    members[1..].iter().for_each(|member| member.signal(Signal::CONT));
    leader_first(&mut members[1..]).await;
    members[1].must("put a after").await;
    assert_eq!(members[2].must("get a").await, "after 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_leaders_lose_and_repeat_no_write() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let members = Arc::new(members);
    let done = CancellationToken::new();
    let raising = (0..9).map(|n| {
        let (members, done) = (members.clone(), done.clone());
        async move { raise(&members[n % 3], &format!("c{}", n % 2), &done).await }
    });
    let pauses = async {
        for held in &members[..2] {
            let before = members[2].number("revision").await;
            eventually("progress", async || members[2].number("revision").await > before + 50)
                .await;
            held.signal(Signal::STOP);
            tokio::time::sleep(Duration::from_secs(2)).await;
            held.signal(Signal::CONT);
        }
        let before = members[0].number("revision").await;
        eventually("progress at its end", async || members[0].number("revision").await > before)
            .await;
        done.cancel();
    };
    let (raised, ()) = tokio::join!(join_all(raising), pauses);
    let (even, odd): (Vec<_>, Vec<_>) =
        raised.into_iter().enumerate().partition(|(n, _)| n % 2 == 0);
    for (key, raised) in [("c0", even), ("c1", odd)] {
        let raised: Vec<Increments> = raised.into_iter().map(|(_, raised)| raised).collect();
        check_counter(&members[0], key, &raised).await;
    }
}
