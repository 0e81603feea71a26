//! Membership changes: adding, removing, replacing and moving members.

use futures::future::join_all;
use kontiki_base::{CancellationToken, tasks::Tasks};
use kontiki_raft::{Error, MemberId, Start, Store, Tuning};

use crate::{
    cluster::{Node, leader_of, stop, three, voters, write_until},
    lab::{Directory, Lab, all, dump, eventually, free_address, put},
};

/// Three members, the leader first.
async fn led(lab: &Lab) -> Vec<Node> {
    let mut nodes = three(lab).await;
    let leader = leader_of(&nodes, None).await;
    nodes.rotate_left(leader);
    nodes
}

async fn start_with(lab: &Lab, name: &str, start: Start, tuning: Tuning) -> Node {
    let directory = Directory::new();
    let mut options = lab.options(name, directory.path().to_owned(), start);
    options.tuning = tuning;
    let store = Store::open(options.clone(), &Tasks::new()).await.unwrap();
    Node { store, options, directory }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_voter_is_promoted_only_on_request() {
    let lab = Lab::new();
    let first = Node::start(&lab, "m1", Start::Bootstrap).await;
    let second = Node::start(&lab, "m2", Start::Join).await;
    first.store.add_member(second.member()).await.unwrap();
    second.store.ready().await.unwrap();
    assert_eq!(voters(&first.store), 1);
    // The learner forwards its own promotion.
    second.store.promote_member(second.store.id()).await.unwrap();
    eventually("two voters", async || voters(&second.store) == 2).await;
    let unknown = first.store.promote_member(MemberId(7)).await.unwrap_err().to_string();
    assert!(unknown.contains("is not a member"), "{unknown}");
    let third = Node::start(&lab, "m3", Start::Join).await;
    first.store.add_member(third.member()).await.unwrap();
    eventually("three voters", async || voters(&third.store) == 3).await;
    stop(vec![first, second, third]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfer_to_a_member_fails_no_request() {
    let lab = Lab::new();
    let nodes = led(&lab).await;
    let done = CancellationToken::new();
    let writers =
        (0..6).map(|writer| write_until(nodes[writer % 3].store.clone(), writer, done.clone()));
    let moves = async {
        for round in 1..=6 {
            let (asked, to) = (&nodes[(round + 1) % 3].store, nodes[round % 3].store.id());
            asked.move_leadership(Some(to)).await.unwrap();
            assert_eq!(asked.leadership().borrow().leader, Some(to));
        }
        done.cancel();
    };
    let (written, ()) = tokio::join!(join_all(writers), moves);
    assert!(written.iter().all(|count| *count > 0), "{written:?}");
    let missing = nodes[0].store.move_leadership(Some(MemberId(7))).await.unwrap_err().to_string();
    assert!(missing.contains("is not a voter"), "{missing}");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_stops_campaigning() {
    let lab = Lab::new();
    let mut nodes = led(&lab).await;
    let removed = nodes.pop().unwrap();
    let id = removed.store.id();
    nodes[1].store.remove_member(id).await.unwrap();
    let term = nodes[0].store.member_statuses().await[0].report.clone().unwrap().term;
    eventually("it knows", async || removed.store.removal_reason().is_some()).await;
    let refused = removed.store.txn(put("a", "1")).await.unwrap_err();
    assert!(matches!(&refused, Error::Removed { reason } if reason.contains("removed")));
    nodes[0].store.txn(put("a", "2")).await.unwrap();
    let statuses = nodes[0].store.member_statuses().await;
    assert!(statuses.iter().all(|status| status.report.as_ref().unwrap().term == term));
    // The removed member's id and directory cannot be used again.
    let again = nodes[0].store.add_member(removed.member()).await.unwrap_err().to_string();
    assert!(again.contains("an id never comes back"), "{again}");
    let (options, _directory) = removed.stop().await;
    let reopened = Store::open(options, &Tasks::new()).await.unwrap_err().to_string();
    assert!(reopened.contains("start with an empty folder"), "{reopened}");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_removed_while_offline_does_not_disturb_the_cluster() {
    let lab = Lab::new();
    let mut nodes = led(&lab).await;
    let stopped = nodes.pop().unwrap();
    let id = stopped.store.id();
    let stopped = stopped.stop().await;
    nodes[0].store.remove_member(id).await.unwrap();
    let leader = nodes[0].store.leadership().borrow().leader;
    let back = Node::reopen(stopped).await;
    eventually("it knows", async || back.store.removal_reason().is_some()).await;
    let ready = back.store.ready().await.unwrap_err().to_string();
    assert!(ready.contains("removed"), "{ready}");
    nodes[1].store.txn(put("a", "1")).await.unwrap();
    assert_eq!(nodes[0].store.leadership().borrow().leader, leader);
    assert!(failed_read_indexes() < 100.0, "it goes on asking");
    nodes.push(back);
    stop(nodes).await;
}

/// Failed read index requests of all members of this process.
fn failed_read_indexes() -> f64 {
    let name = "etcd_server_slow_read_indexes_total";
    let families = prometheus::gather();
    let family = families.iter().find(|family| family.name() == name).unwrap();
    family.get_metric().iter().map(|metric| metric.get_counter().get_value()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_leader_hands_over_first() {
    let lab = Lab::new();
    let nodes = led(&lab).await;
    let id = nodes[0].store.id();
    nodes[0].store.remove_member(id).await.unwrap();
    eventually("two voters", async || voters(&nodes[1].store) == 2).await;
    nodes[1].store.txn(put("a", "1")).await.unwrap();
    eventually("it knows", async || nodes[0].store.removal_reason().is_some()).await;
    let remaining = nodes[1].store.id();
    nodes[1].store.remove_member(nodes[2].store.id()).await.unwrap();
    let last = nodes[1].store.remove_member(remaining).await.unwrap_err().to_string();
    assert!(last.contains("the only voter"), "{last}");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_member_is_replaced_in_one_step() {
    let lab = Lab::new();
    let mut nodes = led(&lab).await;
    let lost = nodes.pop().unwrap();
    let id = lost.store.id();
    lost.store.crash();
    drop(lost);
    let fresh = Node::start(&lab, "m4", Start::Join).await;
    let early = nodes[0].store.replace_member(id, fresh.store.id()).await.unwrap_err().to_string();
    assert!(early.contains("is not a learner of this cluster"), "{early}");
    nodes[0].store.add_member(fresh.member()).await.unwrap();
    fresh.store.ready().await.unwrap();
    eventually("replaced", async || {
        nodes[1].store.replace_member(id, fresh.store.id()).await.is_ok()
    })
    .await;
    let members = nodes[0].store.members();
    assert!(members.len() == 3 && members.iter().all(|member| member.voter), "{members:?}");
    assert!(members.iter().all(|member| member.id != id));
    nodes.push(fresh);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_of_all_members_is_reported() {
    let lab = Lab::new();
    let mut nodes = led(&lab).await;
    nodes[0].store.txn(put("a", "1")).await.unwrap();
    let at = nodes[1].store.read_index().await.unwrap();
    let dead = nodes.pop().unwrap();
    let id = dead.store.id();
    dead.store.crash();
    drop(dead);
    let statuses = nodes[1].store.member_statuses().await;
    assert_eq!(statuses.len(), 3);
    for status in statuses {
        assert_eq!(status.leads, status.member.id == nodes[0].store.id());
        match status.report {
            Ok(report) => {
                assert!(report.revision <= at && report.lag < 3, "{report:?}");
                assert_eq!(report.version, kontiki_raft::DATA_LEVEL);
                assert_ne!(status.member.id, id);
            }
            Err(_) => assert_eq!(status.member.id, id),
        }
    }
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_member_is_found_by_its_address_without_joining() {
    let lab = Lab::new();
    let first = Node::start(&lab, "m1", Start::Bootstrap).await;
    let waiting = Node::start(&lab, "m2", Start::Join).await;
    let found = first.store.member_at(&waiting.options.peer_address).await.unwrap();
    assert_eq!(found, waiting.member());
    assert_eq!(waiting.store.cluster_id(), 0, "asking is not adopting");
    let missing = first.store.member_at("127.0.0.1:1").await.unwrap_err().to_string();
    assert!(missing.contains("127.0.0.1:1"), "{missing}");
    let directory = Directory::new();
    let options = lab.options("m3", directory.path().to_owned(), Start::Bootstrap);
    let other = Store::open(options.clone(), &Tasks::new()).await.unwrap();
    let foreign = first.store.member_at(&options.peer_address).await.unwrap_err().to_string();
    assert!(foreign.contains("belongs to cluster"), "{foreign}");
    other.shutdown().await.unwrap();
    first.store.add_member(found).await.unwrap();
    waiting.store.ready().await.unwrap();
    stop(vec![first, waiting]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_find_each_other_after_all_addresses_changed() {
    let lab = Lab::new();
    let nodes = led(&lab).await;
    nodes[0].store.txn(put("a", "1")).await.unwrap();
    let mut stopped = Vec::new();
    for node in nodes {
        let (mut options, directory) = node.stop().await;
        options.listen = free_address();
        options.peer_address = options.listen.to_string();
        stopped.push((options, directory));
    }
    // The first two are configured with one address each; the last one is announced by the second.
    let addresses: Vec<String> = stopped.iter().map(|(o, _)| o.peer_address.clone()).collect();
    stopped[0].0.tuning.peers = vec![addresses[1].clone()];
    stopped[1].0.tuning.peers = vec![addresses[2].clone()];
    let nodes = join_all(stopped.into_iter().map(Node::reopen)).await;
    for node in &nodes {
        node.store.ready().await.unwrap();
        assert_eq!(dump(&node.store, all()).await, "a=1@2");
    }
    eventually("the membership knows", async || {
        let members = nodes[0].store.members();
        members.iter().all(|member| addresses.contains(&member.peer_address))
    })
    .await;
    stop(nodes).await;
}

fn supporting(level: u32) -> Tuning {
    Tuning { level, ..Tuning::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_older_data_or_another_protocol_cannot_join() {
    let lab = Lab::new();
    let first = start_with(&lab, "m1", Start::Bootstrap, supporting(2)).await;
    eventually("alone", async || first.store.cluster_version() == 2).await;
    let older = start_with(&lab, "m2", Start::Join, supporting(1)).await;
    let refused = first.store.add_member(older.member()).await.unwrap_err().to_string();
    assert!(refused.contains("up to level 1, and the cluster is at level 2"), "{refused}");
    // Versions of the protocol may differ by one.
    let speaking = |version| Tuning { version, ..supporting(2) };
    let next = start_with(&lab, "m3", Start::Join, speaking(2)).await;
    first.store.add_member(next.member()).await.unwrap();
    next.store.ready().await.unwrap();
    let newest = start_with(&lab, "m4", Start::Join, speaking(4)).await;
    let refused = first.store.add_member(newest.member()).await.unwrap_err().to_string();
    assert!(refused.contains("version 1 is too far from 4"), "{refused}");
    assert_eq!(first.store.cluster_version(), 2, "it never falls");
    stop(vec![first, older, next, newest]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade_raises_the_cluster_version_at_its_end() {
    let lab = Lab::new();
    let mut nodes = three(&lab).await;
    let (present, next) = (kontiki_raft::DATA_LEVEL, kontiki_raft::DATA_LEVEL + 1);
    let is = |nodes: &[Node], level| nodes.iter().all(|node| node.store.cluster_version() == level);
    eventually("present", async || is(&nodes, present)).await;
    for upgraded in 0..3 {
        assert!(is(&nodes, present), "{upgraded}");
        let (mut options, directory) = nodes.remove(0).stop().await;
        options.tuning = Tuning { cluster_version_max: Some(present), ..supporting(next) };
        nodes.push(Node::reopen((options, directory)).await);
        nodes[2].store.ready().await.unwrap();
        eventually("the others know", async || {
            let statuses = nodes[0].store.member_statuses().await;
            let new = statuses.iter().flat_map(|status| &status.report);
            new.filter(|report| report.version == next).count() == upgraded + 1
        })
        .await;
    }
    nodes[0].store.txn(put("a", "1")).await.unwrap();
    assert!(is(&nodes, present), "held back");
    for _ in 0..3 {
        let (mut options, directory) = nodes.remove(0).stop().await;
        options.tuning = supporting(next);
        nodes.push(Node::reopen((options, directory)).await);
        nodes[2].store.ready().await.unwrap();
    }
    eventually("raised", async || is(&nodes, next)).await;
    let (mut options, _directory) = nodes.remove(0).stop().await;
    options.tuning = supporting(present);
    let refused = Store::open(options, &Tasks::new()).await.err().unwrap().to_string();
    assert!(refused.contains("install the release of the other members"), "{refused}");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_were_held_back_can_return_to_their_earlier_release() {
    let lab = Lab::new();
    let mut nodes = three(&lab).await;
    let present = kontiki_raft::DATA_LEVEL;
    let next = kontiki_raft::DATA_LEVEL + 1;
    let is = |nodes: &[Node], level| nodes.iter().all(|node| node.store.cluster_version() == level);
    eventually("present", async || is(&nodes, present)).await;
    let held = || Tuning { cluster_version_max: Some(present), ..supporting(next) };
    // The earlier release has no limit, and one of its members may lead.
    let releases = [held(), held(), held(), supporting(present), supporting(present)];
    for tuning in releases.into_iter().chain([supporting(present), held(), held(), held()]) {
        let (mut options, directory) = nodes.remove(0).stop().await;
        options.tuning = tuning;
        nodes.push(Node::reopen((options, directory)).await);
        nodes[2].store.ready().await.unwrap();
        nodes[2].store.txn(put("a", "1")).await.unwrap();
        assert!(is(&nodes, present));
    }
    for node in &nodes {
        node.store.allow_cluster_version(None);
    }
    eventually("raised", async || is(&nodes, next)).await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_founded_while_held_back_can_go_to_the_earlier_release() {
    let lab = Lab::new();
    let present = kontiki_raft::DATA_LEVEL;
    let held = || Tuning { cluster_version_max: Some(present), ..supporting(present + 1) };
    let mut nodes = vec![start_with(&lab, "m1", Start::Bootstrap, held()).await];
    for name in ["m2", "m3"] {
        let joining = start_with(&lab, name, Start::Join, held()).await;
        nodes[0].store.add_member(joining.member()).await.unwrap();
        nodes.push(joining);
    }
    for node in &nodes {
        eventually("three voters", async || voters(&node.store) == 3).await;
    }
    // All stop first, so that the new leader finds the versions as they were recorded.
    let mut stopped = Vec::new();
    for node in nodes.drain(..) {
        stopped.push(node.stop().await);
    }
    for (mut options, directory) in stopped {
        options.tuning = supporting(present);
        nodes.push(Node::reopen((options, directory)).await);
    }
    for node in &nodes {
        node.store.ready().await.unwrap();
        node.store.txn(put("a", "1")).await.unwrap();
        assert_eq!(node.store.cluster_version(), present);
    }
    stop(nodes).await;
}
