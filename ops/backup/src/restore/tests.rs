//! Tests of restoring into an in-memory API.

use kontiki_api::local_volumes::{DIRECTORY_ANNOTATION, NODE_LABEL};
use kontiki_fake_api::{Error, FakeApi};
use kontiki_json::json;

use super::*;

/// A ReplicationController stands for any workload, so that one group of the API is enough.
const OWNER: &str = "ReplicationController";

fn object(kind: &str, name: &str, more: &Value) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {
        "namespace": "shop", "name": name, "uid": name,
    }});
    kontiki_api::patch::merge(&mut object, more);
    object
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!({"ownerReferences": [
        {"apiVersion": "v1", "kind": kind, "name": name, "uid": name, "controller": true},
    ]})
}

fn backup() -> BackupContents {
    let owned = owned_by(OWNER, "db");
    let claim = json!({"metadata": owned, "spec": {
        "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "volumeName": "old",
        "resources": {"requests": {"storage": "1Gi"}}, "dataSource": {"kind": "K", "name": "n"},
    }});
    let volume = json!({
        "metadata": {"namespace": null, "labels": {NODE_LABEL: "lost"}},
        "spec": {"claimRef": {"uid": "data"}, "persistentVolumeReclaimPolicy": "Delete"},
    });
    let objects = vec![
        object("Namespace", "shop", &json!({"metadata": {"namespace": null}})),
        object(OWNER, "db", &json!({"spec": {"replicas": 1}})),
        object("Pod", "db-1", &json!({"metadata": owned})),
        object(plan::CLAIM, "data", &claim),
        object("PersistentVolume", "old", &volume),
    ];
    let claims = json!([{"namespace": "shop", "claim": "data", "volume": "old", "saved": {
        "repository": "r", "snapshot": "s", "time": "2026-01-01T00:00:00Z", "size": 1,
    }}]);
    BackupContents {
        claims: kontiki_json::from_value(claims).unwrap(),
        objects,
        ..BackupContents::default()
    }
}

