//! When a pod's status is written, and with which patch.

use super::*;

fn with_status(revision: u64, status: &Value) -> Pod {
    let metadata = json!({ "resourceVersion": revision.to_string() });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status });
    Pod::from_value(pod).expect("a pod")
}

fn pod(revision: u64, phase: &str) -> Pod {
    with_status(revision, &json!({ "phase": phase }))
}

/// Returns whether the reporter writes again after its next write gets `object` as the response.
fn writes_again(reporter: &mut StatusReporter, object: Pod) -> bool {
    let sent = reporter.next_write().expect("something to write");
    let written = Box::new(Ok(Written { revision: revision(&object), object }));
    reporter.handle_write_result(WriteResult::Status(written), &sent);
    reporter.next_write().is_some()
}

#[test]
fn late_response_does_not_hide_a_later_write() {
    for (watched, writes) in [(6, false), (8, true)] {
        let mut reporter = StatusReporter::new(&pod(5, "Pending"));
        reporter.desired = pod(0, "Running").status;
        reporter.update_api_status(&pod(watched, "Pending"));
        assert_eq!(writes_again(&mut reporter, pod(7, "Running")), writes, "{watched}");
    }
}

#[test]
fn response_of_a_restored_server_counts_although_it_is_older() {
    let mut reporter = StatusReporter::new(&pod(9, "Pending"));
    reporter.desired = pod(0, "Running").status;
    assert!(!writes_again(&mut reporter, pod(7, "Running")));
}

#[test]
fn status_is_written_again_after_a_restore() {
    let mut reporter = StatusReporter::new(&pod(5, "Pending"));
    reporter.desired = pod(0, "Succeeded").status;
    assert!(!writes_again(&mut reporter, pod(7, "Succeeded")));
    for (revision, phase, writes) in [(7, "Succeeded", false), (5, "Pending", true)] {
        reporter.update_api_status(&pod(revision, phase));
        assert_eq!(reporter.next_write().is_some(), writes, "{revision}");
    }
}

/// Returns a running pod. The API server of these tests does not store its message.
fn running(revision: u64, ready: &str, message: Option<&str>) -> Pod {
    let conditions = json!([{ "type": "Ready", "status": ready }]);
    with_status(
        revision,
        &json!({ "phase": "Running", "conditions": conditions, "message": message }),
    )
}

#[test]
fn what_the_server_does_not_store_is_sent_once() {
    let mut reporter = StatusReporter::new(&running(5, "False", None));
    reporter.desired = running(0, "True", Some("dropped")).status;
    assert!(!writes_again(&mut reporter, running(6, "True", None)));
}

#[test]
fn readiness_that_another_client_took_is_restored() {
    let mut reporter = StatusReporter::new(&running(5, "True", None));
    reporter.desired = running(0, "True", Some("dropped")).status;
    // The node controller's write came just before the patch, which did not name the condition.
    assert!(writes_again(&mut reporter, running(6, "False", None)));
    assert!(!writes_again(&mut reporter, running(7, "True", None)));
    reporter.update_api_status(&running(8, "False", None));
    assert!(reporter.next_write().is_some(), "the same write, seen by the watch");
}

#[test]
fn patch_with_a_wrong_base_is_followed_by_another() {
    let mut reporter = StatusReporter::new(&running(5, "False", None));
    reporter.desired = running(0, "True", None).status;
    // The patch did not remove a reason that the reporter had not seen.
    let conditions = json!([{ "type": "Ready", "status": "True", "reason": "Stale" }]);
    let stored = json!({ "phase": "Running", "conditions": conditions });
    assert!(writes_again(&mut reporter, with_status(7, &stored)));
    assert!(!writes_again(&mut reporter, with_status(8, &stored)), "the server insists");
}

#[tokio::test(start_paused = true)]
async fn only_an_interim_status_waits_for_the_next_one() {
    for (is_deleting, phase, desired, seconds) in [
        (false, "Pending", json!({"phase": "Pending", "hostIP": "10.0.0.1"}), 1),
        (false, "Pending", json!({"phase": "Pending", "podIP": "10.42.0.1"}), 0),
        (false, "Pending", json!({"phase": "Failed"}), 0),
        (false, "Running", json!({"phase": "Running", "observedGeneration": 2}), 0),
        (true, "Running", json!({"phase": "Running", "observedGeneration": 2}), 3),
        (true, "Running", json!({"phase": "Succeeded", "observedGeneration": 2}), 0),
    ] {
        let mut pod = pod(5, phase);
        pod.metadata.deletion_timestamp = is_deleting.then(|| jiff::Timestamp::UNIX_EPOCH.into());
        let mut reporter = StatusReporter::new(&pod);
        reporter.desired = with_status(0, &desired).status;
        let started = Instant::now();
        while reporter.postpones(&pod, reporter.interim_until) {
            reporter.wait().await;
        }
        assert_eq!(started.elapsed().as_secs(), seconds, "{desired}");
    }
}

#[test]
fn an_empty_last_state_is_no_change() {
    let stored = json!({"containerStatuses": [{"name": "web", "lastState": {}}]});
    let mut reporter = StatusReporter::new(&with_status(5, &stored));
    reporter.desired = with_status(0, &json!({"containerStatuses": [{"name": "web"}]})).status;
    assert!(reporter.next_write().is_none());
}
