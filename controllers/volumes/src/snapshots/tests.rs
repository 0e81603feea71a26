use std::sync::mpsc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use kontiki_api::local_volumes::NODE_LABEL;
use kontiki_json::{Value, json};
use kontiki_transfer::{Message, state::SOURCE};

use super::{
    api::{DEFAULT_CLASS, SNAPSHOT_FINALIZERS},
    *,
};
use crate::fake::Fake;

const CONTENT: &str = "snapcontent-s";
const TAKE: &str = "take n1/snapcontent-s";
const REMOVE: &str = "remove n1/snapcontent-s";

fn requested() -> Fake {
    let fake = Fake::new();
    let metadata = json!({"annotations": {DEFAULT_CLASS: "true"}});
    fake.set::<Class>(
        "c",
        &json!({"metadata": metadata, "driver": PROVISIONER, "deletionPolicy": "Delete"}),
    );
    fake.set::<Snapshot>("s", &json!({"spec": {"source": {"persistentVolumeClaimName": "data"}}}));
    fake
}

/// Follows the plan until it writes nothing, and returns what nodes were asked for.
async fn settle(fake: &Fake) -> String {
    let mut tasks = Vec::new();
    let now = Timestamp::UNIX_EPOCH;
    let file = |content: &Content| content.file().map(|(node, name)| format!("{node}/{name}"));
    for _ in 0..20 {
        let snapshots = fake.store();
        let contents = fake.store();
        let classes = fake.store();
        let cache = Cache { snapshots, contents, classes, claims: fake.claims() };
        let mut writes = Vec::new();
        for step in cache.plan().into_values() {
            writes.extend(match step {
                Step::Write(write) => Some(write),
                Step::Refuse(object, why) => plan::failed(&*object, &object.status, &why, now),
                Step::Take(object) => {
                    tasks.push(format!("take {}", file(&object).unwrap()));
                    plan::taken(&object, 1 << 20, now).ok()
                }
                Step::Remove(object) => {
                    tasks.push(format!("remove {}", file(&object).unwrap()));
                    Write::remove_finalizers(&*object, &[CONTENT_FINALIZER])
                }
            });
        }
        if writes.is_empty() {
            tasks.dedup();
            return tasks.join(", ");
        }
        for write in writes {
            write.send(&fake.client()).await.unwrap();
        }
    }
    panic!("the plan does not converge");
}

fn error(fake: &Fake, snapshot: &str) -> String {
    fake.get::<Snapshot>(snapshot)["status"]["error"]["message"].to_string()
}

fn set_source(fake: &Fake, volume: &str, source: Option<&str>) {
    fake.set::<PersistentVolume>(volume, &json!({"metadata": {"annotations": {SOURCE: source}}}));
}

#[tokio::test]
async fn snapshot_is_taken_and_deleted_next_to_the_errors_of_upstream() {
    let fake = requested();
    fake.set::<Snapshot>("s", &json!({"status": {"error": {"message": "not CSI"}}}));
    assert_eq!(settle(&fake).await, TAKE);
    let expected = json!({
        "boundVolumeSnapshotContentName": CONTENT,
        "readyToUse": true,
        "creationTime": "1970-01-01T00:00:00Z",
        "restoreSize": "1Mi",
    });
    assert_eq!(fake.get::<Snapshot>("s")["status"], expected);
    assert_eq!(fake.get::<Claim>("data")["metadata"]["finalizers"], json!([]));

    fake.delete::<Claim>("data");
    fake.delete::<Class>("c");
    fake.set::<Snapshot>("s", &json!({"status": {"error": {"message": "no class"}}}));
    assert_eq!(settle(&fake).await, "");
    assert!(error(&fake, "s").contains("no class"));

    fake.delete::<Snapshot>("s");
    assert_eq!(settle(&fake).await, REMOVE);
    assert!(fake.store::<Snapshot>().is_empty() && fake.store::<Content>().is_empty());
}

