use futures::{FutureExt, future::join_all};
use kontiki_access::request_info::RequestInfo;
use kontiki_api::user::{MASTERS, NODES, UserInfo};
use kontiki_base::query::Query;

use super::{
    pace::Pace,
    places::{MODEST, WAITING_MAX},
    *,
};
use crate::backlog::{Entry, PERIOD, STRAGGLERS};

/// Returns requests that have stood in the backlog for some seconds.
async fn congest(backlog: &Backlog, requests: usize) -> Vec<Entry> {
    let entries = (0..requests).map(|_| backlog.enter()).collect();
    for _ in 0..8 {
        sleep(PERIOD).await;
        backlog.delay();
    }
    entries
}

/// Returns the seconds after which a request was admitted, or refused.
async fn wait_of(overload: &Overload, work: Work, user: &str) -> Result<u64, u64> {
    let started = Instant::now();
    if overload.enter(work, &SharedSeat::default()) {
        return Ok(0);
    }
    let outcome = overload.hold(work, user, async { Ok(false) }).await;
    let seconds = started.elapsed().as_secs();
    outcome.map(|()| seconds).map_err(|_| seconds)
}

#[test]
fn only_what_begins_a_pod_or_is_dispensable_gives_way() {
    let admin = UserInfo::new("admin", &[MASTERS]);
    let node = UserInfo::new("system:node:a", &[NODES]);
    let scheduler = UserInfo::new("system:kube-scheduler", &[]);
    for (user, method, path, expected) in [
        (&admin, "DELETE", "/api/v1/namespaces/a/pods/b", Some(Work::PodChange)),
        (&admin, "POST", "/api/v1/namespaces/a/pods/b/eviction", Some(Work::PodChange)),
        (&admin, "POST", "/apis/batch/v1/namespaces/a/jobs", Some(Work::NewJob)),
        (&admin, "PATCH", "/apis/batch/v1/namespaces/a/jobs/new", Some(Work::NewJob)),
        (&admin, "PATCH", "/api/v1/namespaces/a/pods/new", Some(Work::PodChange)),
        (&admin, "PATCH", "/api/v1/namespaces/a/pods/b", None),
        (&admin, "PATCH", "/api/v1/namespaces/a/configmaps/new", None),
        (&admin, "DELETE", "/apis/batch/v1/namespaces/a/jobs/b", None),
        (&admin, "PATCH", "/apis/apps/v1/namespaces/a/deployments/b/scale", None),
        (&admin, "POST", "/api/v1/namespaces/a/pods/b/exec", None),
        (&node, "DELETE", "/api/v1/namespaces/a/pods/b", Some(Work::OfNode)),
        (&node, "POST", "/api/v1/namespaces/a/events", Some(Work::Event)),
        (&node, "GET", "/api/v1/pods", None),
        (&scheduler, "POST", "/api/v1/namespaces/a/pods/b/binding", Some(Work::Binding)),
        (&scheduler, "DELETE", "/api/v1/namespaces/a/pods/b", Some(Work::OfComponent)),
    ] {
        let info = RequestInfo::parse(&method.parse().unwrap(), path, &Query::default());
        let work = Work::of(user, &info, || info.name == "new");
        assert_eq!(work, expected, "{} {method} {path}", user.name);
    }
}

