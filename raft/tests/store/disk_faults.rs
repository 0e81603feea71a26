//! Tests of members with slow or failing disks, and of members whose state differs.

use std::sync::Arc;

use futures::future::join_all;
use kontiki_base::CancellationToken;

use crate::{
    lab::{Lab, eventually},
    pause::{check_counter, raise},
    process::{Process, leader_first, three},
};

/// Waits until all members hold the same state, and returns the revision.
pub(crate) async fn converge(members: &[Process]) -> u64 {
    let revision = members[0].number("index").await;
    for member in members {
        eventually("the same revision", async || member.number("revision").await >= revision).await;
    }
    revision
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_slow_disk_hands_leadership_over_once() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let members = Arc::new(members);
    let slow = &members[0];
    slow.must("trap log.flush=sleep:350").await;
    let done = CancellationToken::new();
    let raising = (0..6).map(|n| {
        let (members, done) = (members.clone(), done.clone());
        async move { raise(&members[1 + n % 2], "counter", &done).await }
    });
    let moved = async {
        let own = slow.id.to_string();
        eventually("another leader", async || {
            let leader = members[1].must("leader").await;
            leader != own && leader != "0"
        })
        .await;
        let before = members[1].number("revision").await;
        eventually("quick writes", async || members[1].number("revision").await > before + 50)
            .await;
        done.cancel();
    };
    let (raised, ()) = tokio::join!(join_all(raising), moved);
    check_counter(&members[1], "counter", &raised).await;
    let said = slow.said();
    assert!(said.contains("the disk of the log is slow"), "{said}");
    assert_eq!(said.matches("handing leadership over").count(), 1, "{said}");
    assert!(said.contains("reason=its disk is slow fsync_p99="), "{said}");
    eventually("a counted move", async || {
        slow.must("metric kontiki_store_sick_leader_handovers_total").await == "1"
    })
    .await;
    assert_eq!(slow.must("alarms").await, "SlowDisk");
    // A slow member has longer election timeouts.
    eventually("wider time-outs", async || {
        let timeout = slow.must("metric kontiki_store_election_timeout_seconds").await;
        timeout.parse::<f64>().unwrap() > 0.6
    })
    .await;
    slow.wait_for_log("election timeout increased").await;
    slow.must("trap ").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_elected_although_a_sync_takes_longer_than_the_election_timeout() {
    for delays in [[200, 200], [700, 700], [0, 700]] {
        let lab = Lab::new();
        let mut members = three(&lab).await;
        leader_first(&mut members).await;
        members[0].must("put key before").await;
        converge(&members).await;
        for (follower, millis) in members[1..].iter().zip(delays) {
            follower.must(&format!("trap log.flush=sleep:{millis}")).await;
        }
        let term = members[1].number("term").await;
        let _directory = members[0].kill().await;
        eventually("a write", async || members[1].tell("put key after").await.is_ok()).await;
        let elections = members[1].number("term").await - term;
        assert!(elections <= 3, "{elections} elections with syncs of {delays:?} ms");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hands_over_does_not_campaign_against_a_slow_successor() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members[0].must("put key before").await;
    converge(&members).await;
    for follower in &members[1..] {
        follower.must("trap log.flush=sleep:400").await;
    }
    let term = members[0].number("term").await;
    members[0].must("transfer").await;
    assert_eq!(members[0].must("leads").await, "false");
    assert_eq!(members[0].number("term").await, term + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_do_not_wait_for_a_slow_disk_but_for_one_that_hangs() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let leader = &members[0];
    leader.must("put key before").await;
    converge(&members).await;
    for follower in &members[1..] {
        follower.must("trap log.flush=sleep:30000").await;
    }
    let reading = async {
        // The read needs heartbeats that the followers get after the entry.
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        leader.must("index").await;
        leader.wait_for_log("this member reaches no quorum").await;
    };
    let writing = async {
        let outcome = leader.tell("put key after").await;
        assert!(outcome.is_err(), "no follower has the entry on its disk");
        std::future::pending().await
    };
    tokio::select! { biased;
        () = writing => {}
        () = reading => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn election_timeouts_narrow_when_the_disk_has_recovered() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    let [leader, slow, other] = members.as_slice() else { panic!("three members") };
    let term = leader.must("term").await;
    let timeout = async |member: &Process| {
        let timeout = member.must("metric kontiki_store_election_timeout_seconds").await;
        timeout.parse::<f64>().unwrap()
    };
    let calm = timeout(slow).await;
    assert!(calm > 0.0, "it has not been felt yet");
    slow.must("trap log.flush=sleep:350").await;
    eventually("time-outs twice as wide", async || {
        leader.must("put a x").await;
        timeout(slow).await > calm * 1.5
    })
    .await;
    slow.must("trap ").await;
    // Timeouts may have widened twice: each step back takes ten seconds without a stall.
    for step in ["narrower", "as before"] {
        eventually(step, async || {
            leader.must("put a y").await;
            let now = timeout(slow).await;
            now < calm * 1.1
                || (step == "narrower" && slow.said().contains("election timeout decreased"))
        })
        .await;
    }
    slow.wait_for_log("election timeout increased").await;
    slow.wait_for_log("election timeout decreased").await;
    assert_eq!(slow.must("alarms").await, "");
    assert!((timeout(other).await - calm).abs() < f64::EPSILON, "one follower is not the others");
    assert_eq!(leader.must("term").await, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_whose_disk_blocks_raft_sends_its_clients_away() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members[1].must("ready").await;
    members[1].must("trap log.append=sleep:3600000;peer.serve=sleep:3600000").await;
    members[0].must("put a x").await;
    eventually("it notices", async || members[1].must("isolated").await == "true").await;
    members.remove(1).kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_hanging_disk_is_replaced() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members[0].must("put a x").await;
    let revision = converge(&members).await;
    let hung = members.remove(0);
    hung.must("trap log.flush=sleep:3600000").await;
    // Requests to the hanging member have an unknown outcome; the others continue.
    members[0].must("put b x").await;
    eventually("another leader", async || {
        let leader = members[1].number("leader").await;
        leader != hung.id && leader != 0
    })
    .await;
    assert!(hung.said().contains("handing leadership over reason=its disk is slow"));
    for number in 0..20 {
        members[number % 2].must(&format!("put c{number} x")).await;
    }
    assert_eq!(hung.must("peek a").await, "x 1", "what it had, it still tells");
    assert_eq!(hung.must("alarms").await, "SlowDisk");
    // The member works again after a restart with another disk.
    let back = Process::open(hung.kill().await, "").await.unwrap();
    back.must("ready").await;
    members.push(back);
    assert!(converge(&members).await > revision);
    let revision = converge(&members).await;
    let order = format!("hash {revision}");
    assert_eq!(members[2].must(&order).await, members[0].must(&order).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_cannot_append_stops_without_affecting_the_others() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members[1].must("trap log.append=full@1").await;
    members[0].must("put a x").await;
    let member = members.remove(1);
    let directory = member.ended().await;
    assert!(member.said().contains("No space left on device"), "{}", member.said());
    members[0].must("put b x").await;
    members.push(Process::open(directory, "").await.unwrap());
    members[2].must("ready").await;
    let revision = converge(&members).await;
    let order = format!("hash {revision}");
    assert_eq!(members[2].must(&order).await, members[0].must(&order).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_member_stops_serving() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    for number in 0..20 {
        members[0].must(&format!("put k{number} x")).await;
    }
    converge(&members).await;
    assert_eq!(members[0].must("compare").await, "");
    members[1].must("corrupt k7").await;
    assert_eq!(members[0].must("compare").await, members[1].id.to_string());
    assert_eq!(members[0].must("metric kontiki_store_hash_mismatch_total").await, "1");
    for order in ["get k1", "peek k1", "put k1 y", "index"] {
        let refused = members[1].tell(order).await.unwrap_err();
        assert!(refused.contains("this member is corrupt"), "{order}: {refused}");
    }
    assert_eq!(members[1].must("serves").await, "false");
    assert_eq!(members[0].must("serves").await, "true");
    members[1].wait_for_log("it refuses to serve: this member cannot be repaired").await;
    // It is still corrupt after a restart.
    let odd = members.remove(1);
    let odd = Process::open(odd.kill().await, "").await.unwrap();
    assert!(odd.tell("get k1").await.unwrap_err().contains("this member is corrupt"));
    assert_eq!(odd.must("alarms").await, "Corrupt");
    members[0].must("put k1 y").await;
    assert_eq!(members[1].must("get k1").await, "y 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_leader_loses_leadership() {
    let lab = Lab::new();
    let mut members = three(&lab).await;
    leader_first(&mut members).await;
    members[0].must("put k x").await;
    converge(&members).await;
    let own = members[0].id.to_string();
    members[0].must("corrupt k").await;
    assert_eq!(members[0].must("compare").await, own);
    eventually("another leader", async || {
        let leader = members[1].must("leader").await;
        leader != own && leader != "0"
    })
    .await;
    members[1].must("put k y").await;
    assert_eq!(members[2].must("get k").await, "y 2");
    assert!(members[0].said().contains("reason=its state differs"), "{}", members[0].said());
}
