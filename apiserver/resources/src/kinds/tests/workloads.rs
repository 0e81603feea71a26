//! Validation of workloads, Jobs and CronJobs.

use super::{
    fixtures::{cron_job, job, named, workload},
    *,
};

#[test]
fn invalid_workloads_are_rejected() {
    check(
        "daemonsets",
        workload(&json!({"updateStrategy": {"rollingUpdate": {"maxSurge": 1}}}), "Always"),
        "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero",
    );
    check(
        "statefulsets",
        workload(&json!({"podManagementPolicy": "Any", "replicas": -1}), "Never"),
        "[spec.podManagementPolicy: Invalid value: \"Any\": must be 'OrderedReady' or 'Parallel', \
         spec.replicas: Invalid value: -1: must be greater than or equal to 0, \
         spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"]",
    );
    check_update(
        "statefulsets",
        workload(&json!({}), "Always"),
        workload(&json!({"serviceName": "other"}), "Always"),
        "spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
    );
    // Immutable fields are not validated again.
    check_update(
        "statefulsets",
        workload(&json!({}), "Always"),
        workload(
            &json!({"serviceName": "A_", "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}),
            "Always",
        ),
        "spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
    );
    check_update(
        "statefulsets",
        workload(&json!({}), "Always"),
        workload(&json!({"replicas": 5, "minReadySeconds": 3}), "Always"),
        "",
    );
    let mut other = workload(&json!({}), "Always");
    other["spec"]["selector"]["matchLabels"] = json!({"tier": "x"});
    other["spec"]["template"]["metadata"]["labels"] = json!({"tier": "x"});
    check_update(
        "daemonsets",
        workload(&json!({}), "Always"),
        other,
        "spec.selector: Invalid value: {\"matchLabels\":{\"tier\":\"x\"}}: field is immutable",
    );
    check(
        "poddisruptionbudgets",
        named(&json!({"spec": {"minAvailable": "101%", "maxUnavailable": 1}})),
        "[spec: Invalid value: {\"MinAvailable\":\"101%\",\"Selector\":null,\"MaxUnavailable\":1,\"UnhealthyPodEvictionPolicy\":null}: minAvailable and maxUnavailable cannot be both set, \
         spec.minAvailable: Invalid value: \"101%\": must not be greater than 100%]",
    );
}

#[test]
fn job_selectors_are_generated_and_specs_immutable() {
    let created = job(&json!({}));
    assert_eq!(
        created["spec"]["selector"],
        json!({"matchLabels": {"batch.kubernetes.io/controller-uid": "u"}})
    );
    let labels = &created["spec"]["template"]["metadata"]["labels"];
    assert_eq!(labels["job-name"], "a");
    assert_eq!(labels["batch.kubernetes.io/controller-uid"], "u");
    assert_eq!(
        (&created["spec"]["completions"], &created["spec"]["backoffLimit"]),
        (&json!(1), &json!(6))
    );
    let mut always = job(&json!({}));
    always["spec"]["template"]["spec"]["restartPolicy"] = json!("Always");
    check(
        "jobs",
        always,
        "spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\"",
    );
    check(
        "jobs",
        job(&json!({"completionMode": "Indexed", "parallelism": 2})),
        "spec.completions: Required value: when completion mode is Indexed",
    );
    check_update(
        "jobs",
        job(&json!({"completions": 1})),
        job(&json!({"completions": 2})),
        "spec.completions: Invalid value: 2: field is immutable",
    );
    check_update("jobs", job(&json!({})), job(&json!({"parallelism": 3, "completions": 1})), "");
    let indexed = |pods: u8| {
        job(&json!({"completionMode": "Indexed", "parallelism": pods, "completions": pods}))
    };
    check_update("jobs", indexed(2), indexed(4), "");
    let image = |job: Value, key: &str| {
        let mut job = job;
        job["spec"]["template"]["spec"]["nodeSelector"] = json!({key: "x"});
        job
    };
    let suspended = job(&json!({"suspend": true}));
    check_update("jobs", suspended.clone(), image(suspended, "k"), "");
    let (_, running) = prepared("jobs", job(&json!({})));
    let (strategy, moved) = prepared("jobs", image(running.clone(), "k"));
    assert!(strategy.validate_update(&moved, &running).aggregate().contains("field is immutable"));
}

#[test]
fn job_status_moves_only_towards_its_end() {
    let condition = |type_: &str| json!({"type": type_, "status": "True"});
    let check = |spec: Value, old: Value, new: Value, expected: &str| {
        let (strategy, mut job) = prepared("jobs", job(&spec));
        job["status"] = old;
        let mut updated = job.clone();
        updated["status"] = new;
        let errors = strategy.validate_status_update(&updated, &job).aggregate();
        assert_eq!(errors, expected, "{updated}");
    };
    let start = "2026-01-01T00:00:00Z";
    let complete = json!({
        "conditions": [condition("SuccessCriteriaMet"), condition("Complete")],
        "startTime": start, "completionTime": "2026-01-01T00:00:05Z", "succeeded": 1,
        "ready": 0, "terminating": 0, "uncountedTerminatedPods": {},
    });
    let running = json!({"startTime": start, "active": 1, "ready": 1, "failed": 2});
    check(json!({}), json!({}), running.clone(), "[]");
    check(json!({}), json!({"startTime": start}), complete.clone(), "[]");
    check(
        json!({}),
        running.clone(),
        json!({"startTime": start, "active": 1, "ready": 2, "failed": 1}),
        "[status.ready: Invalid value: 2: cannot set more ready pods than active, \
         status.failed: Invalid value: 1: cannot decrease the failed counter]",
    );
    check(
        json!({}),
        running.clone(),
        json!({"startTime": start, "active": 1, "failed": 2, "conditions": [condition("Failed")]}),
        "[status.conditions: Invalid value: cannot set Failed=True condition without the \
         FailureTarget=true condition, status.active: Invalid value: 1: active>0 is invalid for \
         finished job]",
    );
    check(
        json!({}),
        complete,
        json!({"startTime": start, "succeeded": 1}),
        "[status.conditions: Invalid value: cannot disable the terminal Complete=True condition, \
         status.conditions: Invalid value: cannot disable the SuccessCriteriaMet=True condition]",
    );
    check(
        json!({}),
        running,
        json!({"startTime": "2026-01-02T00:00:00Z", "active": 1, "ready": 1, "failed": 2,
            "uncountedTerminatedPods": {"succeeded": ["a", ""], "failed": ["a"]}}),
        "[status.uncountedTerminatedPods.succeeded[1]: Invalid value: \"\": must not be empty, \
         status.uncountedTerminatedPods.failed[0]: Duplicate value: \"a\", status.startTime: \
         Invalid value: \"2026-01-02T00:00:00Z\": field is immutable for unsuspended job once set]",
    );
    check(
        json!({"completionMode": "Indexed", "completions": 5, "backoffLimitPerIndex": 1}),
        json!({}),
        json!({"completedIndexes": "0-3", "failedIndexes": "3,4"}),
        "status.failedIndexes: Invalid value: \"3,4\": failedIndexes and completedIndexes overlap \
         at index: 3",
    );
    check(
        json!({"completionMode": "Indexed", "completions": 5}),
        json!({}),
        json!({"completedIndexes": "3,1-7"}),
        "status.completedIndexes: Invalid value: \"3,1-7\": error parsing completedIndexes: too \
         large index: \"7\"",
    );
}

#[test]
fn invalid_cron_jobs_are_rejected() {
    check(
        "cronjobs",
        cron_job(
            &json!({"schedule": "* * * *", "concurrencyPolicy": "Maybe", "timeZone": "Moon/Base"}),
        ),
        "[spec.schedule: Invalid value: \"* * * *\": expected exactly 5 fields, found 4: [* * * *], \
         spec.timeZone: Invalid value: \"Moon/Base\": unknown time zone Moon/Base, \
         spec.concurrencyPolicy: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\", \"Replace\"]",
    );
    let name = "x".repeat(53);
    let mut long = cron_job(&json!({}));
    long["metadata"]["name"] = name.as_str().into();
    let expected =
        format!("metadata.name: Invalid value: {name:?}: must be no more than 52 characters");
    check("cronjobs", long, &expected);
}
