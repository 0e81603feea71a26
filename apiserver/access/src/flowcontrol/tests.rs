//! Requests that wait for seats and hold them.

use kontiki_base::query::Query;
use kontiki_json::json;

use super::*;

fn control(seats: u64) -> FlowControl {
    let control = FlowControl::new(1000);
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 5 * seats,
        "limitResponse": {"type": "Queue", "queuing": {
            "queues": 8, "handSize": 2, "queueLengthLimit": 2,
        }},
    }}});
    let rest = json!({"metadata": {"name": "rest"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 5000 - 5 * seats - 5, "limitResponse": {"type": "Reject"},
    }}});
    let schema = json!({"metadata": {"name": "all", "uid": "u1"}, "spec": {
        "matchingPrecedence": 10,
        "priorityLevelConfiguration": {"name": "small"},
        "distinguisherMethod": {"type": "ByUser"},
        "rules": [{
            "subjects": [{"kind": "Group", "group": {"name": "*"}}],
            "resourceRules": [{
                "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true,
                "namespaces": ["*"],
            }],
        }],
    }});
    control.update_config(&[schema], &[level, rest]);
    control
}

fn arrive(control: &FlowControl, user: &str) -> StartedRequest {
    let info = RequestInfo::parse(&http::Method::GET, "/api/v1/pods", &Query::default());
    let groups: &[&str] = if user == "root" { &["system:masters"] } else { &[] };
    let user = UserInfo::new(user, groups);
    control.classify(&user, &info).unwrap().start_request(&user, &info, |_| 1)
}

fn served(admission: StartedRequest) -> Seat {
    let StartedRequest::Executing(seat) = admission else { panic!("no seat") };
    seat
}

fn waits(admission: StartedRequest) -> QueuedRequest {
    let StartedRequest::Queued(waiting) = admission else { panic!("it does not wait") };
    waiting
}

#[tokio::test]
async fn a_released_seat_goes_to_the_next_queued_request() {
    let control = control(1);
    let seat = served(arrive(&control, "a"));
    let waiting = waits(arrive(&control, "b"));
    // The administrator's level is exempt.
    drop(served(arrive(&control, "root")));
    drop(seat);
    let seat = waiting.seat(Duration::from_secs(1)).await.expect("a seat");
    drop(seat);
    drop(served(arrive(&control, "c")));
}

#[tokio::test]
async fn queued_requests_time_out_and_a_full_queue_rejects() {
    let control = control(1);
    let _seat = served(arrive(&control, "a"));
    let waiting: Vec<QueuedRequest> = (0..4).map(|_| waits(arrive(&control, "b"))).collect();
    assert!(matches!(arrive(&control, "b"), StartedRequest::Rejected));
    let mut waiting = waiting.into_iter();
    let first = waiting.next().unwrap();
    assert!(first.seat(Duration::from_millis(5)).await.is_none());
    // A timeout frees a place in the queue, and so does a cancelled request.
    drop(waits(arrive(&control, "b")));
    drop(waits(arrive(&control, "b")));
}

#[tokio::test]
async fn a_request_cancelled_after_dispatch_passes_its_seat_on() {
    let control = control(1);
    let seat = served(arrive(&control, "a"));
    let (first, second) = (waits(arrive(&control, "b")), waits(arrive(&control, "c")));
    drop(seat);
    drop(first);
    assert!(second.seat(Duration::from_secs(1)).await.is_some());
}

#[tokio::test]
async fn a_response_that_is_not_read_releases_its_seat() {
    let control = control(1);
    let seat = served(arrive(&control, "a"));
    let sending = seat.while_sending(Instant::now() + Duration::from_secs(60));
    let waiting = waits(arrive(&control, "b"));
    control.update_borrowing(Instant::now());
    control.update_borrowing(Instant::now() + Duration::from_secs(61));
    assert!(waiting.seat(Duration::from_secs(1)).await.is_some());
    drop(sending);
}

#[tokio::test]
async fn a_busy_level_borrows_seats_of_an_idle_one() {
    let control = FlowControl::new(100);
    let level = |name: &str| {
        json!({"metadata": {"name": name}, "spec": {"type": "Limited", "limited": {
            "nominalConcurrencyShares": 45, "lendablePercent": 80,
            "limitResponse": {"type": "Queue", "queuing": {
                "queues": 8, "handSize": 4, "queueLengthLimit": 100,
            }},
        }}})
    };
    let schema = json!({"metadata": {"name": "all"}, "spec": {
        "matchingPrecedence": 10,
        "priorityLevelConfiguration": {"name": "one"},
        "rules": [{
            "subjects": [{"kind": "Group", "group": {"name": "*"}}],
            "resourceRules": [{
                "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true,
                "namespaces": ["*"],
            }],
        }],
    }});
    control.update_config(&[schema], &[level("one"), level("two")]);
    let _seats: Vec<Seat> = (0..48).map(|_| served(arrive(&control, "a"))).collect();
    let waiting: Vec<QueuedRequest> = (0..40).map(|_| waits(arrive(&control, "a"))).collect();
    control.update_borrowing(Instant::now() + Duration::from_secs(10));
    // The other level lends 80 % of its 48 seats.
    let mut got = Vec::new();
    for one in waiting {
        got.extend(one.seat(Duration::from_millis(1)).await);
    }
    assert!(got.len() >= 36, "{}", got.len());
}

#[tokio::test]
async fn dumps_show_waiting_and_executing_requests() {
    let control = control(1);
    let _seat = served(arrive(&control, "a"));
    let _waiting = waits(arrive(&control, "a"));
    let levels = control.dump("dump_priority_levels").unwrap();
    let lines: Vec<&str> = levels.lines().collect();
    assert_eq!(
        lines[0],
        "PriorityLevelName, ActiveQueues, IsIdle, IsQuiescing, WaitingRequests, \
         ExecutingRequests"
    );
    let small = lines.iter().find(|line| line.starts_with("small,")).unwrap();
    let cells: Vec<&str> = small.split(',').map(str::trim).collect();
    assert_eq!((cells[2], cells[4], cells[5]), ("false", "1", "1"));
    assert!(lines.iter().any(|line| line.starts_with("exempt,")));
    let queues = control.dump("dump_queues").unwrap();
    assert!(queues.lines().count() >= 2, "{queues}");
    assert!(control.dump("nonsense").is_none());
}
