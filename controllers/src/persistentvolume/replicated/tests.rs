use std::time::Duration;

use kontiki_api::{
    Object,
    replicated_volumes::{KEY_ANNOTATION, RECORD, ROOM_ANNOTATION},
    taints::UNREACHABLE,
};
use kontiki_json::json;
use kontiki_replication::{CatchUp, Copies, Move, Record, Request, Side, Standby, StoredRecord};

use super::{Converter, Failover, Provisioner, Standbys};
use crate::{
    VersionGate,
    action::Plan,
    cluster_cache::{Key, Moment},
    controller::Controller,
    testing::{Fake, context, context_at, key, render},
};

const CLASS: &str = "class twice provisioner=kontiki.dev/replicated late";
const MEMBER: &str = "pod db-0 node=n1 owner=StatefulSet/db claims=data";

fn holder(name: &str, zone: &str) -> String {
    let labels = json!({"topology.kubernetes.io/zone": zone});
    let metadata = json!({"annotations": {KEY_ANNOTATION: "k"}, "labels": labels});
    format!("node {name} ready {}", json!({ "metadata": metadata }))
}

fn full(name: &str) -> String {
    let annotations = json!({KEY_ANNOTATION: "k", ROOM_ANNOTATION: "0"});
    format!("node {name} ready {}", json!({"metadata": {"annotations": annotations}}))
}

fn class_with(parameter: &str, value: &str) -> String {
    format!("{CLASS} {}", json!({"parameters": {parameter: value}}))
}

fn lost(name: &str) -> String {
    let taints = json!([{"key": UNREACHABLE, "effect": "NoSchedule"}]);
    format!("node {name} ready {}", json!({"spec": {"taints": taints}}))
}

/// Returns a claim and its volume, with copies on `n1` and `n2`.
fn volume(name: &str, writer: Side, standby: Standby) -> String {
    let mut stored = StoredRecord::new(0);
    stored.record = Record { writer, standby, ..stored.record };
    volume_with(name, &stored, "n2")
}

fn volume_with(name: &str, stored: &StoredRecord, second: &str) -> String {
    let mut stored = stored.clone();
    stored.ports[stored.record.writer as usize] = Some(1);
    let second = format!("copy.kontiki.dev/{second}");
    let metadata = json!({
        "annotations": {RECORD: stored.encode_next()},
        "labels": {"copy.kontiki.dev/n1": "first", second.as_str(): "second"},
        "finalizers": ["copy.kontiki.dev/n1", second],
    });
    let object = json!({"metadata": metadata, "spec": {"capacity": {"storage": "8"}}});
    format!("claim {name} volume={name} phase=Bound bound\nvolume {name} claim={name} {object}")
}

fn provision(fake: &Fake, claim: &str, is_allowed: bool) -> Plan {
    let provisioner = Provisioner { gate: VersionGate::new(move || is_allowed), generation: 3 };
    provisioner.plan(&fake.cache, &key(claim), context())
}

/// Plans the volume `data` some seconds after the cluster was observed.
fn fail_over(fake: &Fake, seconds: u64) -> Plan {
    let now = fake.moment();
    let later = Moment { instant: now.instant + Duration::from_secs(seconds), ..now };
    let plan =
        |queue: &dyn Controller| queue.plan(&fake.cache, &Key::new("", "data"), context_at(later));
    let urgent = plan(&Failover);
    if urgent.is_idle() && urgent.lasting.is_empty() { plan(&Standbys) } else { urgent }
}

#[test]
fn volumes_of_a_pod_share_a_second_node_in_another_zone() {
    let nodes = [("n1", "a"), ("n2", "a"), ("n3", "b"), ("n4", "b"), ("n5", "b")];
    let mut fake = Fake::new(&format!(
        "{CLASS}\n{}
        claim data class=twice selected=n1
        claim log class=twice selected=n1
        pod db-0 claims=data,log",
        nodes.map(|(name, zone)| holder(name, zone)).join("\n")
    ));
    for plan in ["data", "log"].map(|claim| provision(&fake, claim, true)) {
        fake.apply(plan, |_| {});
    }
    let volumes = Vec::from_iter(fake.cache.persistent_volumes.iter().map(|volume| &**volume));
    let [data, log] = volumes[..] else { panic!("there are {} volumes", volumes.len()) };
    let second = Side::Second.node(data).unwrap();
    assert!(["n3", "n4", "n5"].contains(&second), "{second}");
    assert_eq!([Side::First.node(log), Side::Second.node(log)], [Some("n1"), Some(second)]);
    assert_eq!(StoredRecord::read(data).unwrap().generation, 3);
    assert_eq!(data.metadata().finalizers.as_ref().unwrap().len(), 2);
    let terms = &data.spec()["nodeAffinity"]["required"]["nodeSelectorTerms"];
    assert_eq!(terms[0]["matchExpressions"][0]["values"], json!(["n1", second]));
    assert!(provision(&fake, "data", true).is_idle());
}

