//! Tests of network partitions: writes to an isolated leader are applied once or not at all, or
//! time out; a follower without a link to the leader is relayed by another member.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use kontiki_base::CancellationToken;

use crate::{
    lab::{Lab, eventually},
    pause::{check_counter, raise},
    process::{Process, leader_first, three},
};

const ISOLATED: &str = "trap peer.call=fail; peer.serve=fail";
const HEALED: &str = "trap ";

async fn replaced(held: &Process, by: &Process) {
    eventually("a new leader", async || by.must("leader").await != held.id.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_to_an_isolated_leader_is_applied_once_or_times_out() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let members = Arc::new(members);
    let done = CancellationToken::new();
    let raising = (0..6).map(|n| {
        let (members, done) = (members.clone(), done.clone());
        async move { raise(&members[n % 3], "counter", &done).await }
    });
    let faults = async {
        // Writes are retried until the partition heals.
        members[0].must(ISOLATED).await;
        let writes = join_all((0..20).map(|n| {
            let member = &members[0];
            async move { member.tell(&format!("put w{n} x")).await }
        }));
        let heal = async {
            replaced(&members[0], &members[1]).await;
            tokio::time::sleep(Duration::from_secs(2)).await;
            members[0].must(HEALED).await;
        };
        let (writes, ()) = tokio::join!(writes, heal);
        assert!(writes.iter().all(Result::is_ok), "{writes:?}");
        for n in 0..20 {
            assert_eq!(members[0].must(&format!("get w{n}")).await, "x 1");
        }
        // Without a response in time, the outcome is unknown.
        let leads = {
            let leader = members[1].must("leader").await;
            members.iter().find(|member| member.id.to_string() == leader).unwrap()
        };
        leads.must(ISOLATED).await;
        let unknown = leads.tell("put u x").await.unwrap_err();
        assert!(unknown.contains("no reply from a leader within"), "{unknown}");
        eventually("it notices", async || leads.must("isolated").await == "true").await;
        leads.must(HEALED).await;
        eventually("it is back", async || leads.must("isolated").await == "false").await;
        done.cancel();
    };
    let (raised, ()) = tokio::join!(join_all(raising), faults);
    members[0].must("ready").await;
    check_counter(&members[0], "counter", &raised).await;
    let found = members[0].must("get u").await;
    assert!(["0 0", "x 1"].contains(&found.as_str()), "{found}");
}

fn cut_from(other: &Process) -> String {
    format!("trap peer.call=fail:{0}; peer.serve=fail:{0}", other.id)
}

#[tokio::test(flavor = "multi_thread")]
async fn member_without_a_link_to_the_leader_is_relayed() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let [leader, cut, between] = members.as_slice() else { panic!("three members") };
    leader.must("put a x").await;
    eventually("it has it", async || cut.must("peek a").await == "x 1").await;
    let (term, lease) = (leader.must("term").await, leader.must("grant 60").await);
    leader.must(&cut_from(cut)).await;
    cut.must(&cut_from(leader)).await;

    // Requests to the leader succeed, and reads are linearizable.
    cut.must("put b x").await;
    assert_eq!(between.must("get b").await, "x 1");
    for number in 0..20 {
        between.must(&format!("put c {number}")).await;
        assert_eq!(cut.must("get c").await, format!("{number} {}", number + 1));
    }
    assert_eq!(cut.must(&format!("renew {lease}")).await, "60");
    cut.add(between).await;
    assert_eq!(cut.must("increment counter").await, "raised 1");
    let revision = leader.number("revision").await;
    let order = format!("hash {revision}");
    eventually("it has all", async || cut.number("revision").await >= revision).await;
    assert_eq!(cut.must(&order).await, leader.must(&order).await);
    assert!(leader.said().contains("the member is called through a relay"), "{}", leader.said());

    // There was no election.
    for member in &members {
        assert_eq!(member.must("term").await, term, "{}", member.said());
        assert_eq!(member.number("leader").await, leader.id);
    }

    let heal = async || {
        leader.must(HEALED).await;
        cut.must(HEALED).await;
    };
    heal().await;
    for member in [leader, cut] {
        eventually("the direct way again", async || {
            // A member tests the direct route when it makes a call.
            cut.must(&format!("renew {lease}")).await;
            member.said().contains("the member is called directly again")
        })
        .await;
    }
    // New streams replace those through the relay.
    cut.must("put b y").await;
    assert_eq!(cut.must("get b").await, "y 2");

    // Without a relay, requests to the leader time out; serializable reads still work.
    let isolated = format!("{}; {}", cut_from(leader), &cut_from(between)["trap ".len()..]);
    cut.must(&isolated).await;
    between.must("put c last").await;
    let (unknown, stale) = tokio::join!(cut.tell("get c"), cut.must("peek c"));
    assert!(unknown.unwrap_err().contains("no reply from a leader within"));
    assert_eq!(stale, "19 20");
    eventually("it notices", async || cut.must("isolated").await == "true").await;
    assert_eq!(between.must("isolated").await, "false");
    heal().await;
    assert_eq!(cut.must("get c").await, "last 21");
    assert_eq!(leader.must("term").await, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_that_gets_entries_but_cannot_call_is_isolated() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let (leader, mute, other) = (&members[0], &members[1], &members[2]);
    mute.must("trap peer.call=fail").await;
    eventually("it notices", async || {
        leader.must("put a x").await;
        mute.must("isolated").await == "true"
    })
    .await;
    assert_eq!(other.must("isolated").await, "false");
    mute.must(HEALED).await;
    eventually("it is back", async || mute.must("isolated").await == "false").await;
}
