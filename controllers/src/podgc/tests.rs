//! Plans for ended and orphaned pods.

use std::time::Duration;

use expect_test::{Expect, expect};

use super::{delete_surplus, plan};
use crate::{
    Options,
    cluster_cache::{Key, Kind},
    testing::{self, Fake, context, context_at, key},
};

fn check(cache: &str, expected: &Expect) {
    let plan = plan(&Options::default(), &testing::cache(cache), &key("web"), context());
    testing::check(&plan, expected);
}

#[test]
fn pods_of_a_deleted_node_are_deleted_after_the_quarantine() {
    let mut fake = Fake::new(
        "
        node n1 ready
        pod web node=n1 ready
        ",
    );
    let plan_now = |fake: &Fake| plan(&Options::default(), &fake.cache, &key("web"), context());
    testing::check(&plan_now(&fake), &expect!["because it has a node"]);
    fake.now = testing::now() - Duration::from_secs(30);
    fake.remove(Kind::Node, &Key::new("", "n1"));
    testing::check(
        &plan_now(&fake),
        &expect![[r#"
        because its node may be created again
        recheck after 10 s"#]],
    );
    fake.now = testing::now() - Duration::from_secs(41);
    let mut fake = Fake::new(
        "
        node n1 ready
        pod web node=n1 ready
        ",
    );
    fake.now = testing::now() - Duration::from_secs(41);
    fake.remove(Kind::Node, &Key::new("", "n1"));
    testing::check(
        &plan_now(&fake),
        &expect![[r#"
        status Pod web {status:{conditions:[{lastTransitionTime:2033-05-18T03:25:00Z status:True type:Ready}, {lastTransitionTime:2033-05-18T03:33:20Z message:PodGC: node no longer exists reason:DeletionByPodGC status:True type:DisruptionTarget}] phase:Failed}}
        delete Pod web grace=0"#]],
    );
}

#[test]
fn a_new_pod_of_a_node_that_is_long_gone_gets_its_own_quarantine() {
    let mut fake = Fake::new("node n1 ready\npod web node=n1 phase=Pending age=5");
    fake.now = testing::now() - Duration::from_secs(100);
    fake.remove(Kind::Node, &Key::new("", "n1"));
    testing::check(
        &plan(&Options::default(), &fake.cache, &key("web"), context()),
        &expect![[r#"
        because its node may be created again
        recheck after 35 s"#]],
    );
}

#[test]
fn plan_waits_for_nodes_that_the_cache_may_not_show() {
    let mut cache = testing::cache("pod web node=n9 ready");
    cache.set_revision_seen(Kind::Node, Box::new(|| 7));
    testing::check(
        &plan(&Options::default(), &cache, &key("web"), context()),
        &expect![[r#"
            because the cache may not show its node yet
            awaits Node at 101"#]],
    );
}

#[test]
fn unscheduled_pod_that_is_deleted_in_the_foreground_fails_only_if_it_stays() {
    let cache = testing::cache("pod web phase=Pending deleting finalizers=foregroundDeletion");
    let pod = cache.pods.get(&key("web")).unwrap();
    let deleted = pod.metadata.deletion_timestamp.as_ref().unwrap().0;
    for (seconds, is_failed, recheck) in [(5, false, Some(15)), (20, true, None)] {
        let mut context = context();
        context.now = deleted + Duration::from_secs(seconds);
        let plan = plan(&Options::default(), &cache, &key("web"), context);
        assert_eq!(plan.actions().next().is_some(), is_failed);
        assert_eq!(plan.recheck_after, recheck.map(Duration::from_secs));
    }
}

#[test]
fn unscheduled_and_out_of_service_pods_are_deleted() {
    check(
        "pod web phase=Pending deleting",
        &expect![[r#"
        status Pod web {status:{phase:Failed}}
        delete Pod web grace=0"#]],
    );
    check("pod web phase=Pending", &expect!["because it has no node yet"]);
    check(
        "
        node n1 ready=Unknown taints=node.kubernetes.io/out-of-service:NoExecute
        pod web node=n1 ready deleting
        ",
        &expect![[r#"
            status Pod web {status:{phase:Failed}}
            delete Pod web grace=0"#]],
    );
}

#[test]
fn oldest_terminated_pods_beyond_the_threshold_are_deleted() {
    let options = Options { terminated_pod_gc_threshold: 1, ..Options::default() };
    let cache = testing::cache(
        "
        pod a phase=Succeeded age=10
        pod b phase=Failed age=300
        pod c phase=Succeeded age=200
        pod d phase=Running
        ",
    );
    testing::check(
        &delete_surplus(&options, &cache),
        &expect![[r#"
        delete Pod b grace=0
        delete Pod c grace=0"#]],
    );
}

/// All orphaned pods are deleted in time, and no others.
#[test]
fn only_orphaned_pods_are_deleted() {
    let mut fake = Fake::new(
        "
        node n1 ready
        node n2 ready
        pod kept node=n1 ready
        pod new phase=Pending
        pod lost-1 node=n2 ready
        pod lost-2 node=n2 ready deleting
        pod undone phase=Pending deleting
        ",
    );
    fake.remove(Kind::Node, &Key::new("", "n2"));
    for seconds in [0, 39, 41] {
        let now = testing::now() + Duration::from_secs(seconds);
        let context = context_at(testing::moment(now));
        let keys: Vec<Key> = fake.cache.pods.keys().cloned().collect();
        for key in keys {
            let plan = plan(&Options::default(), &fake.cache, &key, context);
            fake.apply(plan, |_| {});
        }
        let left: Vec<String> = fake.cache.pods.keys().map(|key| key.name.clone()).collect();
        let expected = if seconds < 40 { "kept lost-1 lost-2 new" } else { "kept new" };
        assert_eq!(left.join(" "), expected);
    }
}

#[test]
fn pods_of_an_undecodable_node_are_kept() {
    let mut fake = Fake::new("pod web node=n1 ready");
    fake.put_undecodable(
        Kind::Node,
        kontiki_json::json!({"metadata": {"name": "n1", "labels": 5}}),
    );
    let late = context_at(testing::moment(testing::now() + Duration::from_secs(900)));
    let plan = plan(&Options::default(), &fake.cache, &key("web"), late);
    testing::check(&plan, &expect!["because its node cannot be decoded"]);
}

#[test]
fn clock_step_does_not_shorten_the_quarantine() {
    let mut fake = Fake::new("pod web node=n1 ready");
    fake.clock_step = jiff::SignedDuration::from_hours(3);
    let plan = plan(&Options::default(), &fake.cache, &key("web"), context_at(fake.moment()));
    testing::check(
        &plan,
        &expect![[r#"
        because its node may be created again
        recheck after 40 s"#]],
    );
}