#[test]
fn second_copy_goes_where_the_pod_can_run_and_no_other_copy_will_take_the_room() {
    let selector = json!({"spec": {"nodeSelector": {"topology.kubernetes.io/zone": "a"}}});
    let small = |name| full(name).replace(r#""0""#, r#""12""#);
    let unmade = volume("other", Side::First, Standby::NotReady);
    for (nodes, pod, expected) in [
        (format!("{}\n{}", holder("n2", "b"), holder("n3", "a")), selector, "n3"),
        (format!("{}\n{}\n{unmade}", small("n2"), holder("n3", "a")), json!({}), "n3"),
        (format!("{}\n{}", small("n2"), holder("n3", "a")), json!({}), "n2"),
    ] {
        let size = json!({"spec": {"resources": {"requests": {"storage": "8"}}}});
        let mut fake = Fake::new(&format!(
            "{CLASS}\n{}\n{nodes}\nclaim data class=twice selected=n1 {size}\npod db claims=data {pod}",
            holder("n1", "a")
        ));
        fake.apply(provision(&fake, "data", true), |_| {});
        let made = fake.cache.persistent_volumes.iter().find(|volume| volume.name() != "other");
        assert_eq!(Side::Second.node(&**made.unwrap()), Some(expected), "{nodes}");
    }
}

#[test]
fn claim_that_can_get_no_volume_has_an_event_with_the_remedy() {
    let two = format!("{}\n{}", holder("n1", "a"), holder("n2", "a"));
    for (nodes, claim, is_allowed, expected) in [
        (holder("n1", "a"), "", true, "there are 1. Such a node has the kernel module drbd"),
        (two.clone(), "", false, "need cluster version 6"),
        (two.clone(), "selected=n1 modes=RWX", true, "access mode ReadWriteMany"),
        (
            two.clone(),
            r#"selected=n1 {"spec": {"dataSource": {}}}"#,
            true,
            "the data source has to be",
        ),
        (format!("{two}\n{}", full("n1")), "selected=n1", true, "has no room for the volume"),
        (format!("{two}\n{}", full("n2")), "selected=n1", true, "is uncordoned and has room"),
        (format!("{two}\n{}", class_with("copies", "3")), "", true, "parameter copies is unknown"),
        (format!("{two}\n{}", class_with("replaceAfter", "5s")), "", true, "at least a minute"),
        (two, "selected=n3", true, "Node \"n3\" can hold no copy"),
    ] {
        let fake = Fake::new(&format!("{CLASS}\n{nodes}\nclaim data class=twice {claim}"));
        let text = render(&provision(&fake, "data", is_allowed));
        assert!(text.contains(expected) && !text.contains("create"), "{claim}: {text}");
    }
}

#[test]
fn takeover_is_requested_for_a_lost_writer_and_the_pod_is_deleted_only_after_it() {
    let ready = volume("data", Side::First, Standby::Ready);
    let mut fake = Fake::new(&format!("{}\nnode n2 ready\n{ready}\n{MEMBER}", lost("n1")));
    assert!(fail_over(&fake, 4).is_idle());
    fake.apply(fail_over(&fake, 5), |_| {});
    let written = fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap();
    assert_eq!(StoredRecord::read(&**written).unwrap().record.request, Some(Request::Takeover));
    assert!(fail_over(&fake, 60).is_idle());

    volume("data", Side::Second, Standby::NotReady).lines().for_each(|line| fake.add(line));
    assert!(render(&fail_over(&fake, 6)).starts_with("delete Pod db-0"));

    // A replacement that its template pins to the same node is not deleted at once.
    fake.add(&format!("{MEMBER} age=2"));
    assert!(fail_over(&fake, 6).is_idle());
}

#[test]
fn nothing_is_written_unless_the_pod_can_follow_its_volume() {
    let ready = volume("data", Side::First, Standby::Ready);
    let behind = volume("data", Side::First, Standby::NotReady);
    let log = volume("log", Side::First, Standby::NotReady);
    let plain = "claim log volume=log phase=Bound bound\nvolume log claim=log csi=d";
    let one_lost = format!("{}\nnode n2 ready", lost("n1"));
    let with_log = format!("{MEMBER},log");
    let with_selector = format!("{MEMBER} {}", json!({"spec": {"nodeSelector": {"disk": "fast"}}}));
    for (nodes, volumes, pod, expected) in [
        ("node n1 ready\nnode n2 ready".to_owned(), ready.clone(), MEMBER, ""),
        (format!("{}\n{}", lost("n1"), lost("n2")), ready.clone(), MEMBER, ""),
        (one_lost.clone(), behind, MEMBER, ""),
        (one_lost.clone(), ready.clone(), "pod bare node=n1 claims=data", "no controller"),
        (one_lost.clone(), format!("{ready}\n{log}"), &with_log, "no current copy"),
        (one_lost.clone(), ready.clone(), &with_selector, "its node selector or affinity"),
        (one_lost, format!("{ready}\n{plain}"), &with_log, "not replicated"),
    ] {
        let plan = fail_over(&Fake::new(&format!("{nodes}\n{volumes}\n{pod}")), 60);
        let notes: String = plan.lasting.iter().map(|note| note.message.as_str()).collect();
        assert!(plan.is_idle() && notes.contains(expected), "{pod}: {notes} {}", render(&plan));
    }
}

fn overdue() -> StoredRecord {
    StoredRecord {
        catch_up: Some(CatchUp::Overdue),
        ports: [Some(1), Some(2)],
        ..StoredRecord::new(0)
    }
}

fn three_holders() -> String {
    ["n1", "n2", "n3"].map(|name| holder(name, "a")).join("\n")
}

#[test]
fn overdue_standby_is_replaced_and_its_node_is_forgotten_once_it_has_removed_its_files() {
    let mut fake =
        Fake::new(&format!("{}\n{}", three_holders(), volume_with("data", &overdue(), "n2")));
    fake.apply(fail_over(&fake, 0), |_| {});
    let volume = fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap().clone();
    let stored = StoredRecord::read(&*volume).unwrap();
    assert_eq!((stored.ports, stored.catch_up), ([Some(1), None], None));
    assert_ne!(stored.record.pair, 0);
    let labels = volume.metadata().labels.clone().unwrap();
    assert_eq!(Vec::from_iter(labels.values()), ["first", "former", "second"]);
    assert_eq!(volume.metadata().finalizers.as_ref().unwrap().len(), 3);
    let terms = &volume.spec()["nodeAffinity"]["required"]["nodeSelectorTerms"];
    assert_eq!(terms[0]["matchExpressions"][0]["values"], json!(["n1", "n3"]));
    assert!(fail_over(&fake, 600).is_idle());

    let annotations = json!({RECORD: stored.encode_next()});
    let object = json!({"metadata": {"labels": labels, "annotations": annotations}});
    fake.add(&format!("volume data claim=data {object}"));
    let text = render(&fail_over(&fake, 0));
    assert!(text.starts_with("patch PersistentVolume data"), "{text}");
}

#[test]
fn standby_is_replaced_only_beside_a_live_writer_and_if_a_node_has_room() {
    let mut forced = overdue();
    forced.record.request = Some(Request::Takeover);
    let restored = StoredRecord { record: overdue().record.restored(), ..overdue() };
    let without_n2 = format!("{}\n{}", holder("n1", "a"), holder("n3", "a"));
    for (nodes, stored, expected) in [
        (three_holders(), overdue(), true),
        (three_holders(), StoredRecord::new(0), false),
        (three_holders(), forced, false),
        (three_holders(), restored, false),
        (format!("{}\n{}", three_holders(), lost("n1")), overdue(), false),
        (format!("{}\n{}", three_holders(), full("n3")), overdue(), false),
        (without_n2, StoredRecord::new(0), true),
    ] {
        let mut fake = Fake::new(&format!("{nodes}\n{}", volume_with("data", &stored, "n2")));
        fake.cache.leading_since = Some(fake.moment().instant);
        assert_eq!(!fail_over(&fake, 60).is_idle(), expected, "{nodes} {stored:?}");
    }
}

#[test]
fn standby_is_not_replaced_before_the_writer_has_its_copy() {
    let volume = volume_with("data", &overdue(), "n2").replace("[1,2]", "[null,2]");
    assert!(fail_over(&Fake::new(&format!("{}\n{volume}", three_holders())), 60).is_idle());
}

#[test]
fn standby_follows_the_newer_copy_of_a_sibling_once_that_is_ready() {
    for (standby, pair, expected) in
        [(Standby::Ready, 9, true), (Standby::NotReady, 9, false), (Standby::Ready, 1, false)]
    {
        let mut own = StoredRecord::new(0);
        own.record = Record { standby: Standby::Ready, pair: 5, ..own.record };
        let sibling =
            StoredRecord { record: Record { standby, pair, ..own.record }, ..own.clone() };
        let volumes = [volume_with("data", &own, "n2"), volume_with("log", &sibling, "n3")];
        let fake = Fake::new(&format!("{}\n{}\n{MEMBER},log", three_holders(), volumes.join("\n")));
        assert_eq!(!fail_over(&fake, 0).is_idle(), expected, "{standby:?} {pair}");
    }
}

fn moving_volume(stored: &StoredRecord, wanted: &Move) -> String {
    let annotation = format!(r#""annotations":{{"{}":{:?},"#, Move::ANNOTATION, wanted.encode());
    volume_with("data", stored, "n2").replace(r#""annotations":{"#, &annotation)
}

/// Returns a cluster whose volume is asked to move. `n1` and `n2` are cordoned, and `n4` is full.
fn moving(stored: &StoredRecord, wanted: &Move) -> Fake {
    let volume = moving_volume(stored, wanted);
    let cordon = r#" ready {"spec":{"unschedulable":true},"#;
    let [one, two] = ["n1", "n2"].map(|name| holder(name, "a").replace(" ready {", cordon));
    Fake::new(&format!("{one}\n{two}\n{}\n{}\n{volume}", holder("n3", "a"), full("n4")))
}

#[test]
fn move_replaces_the_standby_or_hands_over_and_then_ends() {
    let mut stored = StoredRecord::new(0);
    stored.record.standby = Standby::Ready;
    let failed = |reason: &str| Some(Move::Failed(reason.to_owned()));
    let [one, two, three, four] = ["n1", "n2", "n3", "n4"].map(|name| move || name.to_owned());
    let handover = Some(Request::Handover);
    let no_room = failed("node n4 can hold no copy, has no room, or is not ready");
    for (wanted, standby, request, left) in [
        (Move::Standby(three()), "n3", None, Some(Move::Standby(three()))),
        (Move::Standby(one()), "n2", None, None),
        (Move::Standby(four()), "n2", None, no_room),
        (Move::Off(two()), "n3", None, None),
        (Move::Off(three()), "n2", None, None),
        (Move::Off(one()), "n2", handover, Some(Move::Off(one()))),
        (Move::Writer(two()), "n2", handover, Some(Move::Writer(two()))),
        (Move::Writer(one()), "n2", None, None),
        (Move::Writer(three()), "n2", None, failed("node n3 has no copy any more")),
    ] {
        let mut fake = moving(&stored, &wanted);
        fake.apply(fail_over(&fake, 0), |_| {});
        let volume = &**fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap();
        let copies = Copies::of(volume).unwrap();
        let found = (copies.standby, copies.record.request, Move::read(volume));
        assert_eq!(found, (standby, request, left), "{wanted:?}");
        assert!(fail_over(&fake, 0).is_idle(), "{wanted:?}");
    }
}

#[test]
fn move_waits_only_for_room_that_a_new_copy_counts_twice() {
    let mut stored = StoredRecord::new(0);
    stored.record.standby = Standby::Ready;
    let mut young = stored.clone();
    young.record.pair = context().now.as_microsecond().unsigned_abs() - 20_000_000;
    young.ports = [Some(1), Some(2)];
    for (room, waits) in [("12", true), ("7", false)] {
        let target = full("n3").replace(r#""0""#, &format!("{room:?}"));
        let wanted = Move::Standby("n3".to_owned());
        let volumes = [moving_volume(&stored, &wanted), volume_with("other", &young, "n3")];
        let lines = [holder("n1", "a"), holder("n2", "a"), target, volumes.join("\n")];
        let plan = fail_over(&Fake::new(&lines.join("\n")), 0);
        assert_eq!(plan.is_idle(), waits, "{room}");
        assert_eq!(plan.recheck_after, Some(Duration::from_secs(10)));
    }
}

#[test]
fn move_keeps_a_standby_that_is_behind_until_the_writer_reports_and_ends_with_the_cordon() {
    let off = |node: &str| Move::Off(node.to_owned());
    for (catch_up, is_kept) in [(None, true), (Some(CatchUp::Lacks(1)), false)] {
        let fake = moving(&StoredRecord { catch_up, ..StoredRecord::new(0) }, &off("n2"));
        assert_eq!(fail_over(&fake, 0).is_idle(), is_kept, "{catch_up:?}");
    }
    let mut fake = moving(&StoredRecord::new(0), &off("n1"));
    fake.add(&holder("n1", "a"));
    fake.apply(fail_over(&fake, 0), |_| {});
    let volume = fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap();
    assert_eq!(Move::read(&**volume), None);
}

#[test]
fn interrupted_move_ends_when_the_standby_follows_a_sibling() {
    let mut own = StoredRecord::new(0);
    own.record = Record { standby: Standby::Ready, pair: 5, ..own.record };
    let sibling = StoredRecord { record: Record { pair: 9, ..own.record }, ..own.clone() };
    let mut fake = moving(&own, &Move::Standby("n2".to_owned()));
    format!("{}\n{MEMBER},log", volume_with("log", &sibling, "n3"))
        .lines()
        .for_each(|line| fake.add(line));
    fake.apply(fail_over(&fake, 0), |_| {});
    let volume = &**fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap();
    assert_eq!(Copies::of(volume).unwrap().standby, "n3");
    assert!(matches!(Move::read(volume), Some(Move::Failed(_))));
}

#[test]
fn local_volume_is_converted_once_it_has_its_data_and_a_second_node() {
    let annotations = json!({KEY_ANNOTATION: "k", "kontiki.dev/local-volumes": "/d"});
    let first = format!("node n1 ready {}", json!({"metadata": {"annotations": annotations}}));
    let full_first = first.replace(r#""k""#, &format!(r#""k","{ROOM_ANNOTATION}":"7""#));
    for (second, path, more, expected) in [
        (holder("n2", "a"), "/d/data", "other", "patch PersistentVolume data"),
        (holder("n2", "a"), "/d/data", "kontiki.dev/volume-source", "waits for its data"),
        (holder("n2", "a"), "/former/data", "other", "outside of the data folder"),
        (format!("{}\n{full_first}", holder("n2", "a")), "/d/data", "other", "n1 needs as much"),
        (full("n2"), "/d/data", "other", "is uncordoned and has room"),
    ] {
        let object = json!({
            "metadata": {
                "annotations": {
                    "pv.kubernetes.io/provisioned-by": "kontiki.dev/local", more: "{}",
                    "kontiki.dev/local-volume-ready": "true", "kontiki.dev/replicate": "true",
                },
                "labels": {"kontiki.dev/node": "n1"},
                "finalizers": ["kontiki.dev/local-volume"],
            },
            "spec": {"capacity": {"storage": "8"}, "local": {"path": path}},
        });
        let mut fake = Fake::new(&format!("{first}\n{second}\nvolume data {object}"));
        let converter = Converter { gate: VersionGate::new(|| true), generation: 3 };
        let plan = converter.plan(&fake.cache, &Key::new("", "data"), context());
        let text = format!("{} {:?}", render(&plan), plan.reasons);
        assert!(text.contains(expected), "{text}");
        if !plan.is_idle() {
            fake.apply(plan, |_| {});
            let volume = &**fake.cache.persistent_volumes.get(&Key::new("", "data")).unwrap();
            let stored = StoredRecord::read(volume).unwrap();
            assert!(stored.is_formatted && stored.record.pair != 0, "{stored:?}");
            let finalizers = volume.metadata().finalizers.clone().unwrap();
            assert_eq!(finalizers, ["copy.kontiki.dev/n1", "copy.kontiki.dev/n2"]);
        }
    }
}
