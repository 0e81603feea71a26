use std::{
    convert::Infallible,
    future::{pending, ready},
};

use http::{Request, Response};

use super::*;
use crate::Body;

fn occurrence(message: &str) -> Occurrence {
    Occurrence {
        regarding: Regarding {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            key: ObjectKey::new("a", "web"),
            uid: "1".to_owned(),
            field_path: None,
        },
        kind: EventType::Normal,
        reason: "Pulled".to_owned(),
        message: message.to_owned(),
    }
}

#[test]
fn equal_events_increase_the_count() {
    let mut known = EventCache::default();
    assert_eq!(known.increase_count(&occurrence("x")), None);
    known.insert(occurrence("x"), ObjectKey::new("a", "web.1"));
    assert_eq!(known.increase_count(&occurrence("x")).unwrap().1, 2);
    assert_eq!(known.increase_count(&occurrence("x")).unwrap().1, 3);
    assert_eq!(known.increase_count(&occurrence("y")), None);
}

#[test]
fn refilled_buckets_are_forgotten() {
    let mut limits = Limits::default();
    let start = Instant::now();
    let mut regarding = occurrence("x").regarding;
    for second in 0..10_000 {
        regarding.key.name = second.to_string();
        assert!(limits.allow(&regarding, start + Duration::from_secs(second)));
        assert!(limits.buckets.len() as u64 <= 2 * REFILL.as_secs() + 2);
    }
}

#[test]
fn events_of_one_object_are_rate_limited() {
    let mut limits = Limits::default();
    let start = Instant::now();
    let regarding = occurrence("x").regarding;
    let allowed = (0..100).filter(|_| limits.allow(&regarding, start)).count();
    assert_eq!(allowed, 25);
    let later = start + REFILL;
    assert!(limits.allow(&regarding, later));
    assert!(!limits.allow(&regarding, later));
}

#[tokio::test(start_paused = true)]
async fn an_event_that_waits_too_long_gives_way_to_the_next() {
    let started = Instant::now();
    let (send, mut sent) = mpsc::channel(2);
    let silent = tower::service_fn(move |_: Request<Body>| {
        send.try_send(started.elapsed().as_secs()).unwrap();
        pending::<Result<Response<Body>, Infallible>>()
    });
    let tasks = Tasks::new();
    let recorder = EventRecorder::start(Client::new(silent), "kubelet", "n", &tasks);
    for message in ["x", "y"] {
        recorder.record(occurrence(message).regarding, EventType::Normal, "Pulled", message);
    }
    assert_eq!([sent.recv().await, sent.recv().await], [Some(0), Some(15)]);
    tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_warnings_follow_an_event_that_an_overloaded_server_has_refused() {
    let (send, sent) = mpsc::channel(8);
    let overloaded = tower::service_fn(move |_: Request<Body>| {
        send.try_send(()).unwrap();
        ready(Response::builder().status(429).body(Body::empty()))
    });
    let tasks = Tasks::new();
    let recorder = EventRecorder::start(Client::new(overloaded), "kubelet", "n", &tasks);
    for (kind, seconds, requests) in [
        (EventType::Normal, 1, 1),
        (EventType::Normal, 0, 1),
        (EventType::Warning, 2, 2),
        (EventType::Normal, 0, 3),
    ] {
        recorder.record(occurrence("x").regarding, kind, "Pulled", "x");
        tokio::time::sleep(Duration::from_millis(1_000 * seconds + 10)).await;
        assert_eq!(sent.len(), requests);
    }
    tasks.stop().await;
}
