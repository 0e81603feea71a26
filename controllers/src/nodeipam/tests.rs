//! Who gets which range, as text.

use std::collections::BTreeSet;

use expect_test::{Expect, expect};

use super::{NodeIpamController, plan};
use crate::{
    Options,
    cluster_cache::{Change, Delta, Kind},
    controller::{Controller, Keys},
    testing::{self, Fake, context},
};

fn check(options: &Options, cache: &str, expected: &Expect) {
    testing::check(&plan(options, &testing::cache(cache), context()), expected);
}

#[test]
fn lowest_free_ranges_are_assigned() {
    check(
        &Options::default(),
        "
        node a cidr=10.42.0.0/24
        node b
        node c cidr=10.42.2.0/24
        node d
        node e deleting
        ",
        &expect![[r#"
            patch Node b {spec:{podCIDR:10.42.1.0/24 podCIDRs:[10.42.1.0/24]}}
            patch Node d {spec:{podCIDR:10.42.3.0/24 podCIDRs:[10.42.3.0/24]}}"#]],
    );
}

#[test]
fn range_stays_free_if_the_node_cannot_get_its_other_family() {
    let mut options = Options::default();
    options.cluster_cidrs.push("fd42::/64".parse().unwrap());
    let cache = testing::cache(
        "
        node a cidr=10.42.0.0/24,fd42::/64
        node b ip=10.99.0.12,fd99::12
        node c ip=10.99.0.13
        ",
    );
    let plan = testing::render(&plan(&options, &cache, context()));
    assert!(plan.contains("patch Node c {spec:{podCIDR:10.42.1.0/24 "), "{plan}");
}

#[test]
fn dual_stack_node_gets_both_families() {
    let mut options = Options::default();
    options.cluster_cidrs.push("fd42::/56".parse().unwrap());
    check(
        &options,
        "node a",
        &expect!["patch Node a {spec:{podCIDR:10.42.0.0/24 podCIDRs:[10.42.0.0/24, fd42::/64]}}"],
    );
}

#[test]
fn second_family_is_added_to_nodes_that_have_it() {
    let mut options = Options::default();
    options.cluster_cidrs.push("fd42::/56".parse().unwrap());
    check(
        &options,
        "
        node both cidr=10.42.0.0/24 ip=10.99.0.11,fd99::11
        node done cidr=10.42.1.0/24,fd42::/64 ip=10.99.0.12,fd99::12
        node new ip=10.99.0.13
        node old cidr=10.42.2.0/24 ip=10.99.0.14
        node other cidr=10.42.3.0/24
        ",
        &expect![[r#"
            patch Node both {spec:{podCIDRs:[10.42.0.0/24, fd42:0:0:1::/64]}}
            patch Node new {spec:{podCIDR:10.42.4.0/24 podCIDRs:[10.42.4.0/24]}}"#]],
    );
}

#[test]
fn service_ranges_are_skipped_and_exhaustion_is_reported() {
    let options = Options {
        cluster_cidrs: vec!["10.0.0.0/22".parse().unwrap()],
        service_cluster_ip_ranges: vec!["10.0.0.0/24".parse().unwrap()],
        ..Options::default()
    };
    check(
        &options,
        "
        node a cidr=10.0.1.128/25
        node b
        node c
        node d
        ",
        &expect![[r#"
            patch Node b {spec:{podCIDR:10.0.2.0/24 podCIDRs:[10.0.2.0/24]}}
            patch Node c {spec:{podCIDR:10.0.3.0/24 podCIDRs:[10.0.3.0/24]}}
            CIDRNotAvailable: Node d status is now: CIDRNotAvailable
            because no free range for node d"#]],
    );
}

#[test]
fn no_range_is_assigned_twice() {
    let text: String = (0..250).map(|number| format!("node n{number}\n")).collect();
    let mut fake = Fake::new(&text);
    loop {
        let plan = plan(&Options::default(), &fake.cache, context());
        // Its own writes do not wake the controller.
        let continues = plan.recheck_after.is_some();
        fake.apply(plan, |fake| {
            let given: Vec<String> = fake
                .list(Kind::Node)
                .iter()
                .filter_map(|node| node["spec"]["podCIDR"].as_str().map(str::to_owned))
                .collect();
            assert_eq!(given.iter().collect::<BTreeSet<_>>().len(), given.len());
        });
        if !continues {
            break;
        }
    }
    assert!(fake.list(Kind::Node).iter().all(|node| node["spec"]["podCIDR"].is_string()));
}

#[test]
fn range_of_an_undecodable_node_is_not_reused() {
    let mut fake = Fake::new("node b");
    let spec = kontiki_json::json!({"podCIDR": "10.42.0.0/24", "podCIDRs": ["10.42.0.0/24"]});
    fake.put_undecodable(
        Kind::Node,
        kontiki_json::json!({"metadata": {"name": "a"}, "spec": spec, "status": 5}),
    );
    testing::check(
        &plan(&Options::default(), &fake.cache, context()),
        &expect!["patch Node b {spec:{podCIDR:10.42.1.0/24 podCIDRs:[10.42.1.0/24]}}"],
    );
}

#[test]
fn node_wakes_when_it_begins_to_need_a_range_or_frees_one() {
    let (waiting, served) = ("node n", "node n cidr=10.42.0.0/24");
    for (old, new, wakes) in [
        ("", waiting, true),
        (served, waiting, true),
        (served, "", true),
        (waiting, "node n labels=a:b", false),
        (waiting, served, false),
    ] {
        let [before, after] =
            [old, new].map(|line| testing::cache(line).nodes.iter().next().cloned());
        let change = Change::Node(Delta { old: before.as_deref(), new: after.as_deref() });
        let mut keys = Keys::new();
        NodeIpamController::new(&Options::default()).wake(&testing::cache(""), &change, &mut keys);
        assert_eq!(!keys.is_empty(), wakes, "{old:?} to {new:?}");
    }
}
