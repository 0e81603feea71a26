//! Work for controllers, scheduler and kubelets. Responses are ignored: lists show what came of it.

use anyhow::{Result, ensure};
use http::Method;
use kontiki_json::{Value, json};
use rand::RngExt;

use super::{NAMESPACE, Workload, observers::is_ready};
use crate::testbed::Testbed;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/chaos/deployments";

/// Scales a Deployment, rolls it out and rolls it back. One of its pods fits on a node, and at times
/// there are more.
pub(super) async fn rollouts(mut workload: Workload) {
    let testbed = workload.testbed.clone();
    loop {
        workload.throttle(7000).await;
        let node =
            testbed.history().objects.last().and_then(|objects| objects.nodes.first().cloned());
        let Some(node) = node else { continue };
        let mut template = template("rollout", workload.random.random_range(1..=2), "86400");
        let cpu = format!("{}m", node.allocatable_millicores * 6 / 10);
        template["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": cpu } });
        let deployment = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": { "name": "rollout" },
            "spec": {
                "replicas": workload.random.random_range(1..=testbed.workers.len() + 1),
                "strategy": { "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 2 } },
                "selector": { "matchLabels": { "app": "rollout" } },
                "template": template,
            },
        });
        let path = format!("{DEPLOYMENTS}/rollout");
        let _ = testbed.apply(&workload.any_server(), &path, &deployment).await;
    }
}

/// Creates Jobs, which are deleted with their pods soon after they finish.
pub(super) async fn jobs(mut workload: Workload) {
    let mut template = template("job", 1, "1");
    template["spec"]["restartPolicy"] = "Never".into();
    let job = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "generateName": "job-" },
        "spec": { "ttlSecondsAfterFinished": 3, "template": template },
    });
    loop {
        let (server, path) = (workload.any_server(), "/apis/batch/v1/namespaces/chaos/jobs");
        let _ = workload.testbed.send(&server, Method::POST, path, &job).await;
        workload.throttle(6000).await;
    }
}

/// Deletes the pod of a StatefulSet, whose successor may get any node.
pub(super) async fn singleton(mut workload: Workload) {
    let path = format!("{NAMESPACE}/pods/singleton-0");
    loop {
        workload.throttle(12_000).await;
        let server = workload.any_server();
        let _ = workload.testbed.send(&server, Method::DELETE, &path, &json!({})).await;
    }
}

/// Fails unless every bound pod runs or has ended, and every Deployment has the pods that it asks for.
pub(crate) async fn converged(testbed: &Testbed, server: &str) -> Result<()> {
    let mut pods = testbed.list(server, &format!("{NAMESPACE}/pods")).await?;
    pods.retain(|pod| pod["status"]["phase"] != "Succeeded" && pod["status"]["phase"] != "Failed");
    for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()) {
        let (name, status) = (&pod["metadata"]["name"], &pod["status"]);
        ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{name} is terminating: {status}");
        ensure!(is_ready(status), "{name} is bound, but not ready: {status}");
    }
    let image = |pod: &Value| pod["spec"]["containers"][0]["image"].clone();
    for deployment in testbed.list(server, DEPLOYMENTS).await? {
        let (name, spec) = (&deployment["metadata"]["name"], &deployment["spec"]);
        let own = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == *name);
        let images: Vec<Value> = own.map(image).collect();
        let (replicas, wanted) = (&spec["replicas"], image(&spec["template"]));
        ensure!(
            *replicas == images.len() && images.iter().all(|image| *image == wanted),
            "{name} wants {replicas} pods of {wanted}, and has {}",
            json!(images)
        );
    }
    Ok(())
}

fn template(app: &str, version: u8, seconds: &str) -> Value {
    let image = format!("kontiki.dev/demo-web:v{version}");
    json!({
        "metadata": { "labels": { "app": app } },
        "spec": { "containers": [{ "name": app, "image": image, "args": ["sleep", seconds] }] },
    })
}
