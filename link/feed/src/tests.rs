//! Tests of the node's side against a fake server.

use std::{convert::Infallible, sync::mpsc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt,
    channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded},
};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Body, Client};
use kontiki_json::json;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    Feed, Role, SetChange,
    wire::{Header, Kind, PATH, Record, SetId, Subscription, line},
};

type Opened = (Subscription, oneshot::Sender<Response<Body>>);

/// Starts a fake server whose lists have only the Service `listed`, and whose watches never
/// respond.
fn server() -> (Client, UnboundedReceiver<Opened>) {
    let (open, opened) = unbounded();
    let service = tower::service_fn(move |request: Request<Body>| {
        let open = open.clone();
        async move {
            let uri = request.uri().to_string();
            if uri == PATH {
                let body = request.collect().await.unwrap().to_bytes();
                let (answer, answered) = oneshot::channel();
                open.unbounded_send((serde_json::from_slice(&body).unwrap(), answer)).unwrap();
                return answered.await;
            } else if uri.contains("watch=") {
                return std::future::pending().await;
            }
            let items =
                uri.contains("/services").then(|| json!([{"metadata": {"name": "listed"}}]));
            Ok(Response::new(
                json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_vec().into(),
            ))
        }
    });
    (Client::new(service), opened)
}

/// Answers the next request with these bytes. The stream is open until the sender is dropped.
async fn answer(
    opened: &mut UnboundedReceiver<Opened>,
    status: u16,
    bytes: &[u8],
) -> (Subscription, UnboundedSender<Bytes>) {
    let (subscription, answer) = opened.next().await.unwrap();
    let (send, sent) = unbounded();
    send.unbounded_send(Bytes::copy_from_slice(bytes)).unwrap();
    let body =
        Body::new(StreamBody::new(sent.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)))));
    let response = Response::builder().status(status).header("retry-after", 8);
    answer.send(response.body(body).unwrap()).unwrap();
    sleep(Duration::from_millis(1)).await;
    (subscription, send)
}

fn frame(revision: u64, is_full_state: bool, service: &str, complete: &[SetId]) -> Vec<u8> {
    let records = line(&Record::put(Kind::Service, &json!({"metadata": {"name": service}})));
    [
        line(&Header {
            revision,
            is_full_state,
            bytes: records.len(),
            complete: complete.to_vec(),
            ..Header::default()
        }),
        records,
    ]
    .concat()
}

