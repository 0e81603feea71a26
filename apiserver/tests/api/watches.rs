//! Watches.

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use kontiki_base::fence::PromptBookmarks;
use kontiki_json::json;
use kontiki_resources::protobuf::to_json;

use crate::support::{CONFIG_MAPS, Caller, Cluster, config_map};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_sends_every_event_after_its_revision() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let first = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    let second = admin.merge(&format!("{CONFIG_MAPS}/a"), &json!({"data": {"x": "y"}})).await;
    let third = admin.delete(&format!("{CONFIG_MAPS}/a")).await.revision;
    let mut past = admin.watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion={first}")).await;
    assert_eq!(past.event().await, format!("MODIFIED a @{}", second.revision));
    assert_eq!(past.event().await, format!("DELETED a @{third}"));
    let fourth = admin.create(CONFIG_MAPS, &config_map("b")).await.revision;
    assert_eq!(past.event().await, format!("ADDED b @{fourth}"));
    let mut fresh = admin.watch(&format!("{CONFIG_MAPS}?watch=true")).await;
    assert_eq!(fresh.event().await, format!("ADDED b @{fourth}"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_with_selector_sends_added_and_deleted() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let uri = format!("{CONFIG_MAPS}?watch=true&labelSelector=on");
    let mut watch = admin.watch(&uri).await;
    let one = format!("{CONFIG_MAPS}/a");
    admin.create(CONFIG_MAPS, &config_map("a")).await.ok();
    let on = admin.merge(&one, &json!({"metadata": {"labels": {"on": "1"}}})).await.revision;
    assert_eq!(watch.event().await, format!("ADDED a @{on}"));
    let off = admin.merge(&one, &json!({"metadata": {"labels": null}})).await.revision;
    assert_eq!(watch.event().await, format!("DELETED a @{off}"));
    cluster.stop().await;
}

/// The first events of a protobuf watch, each as its type, kind, revision and label `on`.
async fn protobuf_events(caller: &Caller, uri: &str, form: &str, count: usize) -> Vec<String> {
    let accept = format!("application/vnd.kubernetes.protobuf;stream=watch{form}");
    let request = Request::get(uri).header("accept", accept).body(Full::default()).unwrap();
    let mut body = caller.send(request).await.into_body();
    let (mut received, mut events) = (Vec::new(), Vec::new());
    while events.len() < count {
        let end = received.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize);
        let Some(end) = end.filter(|end| *end <= received.len()) else {
            received.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
            continue;
        };
        // The frame's length, then the tag and length of the type.
        let frame: Vec<u8> = received.drain(..end).collect();
        let kind = str::from_utf8(&frame[6..][..frame[5].into()]).unwrap();
        let magic = frame.windows(4).position(|four| four == b"k8s\0").unwrap();
        let object = to_json(&frame[magic..]).unwrap();
        let metadata = &object["metadata"];
        let fields = [&object["kind"], &metadata["resourceVersion"], &metadata["labels"]["on"]];
        let fields = fields.map(|field| field.as_str().unwrap_or("-"));
        events.push(format!("{kind} {}", fields.join(" ")));
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protobuf_watches_of_the_same_events_get_their_own_types_and_forms() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let one = format!("{CONFIG_MAPS}/a");
    let first = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    let all = format!("{CONFIG_MAPS}?watch=true&resourceVersion={first}");
    let selected = format!("{all}&labelSelector=on");
    let on = admin.merge(&one, &json!({"metadata": {"labels": {"on": "1"}}})).await.revision;
    let off = admin.merge(&one, &json!({"metadata": {"labels": null}})).await.revision;
    let metadata = ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    for (form, kind) in [("", "ConfigMap"), (metadata, "PartialObjectMetadata"), ("", "ConfigMap")]
    {
        assert_eq!(
            protobuf_events(&admin, &all, form, 2).await,
            [format!("MODIFIED {kind} {on} 1"), format!("MODIFIED {kind} {off} -")]
        );
        assert_eq!(
            protobuf_events(&admin, &selected, form, 2).await,
            [format!("ADDED {kind} {on} 1"), format!("DELETED {kind} {off} 1")]
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_events_end_with_a_bookmark() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let made = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    let uri = format!(
        "{CONFIG_MAPS}?watch=true&sendInitialEvents=true&allowWatchBookmarks=true\
         &resourceVersionMatch=NotOlderThan"
    );
    let mut watch = admin.watch(&uri).await;
    assert_eq!(watch.event().await, format!("ADDED a @{made}"));
    let end = watch.next().await.unwrap();
    assert_eq!(end["type"], "BOOKMARK");
    assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    let bad = admin.get(&format!("{CONFIG_MAPS}?watch=true&sendInitialEvents=true")).await;
    assert_eq!(bad.code, 422);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prompt_bookmarks_follow_writes_of_other_kinds() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let mut request = Request::get("/api/v1/pods?watch=true&allowWatchBookmarks=true")
        .body(Full::new(Bytes::new()))
        .unwrap();
    let (wait, awaited) = tokio::sync::watch::channel(0);
    request.extensions_mut().insert(PromptBookmarks { awaited });
    let mut watch = admin.watch_request(request).await;
    let written = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    wait.send_replace(written);
    loop {
        let event = watch.event().await;
        let revision: u64 =
            event.strip_prefix("BOOKMARK - @").expect("a bookmark").parse().unwrap();
        if revision >= written {
            break;
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_ends_after_timeout_seconds() {
    let cluster = Cluster::start().await;
    let mut watch = cluster.admin().watch("/api/v1/pods?watch=true&timeoutSeconds=1").await;
    assert_eq!(watch.event().await, "end");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_with_the_longest_timeout_sends_events() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let uri = format!("{CONFIG_MAPS}?watch=true&timeoutSeconds={}", i64::MAX);
    let mut watch = admin.watch(&uri).await;
    let revision = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    assert_eq!(watch.event().await, format!("ADDED a @{revision}"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_sends_bookmark_before_its_end() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let uri = "/api/v1/pods?watch=true&allowWatchBookmarks=true&timeoutSeconds=3";
    let mut watch = admin.watch(uri).await;
    let written = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    // This read waits until the watch cache, which provides the bookmark's revision, has caught up.
    admin.get(CONFIG_MAPS).await.ok();
    let event = watch.event().await;
    let bookmarked: u64 = event.strip_prefix("BOOKMARK - @").expect("a bookmark").parse().unwrap();
    assert!(bookmarked >= written, "{event} after {written}");
    assert_eq!(watch.event().await, "end");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_that_is_read_after_its_timeout_ends() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let uri = "/api/v1/pods?watch=true&timeoutSeconds=1";
    let mut late = admin.watch(&format!("{uri}&allowWatchBookmarks=true")).await;
    // Once a watch that started later has timed out, the first watch is past its deadline too.
    assert_eq!(admin.watch(uri).await.event().await, "end");
    assert!(late.event().await.starts_with("BOOKMARK"));
    assert_eq!(late.event().await, "end");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_resumes_on_another_server() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let first = admin.create(CONFIG_MAPS, &config_map("a")).await.revision;
    let second = admin.delete(&format!("{CONFIG_MAPS}/a")).await.revision;
    // Opened later than both, on the same store.
    let other = cluster.another().await;
    let mut watch = other.watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion={first}")).await;
    assert_eq!(watch.event().await, format!("DELETED a @{second}"));
    let third = admin.create(CONFIG_MAPS, &config_map("b")).await.revision;
    assert_eq!(watch.event().await, format!("ADDED b @{third}"));
    cluster.stop().await;
}