#[tokio::test(start_paused = true)]
async fn stragglers_slow_clients_and_a_pause_are_no_delay() {
    let backlog = Backlog::new(&RunningClock::default());
    let _stragglers = congest(&backlog, STRAGGLERS).await;
    assert_eq!(backlog.delay(), Duration::ZERO);
    let mut slow = backlog.enter();
    slow.excluding(congest(&backlog, 0)).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(backlog.delay(), Duration::ZERO, "the server may catch up after its pause");
    sleep(PERIOD).await;
    assert_eq!(backlog.delay(), Duration::from_secs(3));
    drop(slow);
    assert_eq!(backlog.delay(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_often_stopped_paces_only_when_it_falls_behind() {
    // The server runs for 0.1 s at a time, and answers its requests after this many stops.
    for (stops, is_paced) in [(1, false), (4, true)] {
        let overload = Overload::new();
        overload.clock.tick();
        let mut unanswered = std::collections::VecDeque::new();
        for _ in 0..10 {
            unanswered.push_front(Vec::from_iter((0..20).map(|_| overload.nodes.enter())));
            sleep(Duration::from_millis(1_400)).await;
            overload.clock.tick();
            unanswered.truncate(stops);
            sleep(Duration::from_millis(100)).await;
            overload.clock.tick();
        }
        assert_eq!(!overload.enter(Work::PodChange, &SharedSeat::default()), is_paced, "{stops}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_usual_time_of_the_disk_is_no_delay_up_to_a_limit() {
    let overload = Overload::new();
    let _entries = congest(&overload.components, FULL_BACKLOG).await;
    let on_quick_disk = overload.delay();
    for (fsync, left_out) in [(200, 400), (5_000, 600)] {
        overload.usual_fsync.get_or_init(UsualFsync::default).set(Duration::from_millis(fsync));
        assert_eq!((on_quick_disk - overload.delay()).as_millis(), left_out);
    }
}

#[test]
fn few_slow_writes_of_controllers_shed_events_at_once_but_are_paced_later() {
    for (millis, unanswered, expected) in [
        (300, 8, 300),
        (400, 8, 400),
        (1_900, 8, 900),
        (1_200, 128, 800),
        (800, 256, 800),
        (900, 999, 900),
    ] {
        let delay = weigh(Duration::from_millis(millis), unanswered);
        assert!(delay.abs_diff(Duration::from_millis(expected)).as_micros() == 0, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_of_jobs_paces_only_new_jobs() {
    for (seconds, is_paced) in [(3, false), (4, true), (600, true)] {
        let overload = Overload::new();
        overload.count_job_wait(Box::new(move || Duration::from_secs(seconds)));
        let enters = |work| overload.enter(work, &SharedSeat::default());
        assert_eq!(!enters(Work::NewJob), is_paced);
        assert!(enters(Work::PodChange) && enters(Work::Event));
    }
    let overload = Overload::new();
    let _entries = congest(&overload.nodes, 20).await;
    assert!(!overload.enter(Work::NewJob, &SharedSeat::default()));
}

#[tokio::test(start_paused = true)]
async fn only_the_user_who_floods_is_refused() {
    let overload = Overload::new();
    let changes = |user, count| {
        join_all(Vec::from_iter((0..count).map(|_| wait_of(&overload, Work::PodChange, user))))
    };
    let _entries = congest(&overload.components, 20).await;
    let (flood, modest, lone) = tokio::join!(
        changes("flood", 3 * WAITING_MAX),
        changes("modest", MODEST),
        changes("lone", 1)
    );
    assert!(flood.iter().filter(|wait| wait.is_ok()).count() < 2 * MODEST);
    assert!(flood.iter().all(|wait| matches!(wait, Ok(0..=5) | Err(0..=5))));
    assert!(modest.iter().all(Result::is_ok), "{modest:?}");
    assert!(matches!(lone[..], [Ok(0..=2)]), "{lone:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flood_leaves_no_long_queue_behind() {
    let overload = &Overload::new();
    let _entries = congest(&overload.components, 20).await;
    // Five requests a second keep the queue just around the length of a modest user's.
    let change = async |number| {
        sleep(Duration::from_millis(200) * number).await;
        wait_of(overload, Work::PodChange, "flood").await
    };
    let waits = join_all((0..300).map(change)).await;
    assert!(waits[200..].iter().all(|wait| matches!(wait, Ok(0..=5) | Err(5))), "{waits:?}");
    assert!(matches!(wait_of(overload, Work::PodChange, "flood").await, Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn a_burst_after_a_short_stall_is_served() {
    let overload = Overload::new();
    let entries = congest(&overload.components, 20).await;
    assert!(!overload.enter(Work::PodChange, &SharedSeat::default()));
    drop(entries);
    let waits = join_all((0..200).map(|_| wait_of(&overload, Work::PodChange, "helm"))).await;
    assert!(waits.iter().all(|wait| matches!(wait, Ok(0..=7))), "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn bindings_wait_only_for_nodes_and_not_for_ever() {
    let overload = Overload::new();
    let _creations = congest(&overload.components, 20).await;
    assert_eq!(wait_of(&overload, Work::Binding, "").await, Ok(0));
    let _statuses = congest(&overload.nodes, 20).await;
    assert_eq!(wait_of(&overload, Work::Binding, "").await, Ok(10));
    assert_eq!(wait_of(&overload, Work::OfNode, "").await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_busy_server_writes_only_the_events_that_warn() {
    let overload = Overload::new();
    let entries = congest(&overload.nodes, 20).await;
    let endless = |_| Box::pin(overload.hold(Work::Event, "slow", std::future::pending()));
    let mut flood = Vec::from_iter((0..WAITING_MAX).map(endless));
    flood.retain_mut(|request| request.now_or_never().is_none());
    assert_eq!(flood.len(), WAITING_MAX / 2);
    let warning = async { Ok(true) };
    assert!(overload.hold(Work::Event, "", warning).now_or_never().unwrap().is_ok());
    assert_eq!(wait_of(&overload, Work::Event, "").await, Err(3));
    assert_eq!(wait_of(&overload, Work::Event, "").await, Err(0));
    drop(entries);
    for _ in 0..10 {
        assert_eq!(wait_of(&overload, Work::Event, "").await, Err(0));
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(wait_of(&overload, Work::Event, "").await, Ok(0));
}

/// Offers three times its capacity to a model of a cluster. A change becomes work after 2 s, and its
/// time in the backlog is spread over five requests.
#[tokio::test]
async fn the_pace_settles_at_any_capacity() {
    const STEPS_PER_SECOND: u32 = 10;
    for capacity in [1, 5, 100] {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        let mut under_way = std::collections::VecDeque::from([0; 20]);
        let mut backlog = 0;
        let mut completed = 0;
        for step in 0..300 * STEPS_PER_SECOND {
            now += Duration::from_secs(1) / STEPS_PER_SECOND;
            let delay = Duration::from_secs(1) * backlog / (5 * capacity * STEPS_PER_SECOND);
            assert!(step < 60 * STEPS_PER_SECOND || delay < SWAMPED, "{capacity}: {delay:?}");
            let turns = (0..3 * capacity).map(|_| u32::from(pace.take_turn(delay, now).is_ok()));
            under_way.push_back(turns.sum());
            backlog += under_way.pop_front().unwrap();
            completed += backlog.min(capacity);
            backlog = backlog.saturating_sub(capacity);
        }
        assert!(completed >= 280 * STEPS_PER_SECOND * capacity, "{capacity}: {completed}");
        assert!(!pace.applies(Duration::ZERO, now + Duration::from_secs(10)));
    }
}