#[tokio::test]
async fn retained_file_is_imported_only_by_the_snapshot_that_its_content_names() {
    let fake = requested();
    fake.set::<Class>("c", &json!({"deletionPolicy": "Retain"}));
    assert_eq!(settle(&fake).await, TAKE);
    fake.delete::<Snapshot>("s");
    assert_eq!(settle(&fake).await, "");
    let spec = json!({
        "driver": PROVISIONER,
        "deletionPolicy": "Delete",
        "source": {"snapshotHandle": fake.get::<Content>(CONTENT)["status"]["snapshotHandle"]},
        "volumeSnapshotRef": {"namespace": "shop", "name": "named"},
    });
    fake.delete::<Content>(CONTENT);
    fake.set::<Content>("kept", &json!({ "spec": spec }));
    for name in ["named", "other"] {
        fake.set::<Snapshot>(
            name,
            &json!({"spec": {"source": {"volumeSnapshotContentName": "kept"}}}),
        );
    }
    assert_eq!(settle(&fake).await, TAKE);
    assert_eq!(fake.get::<Snapshot>("named")["status"]["readyToUse"], true);
    assert!(error(&fake, "other").contains("not meant for"));

    fake.set::<Snapshot>("other", &json!({"metadata": {"finalizers": SNAPSHOT_FINALIZERS}}));
    for (name, expected) in [("other", ""), ("named", REMOVE)] {
        fake.delete::<Snapshot>(name);
        assert_eq!(settle(&fake).await, expected);
    }
    assert!(fake.store::<Snapshot>().is_empty() && fake.store::<Content>().is_empty());
}

