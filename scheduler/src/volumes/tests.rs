//! The scheduler's view of claims and volumes.

use crate::node::{NodeAttributes, NodeInfo};

use super::{
    objects::{ClaimReference, Shape},
    plan::{Binding, Progress, UnboundClaim},
    *,
};

fn key(name: &str) -> ClaimKey {
    ClaimKey { namespace: "d".into(), name: name.into() }
}

fn claim() -> Claim {
    Claim { uid: "u".into(), revision: 5, ..Claim::default() }
}

fn volume(size: i64) -> Volume {
    let shape = Shape { size, ..Shape::default() };
    Volume { revision: 5, shape, available: true, ..Volume::default() }
}

fn node(name: &str) -> NodeInfo {
    let mut node = NodeInfo::placeholder(0, name.into());
    node.attributes = Some(Arc::new(NodeAttributes::default()));
    node
}

fn unbound(name: &str, revision: u64) -> UnboundClaim {
    UnboundClaim { key: key(name), uid: "u".into(), revision }
}

fn binding(claim: &str, volume: &str) -> VolumePlan {
    let binding =
        Binding { claim: unbound(claim, 5), volume: volume.into(), revision: 6, reserved: false };
    VolumePlan { bindings: vec![binding], provisions: Vec::new() }
}

fn smallest(volumes: &Volumes) -> Option<&str> {
    volumes.index.smallest("", None, 1, |_| true).map(|name| &**name)
}

#[test]
fn assumed_volume_is_not_free_until_its_last_pod_releases_it() {
    let mut volumes = Volumes::default();
    volumes.set_volume(&"one".into(), Some(Arc::new(volume(1))));
    volumes.set_volume(&"two".into(), Some(Arc::new(volume(2))));
    let (plan, node) = (binding("data", "one"), Arc::from("a"));
    volumes.assume(&plan, &node);
    volumes.assume(&plan, &node);
    assert_eq!(smallest(&volumes), Some("two"));
    // A change of the volume does not end the assumption.
    volumes.set_volume(&"one".into(), Some(Arc::new(Volume { revision: 6, ..volume(1) })));
    volumes.release(&plan);
    assert_eq!(smallest(&volumes), Some("two"));
    volumes.release(&plan);
    assert_eq!(smallest(&volumes), Some("one"));
}

#[test]
fn taken_and_deleted_volumes_leave_the_index() {
    let mut volumes = Volumes::default();
    let set = |volumes: &mut Volumes, volume: Option<Volume>| {
        volumes.set_volume(&"one".into(), volume.map(Arc::new));
        let reserved = volumes.index.reserved_for(&key("data")).count();
        (smallest(volumes).is_some(), reserved)
    };
    let claim = Some(ClaimReference { key: key("data"), uid: "u".into() });
    assert_eq!(set(&mut volumes, Some(volume(1))), (true, 0));
    assert_eq!(set(&mut volumes, Some(Volume { claim, ..volume(1) })), (false, 1));
    assert_eq!(set(&mut volumes, Some(Volume { available: false, ..volume(1) })), (false, 0));
    assert_eq!(set(&mut volumes, Some(volume(1))), (true, 0));
    assert_eq!(set(&mut volumes, Some(Volume { deleting: true, ..volume(1) })), (false, 0));
    assert_eq!(set(&mut volumes, None), (false, 0));
}

#[test]
fn binding_waits_for_the_controller_and_fails_if_the_volume_is_lost() {
    let reserved = || {
        let claim = Some(ClaimReference { key: key("data"), uid: "u".into() });
        Volume { revision: 6, claim, ..volume(1) }
    };
    let bound = || Claim { volume: Some("one".into()), bound: true, ..claim() };
    let elsewhere = Volume { node_terms: Some(Vec::new()), ..reserved() };
    let failed = |why: &str| Progress::Failed(why.to_owned());
    let cases = [
        (Some(volume(1)), Some(claim()), Progress::Waiting),
        (Some(reserved()), Some(claim()), Progress::Waiting),
        (Some(reserved()), Some(bound()), Progress::Bound),
        (
            Some(Volume { revision: 7, ..volume(1) }),
            Some(claim()),
            failed("ClaimRef got reset for pv \"one\""),
        ),
        (
            Some(elsewhere),
            Some(claim()),
            failed(
                "pv \"one\" node affinity doesn't match node \"a\": no matching NodeSelectorTerms",
            ),
        ),
        (
            None,
            Some(claim()),
            failed("failed to check binding: persistentvolume \"one\" not found"),
        ),
        (
            Some(reserved()),
            Some(Claim { uid: "other".into(), ..claim() }),
            failed("failed to check binding: persistentvolumeclaim \"data\" not found"),
        ),
    ];
    for (volume, claim, expected) in cases {
        let mut volumes = Volumes::default();
        volumes.set_volume(&"one".into(), volume.map(Arc::new));
        volumes.set_claim(key("data"), claim.map(Arc::new));
        let progress = binding("data", "one").progress(&volumes, "a", Some(&node("a")));
        assert_eq!(progress, expected);
    }
}

#[test]
fn provisioning_waits_for_the_volume_and_fails_when_the_node_is_deselected() {
    let selected = || Claim { revision: 6, selected_node: Some("a".into()), ..claim() };
    let named = || Claim { volume: Some("one".into()), ..selected() };
    let deselected = Claim { revision: 7, ..claim() };
    let cases = [
        (claim(), Progress::Waiting),
        (selected(), Progress::Waiting),
        (named(), Progress::Waiting),
        (Claim { bound: true, ..named() }, Progress::Bound),
        (deselected, Progress::Failed("provisioning failed for PVC \"data\"".to_owned())),
    ];
    let plan = VolumePlan { bindings: Vec::new(), provisions: vec![unbound("data", 6)] };
    for (claim, expected) in cases {
        let mut volumes = Volumes::default();
        volumes.set_volume(&"one".into(), Some(Arc::new(volume(1))));
        volumes.set_claim(key("data"), Some(Arc::new(claim)));
        assert_eq!(plan.progress(&volumes, "a", Some(&node("a"))), expected);
    }
    let gone = Progress::Failed("failed to get node \"a\": node \"a\" not found".to_owned());
    assert_eq!(plan.progress(&Volumes::default(), "a", None), gone);
}
