//! Numbers of replicas for pods of which some are not ready or have no measurement.

use std::{collections::BTreeMap, time::Duration};

use kontiki_api::Object;
use kontiki_json::json;

use super::super::{
    apis::{Sample, Samples},
    replicas::{Target, Tolerances, from_pods, has_started},
};
use crate::{cluster_cache::CachedPod, options::AutoscalerOptions, pods, testing};

/// The size for a target in percent. Each pod requests 1000 and is given by its usage, with `u` in
/// front if it is not ready; or by `-` if it is not measured, `pending`, `failed` or `deleted`.
fn size(percent: i32, current: i32, text: &str) -> i32 {
    let (mut samples, mut requests) = (Samples::new(), BTreeMap::new());
    let all = text.split_whitespace().enumerate().map(|(number, text)| {
        let name = number.to_string();
        if let Ok(value) = text.trim_start_matches('u').parse() {
            let sample = Sample { time: testing::now(), window: Duration::ZERO, value };
            samples.insert(name.clone(), sample);
        }
        requests.insert(name.clone(), 1000);
        let phase = match text {
            "pending" => "Pending",
            "failed" => "Failed",
            _ => "Running",
        };
        let ready = if text.starts_with('u') { "False" } else { "True" };
        let mut pod = json!({"metadata": {"name": name},
            "status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}});
        if text == "deleted" {
            pod["metadata"]["deletionTimestamp"] = testing::age(1);
        }
        CachedPod::read(&pod).unwrap()
    });
    let all: Vec<CachedPod> = all.collect();
    let all: Vec<&CachedPod> = all.iter().collect();
    let tolerances = Tolerances { down: 0.1, up: 0.1 };
    let target = Ok(Target::Utilization { percent, requests });
    from_pods(&all, samples, target, current, tolerances, |pod, _| pods::is_ready(pod)).unwrap().0
}

#[test]
fn pods_without_a_measurement_dampen_the_change() {
    let cases = [
        (30, 3, "300 500 700", 5),
        (30, 3, "u300 500 700", 4),
        (30, 3, "400 u500 u700", 3),
        (30, 2, "500 700 failed failed", 4),
        (30, 2, "500 700 deleted deleted", 4),
        (50, 5, "100 300 500 u250 u250", 2),
        (50, 5, "100 pending pending pending pending", 1),
        (100, 4, "400 95 - -", 3),
        (100, 2, "1000 -", 2),
        (100, 2, "1900 -", 2),
        (100, 2, "600 -", 2),
        (50, 3, "u100 450 -", 3),
        (50, 3, "u100 2000 -", 4),
        (50, 4, "u100 100 100 -", 3),
        (50, 2, "100 100 -", 2),
    ];
    for (percent, current, pods, expected) in cases {
        assert_eq!(size(percent, current, pods), expected, "{percent} % of {pods}");
    }
}

#[test]
fn cpu_usage_of_a_starting_pod_does_not_count() {
    let counts = |started: i64, ready: Option<&str>, changed: i64, measured: i64| {
        let ready = ready.map(|status| {
            json!([{"type": "Ready", "status": status, "lastTransitionTime": testing::age(changed)}])
        });
        let pod = json!({"metadata": {"name": "a"},
            "status": {"startTime": testing::age(started), "conditions": ready}});
        let pod = CachedPod::read(&pod).unwrap();
        let window = Duration::from_secs(15);
        let time = testing::now() - Duration::from_secs(measured.unsigned_abs());
        let sample = Sample { time, window, value: 1 };
        has_started(&pod, &sample, &AutoscalerOptions::default(), testing::now())
    };
    assert!(!counts(100, None, 0, 0), "its readiness is not known");
    assert!(!counts(100, Some("False"), 90, 0), "it is not ready");
    assert!(counts(100, Some("True"), 50, 0));
    assert!(!counts(100, Some("True"), 20, 10), "the measurement began before it was ready");
    assert!(!counts(1000, Some("False"), 980, 0), "it was never ready");
    assert!(counts(1000, Some("False"), 100, 0), "it was ready before");
}
