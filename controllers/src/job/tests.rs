//! Plans for Jobs.

mod convergence;
mod counts;
mod indexed;

use expect_test::{Expect, expect};

use super::{orphans, plan};
use crate::testing::{self, Fake, context, key};

/// A Job `j` with fields of its spec and status, and its pods: name and attributes a line.
///
/// A pod has the finalizer unless it is `counted`.
fn text(spec: &str, status: &str, pods: &str) -> String {
    let mut text = format!(
        r#"Job j {{"spec": {{"selector": {{"matchLabels": {{"job": "j"}}}}, "template": {{
            "metadata": {{"labels": {{"job": "j"}}}},
            "spec": {{"restartPolicy": "Never", "containers": [{{"name": "c"}}]}}}},
            "backoffLimit": 6, "parallelism": 1{}{spec}}}, "status": {{{status}}}}}"#,
        if spec.is_empty() { "" } else { ", " },
    )
    .replace('\n', " ");
    for pod in pods.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let finalizer = match pod.contains(" counted") {
            true => "",
            false => "finalizers=batch.kubernetes.io/job-tracking",
        };
        let (attributes, body) = pod.find('{').map_or((pod, ""), |at| pod.split_at(at));
        text += &format!("\npod {attributes} owner=Job/j labels=job:j {finalizer} {body}");
    }
    text
}

fn check(spec: &str, status: &str, pods: &str, expected: &Expect) {
    let cache = testing::cache(&text(spec, status, pods));
    testing::check(&plan(&cache, &key("j"), context()), expected);
}

/// The status of a Job that runs, started some seconds ago.
fn running(seconds: i64, more: &str) -> String {
    let started = testing::age(seconds);
    format!(
        r#""startTime": {started}, "ready": 0, "terminating": 0, "uncountedTerminatedPods": {{}}{more}"#
    )
}

