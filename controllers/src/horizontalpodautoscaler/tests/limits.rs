//! Limits of the size: defaults, policies and stabilization windows.

use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use kontiki_api::Object;
use kontiki_json::{Value, json};
use tokio::time::Instant;

use super::super::behavior::Limits;
use crate::{
    cluster_cache::{Key, Moment, PastScaling, ScalingHistory},
    testing,
};

/// Recommendations as (seconds ago, size), and changes as (seconds ago, from, to).
struct Past<'a> {
    recommended: &'a [(u64, i32)],
    changes: &'a [(u64, i32, i32)],
}

const NOTHING: Past<'_> = Past { recommended: &[], changes: &[] };

impl Past<'_> {
    fn at(&self, now: Instant) -> PastScaling {
        let ago = |seconds: u64| now - Duration::from_secs(seconds);
        let (key, mut cache) = (Key::new("default", "web"), testing::cache(""));
        let scaler = |status: Value| {
            let object = json!({
                "metadata": {"name": "web", "namespace": "default", "uid": "u"},
                "spec": {"maxReplicas": 1, "scaleTargetRef": {"kind": "Deployment", "name": "web"}},
                "status": status,
            });
            std::sync::Arc::new(HorizontalPodAutoscaler::read(&object).unwrap())
        };
        let moment = |seconds| Moment { time: testing::now(), instant: ago(seconds) };
        cache.upsert(scaler(json!({"desiredReplicas": 0})), moment(4000));
        for (seconds, from, to) in self.changes {
            let time = testing::age(i64::try_from(*seconds).unwrap());
            let status =
                json!({"currentReplicas": from, "desiredReplicas": to, "lastScaleTime": time});
            cache.upsert(scaler(status), moment(*seconds));
        }
        for (seconds, size) in self.recommended {
            cache.scaling.recommend(&key, &[*size], ago(*seconds));
        }
        let history: &ScalingHistory = &cache.scaling;
        history.get(&key).unwrap().clone()
    }
}

/// The allowed size and the reason of `ScalingLimited`, between 2 and 100 replicas.
fn allowed(behavior: &Value, past: &Past<'_>, current: i32, desired: i32) -> (i32, &'static str) {
    let now = testing::moment(testing::now()).instant;
    let behavior = kontiki_json::from_value(behavior.clone()).unwrap();
    let limits = Limits {
        min: 2,
        max: 100,
        behavior: Option::as_ref(&behavior),
        downscale_stabilization: Duration::from_secs(300),
        past: &past.at(now),
        now,
    };
    let allowed = limits.apply(current, desired);
    assert_eq!(allowed.is_limited, allowed.limit.0 != "DesiredWithinRange");
    (allowed.replicas, allowed.limit.0)
}

#[test]
fn without_behavior_a_workload_at_most_doubles() {
    let none = Value::Null;
    assert_eq!(allowed(&none, &NOTHING, 1, 9), (4, "ScaleUpLimit"));
    assert_eq!(allowed(&none, &NOTHING, 10, 15), (15, "DesiredWithinRange"));
    assert_eq!(allowed(&none, &NOTHING, 10, 25), (20, "ScaleUpLimit"));
    assert_eq!(allowed(&none, &NOTHING, 90, 150), (100, "TooManyReplicas"));
    assert_eq!(allowed(&none, &NOTHING, 10, 1), (2, "TooFewReplicas"));
}

#[test]
fn workload_shrinks_to_the_largest_recent_recommendation() {
    let past = Past { recommended: &[(301, 9), (200, 7), (10, 5)], changes: &[] };
    assert_eq!(allowed(&Value::Null, &past, 10, 3), (7, "DesiredWithinRange"));
    let rules = |seconds| {
        let policies = json!([{"type": "Percent", "value": 100, "periodSeconds": 15}]);
        json!({"stabilizationWindowSeconds": seconds, "policies": policies})
    };
    let window = |seconds| json!({"scaleDown": rules(seconds), "scaleUp": rules(0)});
    assert_eq!(allowed(&window(3600), &past, 10, 3).0, 9);
    assert_eq!(allowed(&window(60), &past, 10, 3).0, 5);
    assert_eq!(allowed(&window(0), &past, 10, 3).0, 3);
}

#[test]
fn workload_grows_to_the_smallest_recent_recommendation() {
    let past = Past { recommended: &[(50, 12), (10, 20)], changes: &[] };
    let up = |seconds: i32| json!({"scaleUp": {"stabilizationWindowSeconds": seconds}});
    assert_eq!(allowed(&up(60), &past, 10, 30).0, 12);
    assert_eq!(allowed(&up(30), &past, 10, 30).0, 20);
    assert_eq!(allowed(&up(0), &past, 10, 30).0, 30);
}

#[test]
fn policies_count_what_changed_within_their_periods() {
    let rules = |select: &str| {
        let policies = json!([
            {"type": "Pods", "value": 4, "periodSeconds": 60},
            {"type": "Percent", "value": 10, "periodSeconds": 60},
        ]);
        let rules = json!({"selectPolicy": select, "stabilizationWindowSeconds": 0,
            "policies": policies});
        json!({"scaleUp": rules, "scaleDown": rules})
    };
    let of = |select: &str, past: &Past<'_>, desired| allowed(&rules(select), past, 20, desired);
    assert_eq!(of("Max", &NOTHING, 50), (24, "ScaleUpLimit"));
    assert_eq!(of("Min", &NOTHING, 50), (22, "ScaleUpLimit"));
    assert_eq!(of("Disabled", &NOTHING, 50), (20, "ScaleUpLimit"));
    assert_eq!(of("Max", &NOTHING, 5), (16, "ScaleDownLimit"));
    assert_eq!(of("Min", &NOTHING, 5), (18, "ScaleDownLimit"));
    assert_eq!(of("Disabled", &NOTHING, 5), (20, "ScaleDownLimit"));
    let grown = Past { recommended: &[], changes: &[(70, 10, 17), (30, 17, 20)] };
    assert_eq!(of("Max", &grown, 50), (21, "ScaleUpLimit"), "3 of 4 were added already");
    assert_eq!(of("Max", &grown, 5), (13, "ScaleDownLimit"), "4 fewer than a minute ago");
    let shrunk = Past { recommended: &[], changes: &[(30, 26, 20)] };
    assert_eq!(of("Max", &shrunk, 5), (20, "ScaleDownLimit"), "more than 4 were removed already");
}
