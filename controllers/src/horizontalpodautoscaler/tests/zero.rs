//! Scaling to and from zero replicas.

use std::time::Duration;

use kontiki_json::{Value, json};

use super::{HorizontalPodAutoscalerController, pods, web};
use crate::{
    Options,
    action::Context,
    controller::{Controller, Query},
    documents::{Response, Responses},
    testing::{Fake, context_at, key, render},
};

/// An autoscaler whose workload should have ten jobs in its queue.
struct Case {
    has_gate: bool,
    min: i32,
    replicas: usize,
    /// The status of the condition `ScaledToZero`.
    condition: &'static str,
    jobs: i64,
}

const AT_ZERO: Case = Case { has_gate: true, min: 0, replicas: 0, condition: "True", jobs: 0 };

impl Case {
    fn plan(&self, target: &Value) -> String {
        let mut options = Options { scale_to_zero: self.has_gate, ..Options::default() };
        options.autoscaler.downscale_stabilization = Duration::ZERO;
        let controller = HorizontalPodAutoscalerController::new(&options);
        let metric =
            json!({"type": "External", "external": {"metric": {"name": "jobs"}, "target": target}});
        let workload = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
        let conditions = json!([{"type": "ScaledToZero", "status": self.condition}]);
        let scaler = json!({
            "spec": {"scaleTargetRef": workload, "minReplicas": self.min, "maxReplicas": 10,
                "metrics": [metric]},
            "status": {"desiredReplicas": 0, "conditions": conditions},
        });
        let scaler = format!("HorizontalPodAutoscaler web {scaler}\n");
        let fake = Fake::new(&(web(self.replicas) + &pods(self.replicas) + &scaler));
        let mut responses = Responses::new();
        if let Some(Query::Documents(wanted)) = controller.query(&fake.cache, &key("web")) {
            let item = json!({"metricName": "jobs", "timestamp": "2033-05-18T03:33:20Z",
                "value": self.jobs.to_string()});
            let response =
                Response { document: Ok(json!({"items": [item]})), took: Duration::ZERO };
            responses.insert(wanted.into_iter().next().unwrap().uri, response);
        }
        let context = Context { responses: &responses, ..context_at(fake.moment()) };
        render(&controller.plan(&fake.cache, &key("web"), context))
    }
}

#[test]
fn only_a_workload_that_the_autoscaler_has_emptied_comes_back() {
    let targets = [
        json!({"type": "Value", "value": "10"}),
        json!({"type": "AverageValue", "averageValue": "10"}),
    ];
    for (case, size, reason) in [
        (Case { replicas: 2, condition: "False", ..AT_ZERO }, None, "reason:ScaledToZero"),
        (Case { replicas: 2, ..AT_ZERO }, Some(0), "reason:ScaledToZero"),
        (Case { replicas: 1, jobs: 10, ..AT_ZERO }, None, "reason:NotScaledToZero"),
        (AT_ZERO, None, "reason:ValidMetricFound"),
        (Case { jobs: 25, ..AT_ZERO }, Some(3), "reason:NotScaledToZero"),
        (Case { jobs: 10, ..AT_ZERO }, Some(1), "above target"),
        (Case { min: 6, ..AT_ZERO }, Some(6), "below Spec.MinReplicas"),
        (Case { jobs: 25, condition: "False", ..AT_ZERO }, None, "reason:ScalingDisabled"),
        (Case { jobs: 25, has_gate: false, ..AT_ZERO }, None, "reason:ScalingDisabled"),
    ] {
        for target in &targets {
            let plan = case.plan(target);
            let scaled = plan.lines().find(|line| line.starts_with("scale"));
            let expected =
                size.map(|size| format!("scale Deployment web {{spec:{{replicas:{size}}}}}"));
            assert_eq!(scaled, expected.as_deref(), "{plan}");
            assert!(plan.contains(reason), "{plan}");
        }
    }
}