#[test]
fn new_job_starts_pods_up_to_its_parallelism() {
    check(
        r#""completions": 3, "parallelism": 2"#,
        "",
        "",
        &expect![[r#"
        status Job j {status:{ready:0 startTime:2033-05-18T03:33:20Z terminating:0 uncountedTerminatedPods:{}}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
    check(
        r#""completions": 1, "parallelism": 2"#,
        "",
        "",
        &expect![[r#"
        status Job j {status:{ready:0 startTime:2033-05-18T03:33:20Z terminating:0 uncountedTerminatedPods:{}}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
    check(
        r#""parallelism": 2"#,
        "",
        "",
        &expect![[r#"
        status Job j {status:{ready:0 startTime:2033-05-18T03:33:20Z terminating:0 uncountedTerminatedPods:{}}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn ended_pods_are_written_to_the_status_before_they_lose_their_finalizer() {
    check(
        r#""completions": 3, "parallelism": 2"#,
        &running(50, r#", "active": 2"#),
        "
        j-1 phase=Succeeded
        j-2 phase=Failed
        ",
        &expect![[r#"
            status Job j {status:{active:null uncountedTerminatedPods:{failed:[Pod/j-2] succeeded:[Pod/j-1]}}}
            patch Pod j-1 {metadata:{finalizers:[]}}
            patch Pod j-2 {metadata:{finalizers:[]}}
            create Pod j-
              SuccessfulCreate: Created pod: {name}
            create Pod j-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn pod_counts_once_its_finalizer_is_gone() {
    let uncounted = r#", "uncountedTerminatedPods": {"succeeded": ["Pod/j-1", "Pod/gone"], "failed": ["Pod/j-2"]}"#;
    check(
        r#""completions": 3"#,
        &running(50, uncounted),
        "
        j-1 phase=Succeeded counted
        j-2 phase=Failed
        j-3 ready node=n1
        ",
        &expect![[r#"
            status Job j {status:{active:1 ready:1 succeeded:2 uncountedTerminatedPods:{succeeded:null}}}
            patch Pod j-2 {metadata:{finalizers:[]}}"#]],
    );
}

#[test]
fn job_completes_when_all_pods_are_counted() {
    let met = r#", "succeeded": 1, "conditions": [{"type": "SuccessCriteriaMet", "status": "True",
        "reason": "CompletionsReached", "message": "Reached expected number of succeeded pods"}]"#;
    check(
        r#""completions": 1"#,
        &running(50, met),
        "j-1 phase=Succeeded counted",
        &expect![[r#"
        status Job j {status:{completionTime:2033-05-18T03:33:20Z conditions:[{message:Reached expected number of succeeded pods reason:CompletionsReached status:True type:SuccessCriteriaMet}, {lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Reached expected number of succeeded pods reason:CompletionsReached status:True type:Complete}]}}
          Completed: Job completed"#]],
    );
    // A pod that still terminates delays the end.
    check(
        r#""completions": 1"#,
        &running(50, met),
        "
        j-1 phase=Succeeded counted
        j-2 node=n1 deleting counted
        ",
        &expect!["status Job j {status:{terminating:1}}"],
    );
    check(
        r#""completions": 1"#,
        &running(50, r#", "conditions": [{"type": "Complete", "status": "True"}]"#),
        "",
        &expect!["because it has finished"],
    );
}

#[test]
fn failed_pod_is_replaced_after_a_delay() {
    let (spec, status) = (r#""completions": 1"#, running(50, r#", "failed": 1"#));
    let failed = |seconds| {
        let at = testing::age(seconds);
        format!(
            r#"j-1 phase=Failed counted {{"status": {{"containerStatuses": [{{"name": "c", "state": {{"terminated": {{"exitCode": 1, "finishedAt": {at}}}}}}}]}}}}"#
        )
    };
    check(
        spec,
        &status,
        &failed(4),
        &expect![[r#"
        because failed pods are replaced after a delay
        recheck after 6 s"#]],
    );
    check(
        spec,
        &status,
        &failed(11),
        &expect![[r#"
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn job_fails_when_too_many_pods_failed() {
    check(
        r#""completions": 2, "parallelism": 2, "backoffLimit": 0"#,
        &running(50, r#", "active": 2"#),
        "
        j-1 phase=Failed
        j-2 node=n1
        ",
        &expect![[r#"
            status Job j {status:{active:1 conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job has reached the specified backoff limit reason:BackoffLimitExceeded status:True type:FailureTarget}] uncountedTerminatedPods:{failed:[Pod/j-1]}}}
            patch Pod j-1 {metadata:{finalizers:[]}}
            delete Pod j-2
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
    let target = r#", "conditions": [{"type": "FailureTarget", "status": "True",
        "reason": "BackoffLimitExceeded", "message": "Job has reached the specified backoff limit"}]"#;
    // The pods that the Job deletes count as failed.
    check(
        r#""completions": 2, "parallelism": 2, "backoffLimit": 0"#,
        &running(50, target),
        "j-2 node=n1 deleting",
        &expect![[r#"
            status Job j {status:{terminating:1 uncountedTerminatedPods:{failed:[Pod/j-2]}}}
            patch Pod j-2 {metadata:{finalizers:[]}}"#]],
    );
    check(
        r#""completions": 2, "parallelism": 2, "backoffLimit": 0"#,
        &running(50, target),
        "j-1 phase=Failed counted",
        &expect![[r#"
            status Job j {status:{conditions:[{message:Job has reached the specified backoff limit reason:BackoffLimitExceeded status:True type:FailureTarget}, {lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job has reached the specified backoff limit reason:BackoffLimitExceeded status:True type:Failed}]}}
              BackoffLimitExceeded: Job has reached the specified backoff limit"#]],
    );
}

#[test]
fn restarts_in_pods_count_towards_the_backoff_limit() {
    let spec = r#""completions": 1, "backoffLimit": 3, "template": {"metadata": {"labels": {"job": "j"}}, "spec": {"restartPolicy": "OnFailure"}}"#;
    let status = running(50, r#", "active": 1"#);
    check(spec, &status, "j-1 node=n1 restarts=2", &expect![""]);
    check(
        spec,
        &status,
        "j-1 node=n1 restarts=3",
        &expect![[r#"
        status Job j {status:{conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job has reached the specified backoff limit reason:BackoffLimitExceeded status:True type:FailureTarget}]}}
        delete Pod j-1
          SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn job_fails_at_its_deadline() {
    let spec = r#""completions": 1, "activeDeadlineSeconds": 60"#;
    check(spec, &running(50, r#", "active": 1"#), "j-1 node=n1", &expect!["recheck after 10 s"]);
    check(
        spec,
        &running(60, r#", "active": 1"#),
        "j-1 node=n1",
        &expect![[r#"
        status Job j {status:{conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job was active longer than specified deadline reason:DeadlineExceeded status:True type:FailureTarget}]}}
        delete Pod j-1
          SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn suspended_job_has_no_pods_and_starts_again_when_resumed() {
    check(
        r#""completions": 1, "suspend": true"#,
        "",
        "",
        &expect![[r#"
        status Job j {status:{conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job suspended reason:JobSuspended status:True type:Suspended}] ready:0 terminating:0 uncountedTerminatedPods:{}}}
          Suspended: Job suspended
        because it is suspended"#]],
    );
    check(
        r#""completions": 1, "suspend": true"#,
        &running(50, r#", "active": 1"#),
        "j-1 node=n1",
        &expect![[r#"
            status Job j {status:{startTime:null conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job suspended reason:JobSuspended status:True type:Suspended}]}}
              Suspended: Job suspended
            patch Pod j-1 {metadata:{finalizers:[]}}
            delete Pod j-1
              SuccessfulDelete: Deleted pod: {name}
            because it is suspended"#]],
    );
    let suspended = r#""ready": 0, "terminating": 0, "uncountedTerminatedPods": {}, "conditions": [{"type": "Suspended", "status": "True"}]"#;
    check(
        r#""completions": 1, "suspend": false"#,
        suspended,
        "",
        &expect![[r#"
        status Job j {status:{conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Job resumed reason:JobResumed status:False type:Suspended}] startTime:2033-05-18T03:33:20Z}}
          Resumed: Job resumed
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn surplus_pods_are_deleted_without_being_counted() {
    check(
        r#""completions": 9, "parallelism": 1"#,
        &running(50, r#", "active": 3, "ready": 1"#),
        "
        j-1 node=n1 ready
        j-2 node=n1
        j-3 phase=Pending
        ",
        &expect![[r#"
            patch Pod j-3 {metadata:{finalizers:[]}}
            patch Pod j-2 {metadata:{finalizers:[]}}
            delete Pod j-3
              SuccessfulDelete: Deleted pod: {name}
            delete Pod j-2
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn running_pod_gets_its_finalizer_back() {
    check(
        r#""completions": 1"#,
        &running(50, r#", "active": 1"#),
        "j-1 node=n1 counted",
        &expect!["patch Pod j-1 {metadata:{finalizers:[batch.kubernetes.io/job-tracking]}}"],
    );
}

#[test]
fn pod_is_replaced_at_once_or_when_it_has_ended() {
    let status = running(50, r#", "failed": 1, "terminating": 1"#);
    let pod = "j-1 node=n1 deleting counted";
    check(
        r#""completions": 1"#,
        &status,
        pod,
        &expect![[r#"
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
    let spec = r#""completions": 1, "podReplacementPolicy": "Failed""#;
    check(spec, &status, pod, &expect!["because pods that still exist are replaced later"]);
}

#[test]
fn pod_failure_policy_ignores_failures_or_fails_the_job() {
    let policy = |action: &str| {
        format!(
            r#""completions": 1, "podFailurePolicy": {{"rules": [
            {{"action": "Ignore", "onPodConditions": [{{"type": "DisruptionTarget", "status": "True"}}]}},
            {{"action": "{action}", "onExitCodes": {{"operator": "In", "values": [42]}}}}]}}"#
        )
    };
    let exit = |code| {
        format!(
            r#"j-1 phase=Failed {{"status": {{"containerStatuses": [{{"name": "c", "state": {{"terminated": {{"exitCode": {code}}}}}}}]}}}}"#
        )
    };
    let status = running(50, "");
    check(
        &policy("FailJob"),
        &status,
        &exit(42),
        &expect![[r#"
        status Job j {status:{conditions:[{lastProbeTime:2033-05-18T03:33:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Container c for pod default/j-1 failed with exit code 42 matching FailJob rule at index 1 reason:PodFailurePolicy status:True type:FailureTarget}] uncountedTerminatedPods:{failed:[Pod/j-1]}}}
        patch Pod j-1 {metadata:{finalizers:[]}}"#]],
    );
    check(
        &policy("FailJob"),
        &status,
        &exit(1),
        &expect![[r#"
        status Job j {status:{uncountedTerminatedPods:{failed:[Pod/j-1]}}}
        patch Pod j-1 {metadata:{finalizers:[]}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
    check(
        &policy("Ignore"),
        &status,
        &exit(42),
        &expect![[r#"
        patch Pod j-1 {metadata:{finalizers:[]}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
    let disrupted = r#"j-1 phase=Failed {"status": {"conditions": [{"type": "DisruptionTarget", "status": "True"}]}}"#;
    check(
        &policy("FailJob"),
        &status,
        disrupted,
        &expect![[r#"
        patch Pod j-1 {metadata:{finalizers:[]}}
        create Pod j-
          SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn job_of_another_controller_is_left_alone() {
    let spec = r#""completions": 1, "managedBy": "example.com/queue""#;
    check(spec, "", "j-1 phase=Failed", &expect!["because it is managed by example.com/queue"]);
}

#[test]
fn matching_pods_are_adopted_and_others_released() {
    let mut text = text("", "", "j-1 node=n1");
    text = text.replace("labels=job:j ", "labels=job:other ");
    text += "\npod stray node=n1 labels=job:j";
    testing::check(
        &plan(&testing::cache(&text), &key("j"), context()),
        &expect![[r#"
        patch Pod j-1 {metadata:{finalizers:[] ownerReferences:[]}}
        patch Pod stray {metadata:{finalizers:[batch.kubernetes.io/job-tracking] ownerReferences:[{apiVersion:batch/v1 blockOwnerDeletion:true controller:true kind:Job name:j uid:Job/j}]}}
        because pods are adopted or released first"#]],
    );
}

#[test]
fn deleted_job_frees_its_pods() {
    let text = text("", &running(50, r#", "active": 1"#), "j-1 node=n1\nj-2 phase=Succeeded");
    let text = text.replace("Job j ", "Job j deleting ");
    testing::check(
        &plan(&testing::cache(&text), &key("j"), context()),
        &expect![[r#"
        status Job j {status:{uncountedTerminatedPods:{succeeded:[Pod/j-2]}}}
        patch Pod j-1 {metadata:{finalizers:[]}}
        patch Pod j-2 {metadata:{finalizers:[]}}
        because it is being deleted"#]],
    );
}

#[test]
fn pods_without_a_job_lose_the_finalizer() {
    let check = |job: &str, expected: &Expect| {
        let text = text("", "", "j-1 phase=Failed").replacen("Job j ", job, 1);
        testing::check(&orphans::plan(&testing::cache(&text), &key("j-1")), expected);
    };
    check("Job j ", &expect!["because its controller counts it"]);
    check("Job j uid=new ", &expect!["patch Pod j-1 {metadata:{finalizers:[]}}"]);
    check("Job other ", &expect!["patch Pod j-1 {metadata:{finalizers:[]}}"]);
    let finished = text("", r#""conditions": [{"type": "Failed", "status": "True"}]"#, "j-1");
    let cache = testing::cache(&finished);
    testing::check(
        &orphans::plan(&cache, &key("j-1")),
        &expect!["patch Pod j-1 {metadata:{finalizers:[]}}"],
    );
    let cache = testing::cache("pod a finalizers=batch.kubernetes.io/job-tracking");
    testing::check(
        &orphans::plan(&cache, &key("a")),
        &expect!["patch Pod a {metadata:{finalizers:[]}}"],
    );
}

#[test]
fn pod_has_template_and_owner_of_the_job() {
    let cache = testing::cache(&text(r#""completions": 1"#, "", ""));
    let pod = created(&cache);
    expect![[r#"
        {
          "apiVersion": "v1",
          "kind": "Pod",
          "metadata": {
            "finalizers": [
              "batch.kubernetes.io/job-tracking"
            ],
            "generateName": "j-",
            "labels": {
              "job": "j"
            },
            "namespace": "default",
            "ownerReferences": [
              {
                "apiVersion": "batch/v1",
                "blockOwnerDeletion": true,
                "controller": true,
                "kind": "Job",
                "name": "j",
                "uid": "Job/j"
              }
            ]
          },
          "spec": {
            "containers": [
              {
                "name": "c"
              }
            ],
            "restartPolicy": "Never"
          }
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&pod).unwrap());
}

/// The first pod that a plan creates.
fn created(cache: &crate::cluster_cache::ClusterCache) -> kontiki_json::Value {
    let plan = plan(cache, &key("j"), context());
    let mut objects = plan.actions().filter_map(|action| match &action.write {
        crate::action::Write::Create { object, .. } => Some(object.clone()),
        _ => None,
    });
    objects.next().expect("a created pod")
}

#[test]
fn undecodable_pod_is_not_replaced_repeatedly() {
    let mut fake = Fake::new(&text(r#""completions": 1"#, "", ""));
    let owner = kontiki_json::json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j",
        "controller": true, "uid": "Job/j"});
    fake.put_undecodable(crate::cluster_cache::Kind::Pod, kontiki_json::json!({
        "metadata": {"namespace": "default", "name": "j-1", "uid": "1", "ownerReferences": [owner]},
        "spec": 5,
    }));
    let text = testing::render(&plan(&fake.cache, &key("j"), context()));
    assert!(text.contains("1 of its pods cannot be decoded") && !text.contains("create"), "{text}");
}