fn cluster() -> (FakeApi, Session) {
    let api: FakeApi = FakeApi::default();
    let resources = ["Namespace", "Pod", OWNER, plan::CLAIM].map(|kind| {
        let name = kind.to_lowercase() + "s";
        let namespaced = kind != "Namespace";
        json!({"name": name, "singularName": "", "kind": kind, "namespaced": namespaced, "verbs": []})
    });
    api.intercept(move |request, _| match request.path.as_str() {
        "/apis" => Some(Ok(json!({"groups": []}))),
        "/api/v1" => Some(Ok(json!({"resources": resources}))),
        _ => request.query.get("dryRun").map(|_| Ok(request.body.clone())),
    });
    let node = json!({
        "metadata": {
            "name": "n1", "labels": {"kubernetes.io/hostname": "n1"},
            "annotations": {DIRECTORY_ANNOTATION: "/data"},
        },
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    api.put("/api/v1/nodes", node);
    let client = api.client();
    let namespace = "shop".to_owned();
    (api, Session { client, namespace, namespace_given: true, roots: None, output: Output })
}

#[tokio::test]
async fn an_interrupted_restore_starts_no_workload_and_is_completed_by_the_next() {
    let (api, session) = cluster();
    let contents = backup();
    let mut options = Options { to: Some("copy".into()), dry_run: true, ..Options::default() };
    let before = api.with(|objects| objects.revision());
    restore(&session, &contents, &options).await.unwrap();
    assert_eq!(api.with(|objects| objects.revision()), before);

    options.dry_run = false;
    let mut failure = Some(Err(Error::new(503, "ServiceUnavailable", "down")));
    api.intercept(move |request, _| failure.take_if(|_| request.creates("persistentvolumeclaims")));
    restore(&session, &contents, &options).await.unwrap_err();
    assert!(api.list("replicationcontrollers").is_empty());

    let filling = restore(&session, &contents, &options).await.unwrap().filling;
    let [volume] = <[Value; 1]>::try_from(api.list("persistentvolumes")).unwrap();
    assert_eq!(filling, [meta::name(&volume)]);
    assert_eq!(meta::label(&volume, NODE_LABEL), Some("n1"));
    let claim = api.get("/api/v1/namespaces/copy/persistentvolumeclaims/data").unwrap();
    assert_eq!(claim["spec"]["volumeName"], meta::name(&volume));
    assert!(claim["spec"]["dataSource"].is_null() && api.list("pods").is_empty());
    assert_eq!(plan::owners(&claim)[0]["uid"], meta::uid(&api.list("replicationcontrollers")[0]));
}

#[tokio::test]
async fn no_workload_starts_without_its_policies() {
    for (kind, workloads) in [("NetworkPolicy", 0), ("LimitRange", 0), ("Service", 1)] {
        let (api, session) = cluster();
        let mut contents = backup();
        // The object fails because this API does not serve its kind.
        contents.objects.push(object(kind, "refused", &json!({})));
        restore(&session, &contents, &Options::default()).await.unwrap_err();
        assert_eq!(api.list("persistentvolumeclaims").len(), 1, "{kind}");
        assert_eq!(api.list("replicationcontrollers").len(), workloads, "{kind}");
    }
}

#[tokio::test]
async fn a_claim_loses_its_data_only_on_request() {
    for (annotation, allow_empty, restored) in
        [("true", false, 0), ("true", true, 1), ("false", false, 1)]
    {
        let (api, session) = cluster();
        let mut contents = backup();
        contents.claims[0].saved = None;
        meta::set_annotation(&mut contents.objects[3], "kontiki.dev/backup", annotation);
        let options = Options { allow_empty, ..Options::default() };
        assert_eq!(restore(&session, &contents, &options).await.is_ok(), restored == 1);
        assert_eq!(api.list("persistentvolumeclaims").len(), restored);
        assert_eq!(api.list("replicationcontrollers").len(), restored);
    }
}

#[tokio::test]
async fn a_claim_that_was_made_again_is_not_taken_for_the_saved_one() {
    for (case, has_data, volume, expected) in [
        ("the same volume", true, "old", "kept data"),
        ("an empty successor", true, "new", "failed"),
        ("the same volume, not saved", false, "old", "kept data"),
        ("an empty successor, not saved", false, "new", "failed"),
    ] {
        let (api, session) = cluster();
        let mut contents = backup();
        contents.claims[0].saved.take_if(|_| !has_data);
        let live = json!({"metadata": {"uid": "other"}, "spec": {"volumeName": volume}});
        api.put(
            "/api/v1/namespaces/shop/persistentvolumeclaims",
            object(plan::CLAIM, "data", &live),
        );
        let outcome = restore(&session, &contents, &Options::default()).await;
        let found = outcome.map_or("failed".to_owned(), |done| format!("kept {}", done.kept[0]));
        assert_eq!(found, expected, "{case}");
        assert_eq!(api.list("replicationcontrollers").is_empty(), found == "failed", "{case}");
    }
}

#[test]
fn data_belongs_to_the_volume_that_the_claim_had() {
    let mut contents = backup();
    assert!(contents.data_of(&contents.objects[3]).is_some());
    contents.claims[0].volume = "successor".to_owned();
    assert!(contents.data_of(&contents.objects[3]).is_none());
    let origin = json!({"backup": contents.claims[0].saved}).to_string();
    meta::set_annotation(&mut contents.objects[4], "kontiki.dev/restored-from", &origin);
    assert!(contents.data_of(&contents.objects[3]).is_some());
}

#[tokio::test]
async fn an_unknown_node_changes_nothing_and_a_pending_clone_stays_one() {
    let (api, session) = cluster();
    let mut contents = backup();
    let source = json!({"kind": plan::CLAIM, "name": "data"});
    contents.objects.push(object(plan::CLAIM, "clone", &json!({"spec": {"dataSource": source}})));
    let options = Options { node: Some("n9".into()), ..Options::default() };
    restore(&session, &contents, &options).await.unwrap_err();
    assert!(api.list("namespaces").is_empty());
    restore(&session, &contents, &Options::default()).await.unwrap();
    let clone = api.get("/api/v1/namespaces/shop/persistentvolumeclaims/clone").unwrap();
    assert_eq!(clone["spec"]["dataSource"], source);
}

#[tokio::test]
async fn objects_are_replaced_only_on_request_and_claims_only_if_unused() {
    let (api, session) = cluster();
    let mut contents = backup();
    restore(&session, &contents, &Options::default()).await.unwrap();
    let claims = api.list("persistentvolumeclaims");
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let pod = object("Pod", "user", &json!({"spec": {"containers": [], "volumes": volumes}}));
    api.put("/api/v1/namespaces/shop/pods", pod);
    contents.objects[1]["spec"]["replicas"] = json!(2);
    for (overwrite, only, succeeds, replicas) in [
        (false, None, true, 1),
        (true, None, false, 1),
        (true, Some("pod/missing"), false, 1),
        (true, Some("replicationcontroller/db"), true, 2_i64),
    ] {
        let only = Vec::from_iter(only.map(str::to_owned));
        let options = Options { overwrite, only, ..Options::default() };
        assert_eq!(restore(&session, &contents, &options).await.is_ok(), succeeds, "{options:?}");
        assert_eq!(api.list("replicationcontrollers")[0]["spec"]["replicas"], replicas);
        assert_eq!(api.list("persistentvolumeclaims"), claims);
    }
}

#[test]
fn data_comes_first_then_owners_and_what_has_finished_stays_out() {
    let finished = json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}});
    let all = [
        object("ResourceQuota", "quota", &json!({})),
        object("Deployment", "web", &json!({"metadata": owned_by("Site", "site")})),
        object("ReplicaSet", "web-1", &json!({"metadata": owned_by("Deployment", "web")})),
        object("Site", "site", &json!({})),
        object("Job", "migration", &finished),
        object("Service", "front", &json!({"spec": {"selector": {"a": "b"}}})),
        object("Endpoints", "front", &json!({})),
        object("Secret", "password", &json!({"metadata": owned_by("Site", "site")})),
    ];
    let plan = plan::plan(&all, &[]);
    let names: Vec<&str> = plan.objects.into_iter().map(meta::name).collect();
    assert_eq!(names, ["password", "front", "site", "web", "quota"]);
    assert_eq!(plan.skipped, [(&all[4], "it had finished")]);
}

#[test]
fn assigned_fields_are_dropped_and_accounts_follow_the_namespace() {
    let subjects = json!({"subjects": [{"namespace": "shop"}, {"namespace": "other"}]});
    for (kind, fields, pointer, expected) in [
        ("Service", json!({"spec": {"clusterIP": "10.0.0.9"}}), "/spec/clusterIP", None),
        ("Service", json!({"spec": {"clusterIP": "None"}}), "/spec/clusterIP", Some("None")),
        ("Pod", json!({"spec": {"nodeName": "n1"}}), "/spec/nodeName", None),
        ("Job", json!({"spec": {"selector": {}}}), "/spec/selector", None),
        ("RoleBinding", subjects.clone(), "/subjects/0/namespace", Some("copy")),
        ("RoleBinding", subjects, "/subjects/1/namespace", Some("other")),
    ] {
        let saved = object(kind, "one", &fields);
        let found = plan::new_object(&saved, "copy").pointer(pointer).cloned();
        assert_eq!(found, expected.map(Value::from), "{saved}");
        assert_eq!(plan::replacement(&plan::new_object(&saved, "shop"), &saved), saved);
    }
}