#[tokio::test]
async fn file_stays_while_a_claim_or_a_volume_waits_for_it() {
    let fake = requested();
    assert_eq!(settle(&fake).await, TAKE);
    let source = json!({"apiGroup": SNAPSHOT_GROUP, "kind": "VolumeSnapshot", "name": "s"});
    fake.set::<Claim>("copy", &json!({"spec": {"dataSource": source}}));
    fake.delete::<Snapshot>("s");
    assert_eq!(settle(&fake).await, "");
    set_source(&fake, "w", Some(r#"{"snapshot": {"node": "n1", "name": "snapcontent-s"}}"#));
    fake.delete::<Claim>("copy");
    assert_eq!(settle(&fake).await, "");
    set_source(&fake, "w", None);
    assert_eq!(settle(&fake).await, REMOVE);
}

#[tokio::test]
async fn waiting_snapshot_keeps_its_claim_and_follows_the_volume() {
    let fake = requested();
    set_source(&fake, "v", Some(r#"{"volume": "w"}"#));
    assert_eq!(settle(&fake).await, "");
    fake.delete::<Claim>("data");
    set_source(&fake, "v", None);
    fake.set::<PersistentVolume>("v", &json!({"metadata": {"labels": {NODE_LABEL: "n2"}}}));
    assert_eq!(settle(&fake).await, format!("{REMOVE}, take n2/{CONTENT}"));
    assert!(fake.store::<Claim>().is_empty());
}

#[tokio::test]
async fn member_of_a_group_snapshot_is_left_to_its_controller() {
    let owner =
        json!({"apiVersion": "g/v1", "kind": "VolumeGroupSnapshot", "name": "g", "uid": "g"});
    for sign in [
        json!({"metadata": {"ownerReferences": [owner]}}),
        json!({"status": {"volumeGroupSnapshotName": "g"}}),
    ] {
        let fake = requested();
        fake.set::<Snapshot>("s", &sign);
        fake.set::<Snapshot>("s", &json!({"metadata": {"finalizers": SNAPSHOT_FINALIZERS}}));
        assert_eq!(settle(&fake).await, "", "{sign}");
        fake.delete::<Claim>("data");
        fake.delete::<Snapshot>("s");
        settle(&fake).await;
        assert_eq!(fake.get::<Snapshot>("s")["metadata"]["finalizers"], json!(SNAPSHOT_FINALIZERS));
    }
}

#[tokio::test]
async fn invalid_snapshots_are_refused() {
    type Set = fn(&Fake, &str, &Value);
    let time = "2026-01-01T00:00:00Z";
    let cases: [(Set, &str, Value, &str); 7] = [
        (Fake::set::<Claim>, "data", json!({"spec": {"volumeName": null}}), "is not bound"),
        (Fake::set::<Class>, "c", json!({"driver": "csi"}), "has 0 default"),
        (Fake::set::<Class>, "c", json!({"parameters": {"fast": "1"}}), "parameter fast"),
        (Fake::set::<Snapshot>, "s", json!({"spec": {"volumeSnapshotClassName": "x"}}), "Class x"),
        (Fake::set::<Snapshot>, "s", json!({"status": {"creationTime": time}}), "does not exist"),
        (Fake::set::<Claim>, "data", json!({"metadata": {"deletionTimestamp": time}}), "deleted"),
        // The claim names a volume that belongs to another claim, so the VolumeSnapshot is not
        // ours.
        (Fake::set::<Claim>, "data", json!({"metadata": {"uid": "other"}}), "null"),
    ];
    for (set, name, patch, expected) in cases {
        let fake = requested();
        set(&fake, name, &patch);
        assert_eq!(settle(&fake).await, "", "{patch}");
        assert!(error(&fake, "s").contains(expected), "{patch}: {}", error(&fake, "s"));
    }
    for handle in ["n1", "n1/", "n1/../v", "/s"] {
        let spec = json!({"source": {"snapshotHandle": handle}});
        assert!(Content { spec, ..Content::default() }.file().is_err(), "{handle}");
    }
}

/// Runs the controller until the snapshot shows that `n1` has no space. Other nodes have some.
async fn failed_on_first_node() -> (Fake, mpsc::Receiver<String>) {
    let fake = requested();
    let answer = |node: &str, _: &Task| match node {
        "n1" => Message::Failed("no space".into()),
        _ => Message::Done(Outcome { size: Some(1 << 20), ..Outcome::default() }),
    };
    let (cx, log) = fake.context(answer).await;
    cx.tasks.spawn_infallible(TaskKind::logged("snapshots"), Box::pin(run(cx.clone())));
    let definition = json!({
        "spec": {"versions": [{"name": "v1", "served": true}]},
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    });
    for resource in [Snapshot::RESOURCE, Content::RESOURCE, Class::RESOURCE] {
        fake.set::<Definition>(&format!("{resource}.{SNAPSHOT_GROUP}"), &definition);
    }
    fake.wait::<Snapshot>("s", |snapshot| {
        snapshot["status"]["error"].to_string().contains("no space")
    })
    .await;
    (fake, log)
}

#[tokio::test(start_paused = true)]
async fn untaken_snapshot_does_not_wait_for_the_lost_node_that_its_volume_has_left() {
    let (fake, _log) = failed_on_first_node().await;
    let taint = json!({"key": taints::UNREACHABLE, "effect": "NoSchedule"});
    fake.set::<Node>("n1", &json!({"spec": {"taints": [taint]}}));
    fake.set::<PersistentVolume>("v", &json!({"metadata": {"labels": {NODE_LABEL: "n2"}}}));
    fake.wait::<Snapshot>("s", |snapshot| snapshot["status"]["readyToUse"] == true).await;
    assert_eq!(fake.get::<Content>(CONTENT)["status"]["snapshotHandle"], "n2/snapcontent-s");
}

#[tokio::test(start_paused = true)]
async fn content_shows_the_errors_of_its_node_and_goes_with_it() {
    let (fake, log) = failed_on_first_node().await;
    assert_eq!(log.try_recv().unwrap(), r#"n1 Snapshot { volume: "v", name: "snapcontent-s" }"#);

    fake.delete::<Snapshot>("s");
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert_eq!(log.try_iter().last().unwrap(), r#"n1 Remove(Snapshot("snapcontent-s"))"#);
    assert!(fake.get::<Snapshot>("s").is_null() && fake.get::<Content>(CONTENT).is_object());
    fake.delete::<Node>("n1");
    fake.wait::<Content>(CONTENT, Value::is_null).await;
}