#[tokio::test(start_paused = true)]
async fn a_node_follows_old_and_new_servers_and_goes_on_where_it_was() {
    let (client, mut opened) = server();
    let set = SetId::new("a");
    let feed = Feed::new("n", Default::default(), Role::Applies, Default::default());
    let services =
        || feed.objects.services.list().iter().map(|service| service.name()).collect::<String>();
    feed.start(&client, &Tasks::new());
    answer(&mut opened, 404, b"").await;
    feed.objects.services.synced().await;
    assert_eq!((services().as_str(), *feed.is_watching().borrow()), ("listed", true));

    let _open = answer(&mut opened, 200, &frame(5, true, "a", &[])).await;
    assert_eq!((services().as_str(), *feed.is_watching().borrow()), ("a", false));
    feed.want([set].into());
    let frames = [frame(6, false, "b", &[set]), frame(7, false, "cut off", &[])].concat();
    let (asked, _) = answer(&mut opened, 200, &frames[..frames.len() - 1]).await;
    assert_eq!((asked.since, asked.missing), (5, [set].into()));
    let (asked, _open) = answer(&mut opened, 200, &frame(7, false, "c", &[])).await;
    assert_eq!((asked.since, asked.known, services().as_str()), (6, [set].into(), "abc"));

    let pod =
        Pod::read(&json!({"metadata": {"name": "p", "uid": "u", "resourceVersion": "9"}})).unwrap();
    feed.own_pods.apply(pod.clone(), 9);
    assert!(feed.caught_up(&pod).await.is_err(), "a policy may have been written at 8");
    answer(&mut opened, 200, &frame(9, false, "d", &[])).await;
    assert_eq!(feed.caught_up(&pod).await, Ok(()));

    answer(&mut opened, 200, b"nonsense\n").await;
    let (asked, _) = answer(&mut opened, 404, b"").await;
    assert_eq!((asked.since, asked.missing), (0, [set].into()));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(services(), "listed");
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_stream_while_an_overloaded_server_refuses_a_new_one() {
    let (client, mut opened) = server();
    let [old, new] = ["old", "new"].map(SetId::new);
    let feed = Feed::new("n", Default::default(), Role::Applies, Default::default());
    let services =
        || feed.objects.services.list().iter().map(|service| service.name()).collect::<String>();
    let (change, changes) = mpsc::channel();
    feed.on_set(move |id, how| change.send((id, matches!(how, SetChange::Dropped))).unwrap());
    feed.want([old].into());
    feed.start(&client, &Tasks::new());
    let (_, kept) = answer(&mut opened, 200, &frame(5, true, "a", &[old])).await;

    feed.want([new].into());
    let refused = Instant::now();
    answer(&mut opened, 429, b"").await;
    let records = line(&Record::Set(old, Vec::new()));
    let header =
        Header { revision: 7, bytes: records.len(), complete: vec![old], ..Header::default() };
    let frames = [frame(6, false, "b", &[]), line(&header), records].concat();
    kept.unbounded_send(frames.into()).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(services(), "ab");
    assert_eq!(Vec::from_iter(changes.try_iter()), [(old, true)], "it stays dropped");

    let (asked, _open) = answer(&mut opened, 200, &frame(8, false, "c", &[new])).await;
    assert_eq!((asked.since, asked.known, asked.missing), (7, [].into(), [new].into()));
    assert_eq!((refused.elapsed().as_secs(), services().as_str()), (8, "abc"));
    assert!(kept.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_node_lags_only_without_a_stream_that_delivers_frames() {
    let (client, mut opened) = server();
    let feed = Feed::new("n", Default::default(), Role::Applies, Default::default());
    let lag_after = async |seconds| {
        sleep(Duration::from_secs(seconds)).await;
        feed.lag.elapsed().as_secs()
    };
    feed.start(&client, &Tasks::new());
    assert_eq!(lag_after(2).await, 2, "before the first frame");
    let (_, silent) = answer(&mut opened, 200, &frame(5, true, "a", &[])).await;
    assert_eq!(lag_after(35).await, 0, "in an idle cluster");
    assert_eq!(lag_after(10).await, 5, "on a silent stream");
    let (_, stream) = answer(&mut opened, 200, &frame(6, false, "b", &[])).await;
    assert!(silent.is_closed());
    assert_eq!(lag_after(1).await, 0);
    drop(stream);
    assert_eq!(lag_after(3).await, 3, "without a stream");
    for _ in 0..2 {
        answer(&mut opened, 404, b"").await;
        assert_eq!(lag_after(20).await, 0, "with an old server");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_lags_with_a_server_that_is_behind_or_silent_and_looks_for_another() {
    let (client, mut opened) = server();
    let feed = Feed::new("n", Default::default(), Role::Applies, Default::default());
    feed.start(&client, &Tasks::new());
    let behind = |revision| line(&Header { revision, is_behind: true, ..Header::default() });
    let (asked, _) = answer(&mut opened, 503, b"").await;
    assert!(asked.needs_current);
    let (asked, kept) = answer(&mut opened, 200, &behind(5)).await;
    assert!(!asked.needs_current);
    let (asked, _) = answer(&mut opened, 503, b"").await;
    assert!(asked.needs_current);
    kept.unbounded_send(behind(6).into()).unwrap();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(feed.revision(), 6, "late changes are better than none");
    assert!(feed.lag.elapsed().as_secs() >= 3);

    let current = Header { revision: 9, silence_max: Some(7), ..Header::default() };
    let (asked, stream) = answer(&mut opened, 200, &line(&current)).await;
    assert!(asked.needs_current, "the kept stream has all sets");
    assert_eq!(feed.lag.elapsed(), Duration::ZERO);
    sleep(Duration::from_secs(9)).await;
    assert_eq!(feed.lag.elapsed().as_secs(), 2);
    answer(&mut opened, 429, b"").await;
    assert_eq!(feed.lag.elapsed().as_secs(), 2, "a refusal is no sign of the stream");
    stream.unbounded_send(line(&current).into()).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(feed.lag.elapsed(), Duration::ZERO, "the server was only overloaded");
}

#[tokio::test(start_paused = true)]
async fn new_pods_and_sets_keep_a_stream_that_can_be_extended() {
    let (client, mut opened) = server();
    let [first, second] = ["first", "second"].map(SetId::new);
    let feed = Feed::new("n", Default::default(), Role::Applies, Default::default());
    feed.start(&client, &Tasks::new());
    let header = Header { revision: 5, stream: Some(42), ..Header::default() };
    let (_, stream) = answer(&mut opened, 200, &line(&header)).await;
    let pod =
        Pod::read(&json!({"metadata": {"name": "p", "uid": "u", "resourceVersion": "6"}})).unwrap();
    feed.own_pods.apply(pod.clone(), 6);
    stream.unbounded_send(frame(6, false, "a", &[]).into()).unwrap();
    assert_eq!(feed.caught_up(&pod).await, Ok(()));

    for revision in [7, 8] {
        feed.want([first].into());
        let (asked, reply) = opened.next().await.unwrap();
        assert_eq!((asked.extends, asked.missing), (Some(42), [first].into()));
        reply.send(Response::new(Body::empty())).unwrap();
        stream.unbounded_send(frame(revision, false, "a", &[first]).into()).unwrap();
        feed.has_sets().await;
        feed.want([].into());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(feed.lag.elapsed(), Duration::ZERO);
    }

    // The next request reaches another server, which does not have the stream.
    feed.want([second].into());
    answer(&mut opened, 410, b"").await;
    let (asked, _open) = answer(&mut opened, 200, &frame(9, false, "b", &[second])).await;
    assert_eq!((asked.extends, asked.since, asked.missing), (None, 8, [second].into()));
    assert!(stream.is_closed());
}
