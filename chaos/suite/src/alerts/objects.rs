//! Faults that users make with the API.

use std::{fs, time::Duration};

use anyhow::Result;
use http::Method;
use kontiki_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use kontiki_base::{
    pki::{Authority, CertificateRequest},
    tls::Roots,
};
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_json::{Value, json};
use kontiki_lab::cluster::API_PORT;

use super::trial::{Fault, Trial, with_manifest};
use crate::testbed::{DATA_DIR, Testbed, bounded};

pub(super) const ALL: &[&Fault] = &[
    &Fault {
        name: "crash-loop",
        description: "the container of a Deployment with a disruption budget exits at once",
        alerts: &[
            "KubeDeploymentReplicasMismatch",
            "KubeDeploymentRolloutStuck",
            "KubePdbNotEnoughHealthyPods",
            "KubePodCrashLooping",
            "KubePodNotReady",
        ],
        inject: |trial| with(trial, include_str!("manifests/crash-loop.yaml"), Trial::hold),
    },
    &Fault {
        name: "missing-image",
        description: "a StatefulSet and a DaemonSet have an image that does not exist",
        alerts: &[
            "KubeContainerWaiting",
            "KubeDaemonSetRolloutStuck",
            "KubeStatefulSetReplicasMismatch",
        ],
        inject: |trial| with(trial, include_str!("manifests/missing-image.yaml"), Trial::hold),
    },
    &Fault {
        name: "update-left-undone",
        description: "a StatefulSet with the strategy OnDelete is changed, and no pod deleted",
        alerts: &["KubeStatefulSetUpdateNotRolledOut"],
        inject: update_left_undone,
    },
    &Fault {
        name: "status-refused",
        description: "an admission policy refuses the status that controllers write",
        alerts: &["KubeDeploymentGenerationMismatch", "KubeStatefulSetGenerationMismatch"],
        inject: status_refused,
    },
    &Fault {
        name: "tainted-node",
        description: "a node with the pod of a DaemonSet gets a taint",
        alerts: &["KubeDaemonSetMisScheduled"],
        inject: tainted_node,
    },
    &Fault {
        name: "jobs",
        description: "a Job fails; the status of another says that it has run for 13 hours",
        alerts: &["KubeJobFailed", "KubeJobNotCompleted"],
        inject: |trial| with(trial, include_str!("manifests/jobs.yaml"), old_job),
    },
    &Fault {
        name: "autoscalers",
        description: "one autoscaler is at its maximum; a program undoes what another scales",
        alerts: &["KubeHpaMaxedOut", "KubeHpaReplicasMismatch"],
        inject: |trial| with(trial, include_str!("manifests/autoscalers.yaml"), undo_scaling),
    },
    &Fault {
        name: "greed",
        description: "a pod and a quota ask for more than all nodes have; a loop has a CPU limit",
        alerts: &[
            "CPUThrottlingHigh",
            "KubeCPUOvercommit",
            "KubeCPUQuotaOvercommit",
            "KubeMemoryOvercommit",
            "KubeMemoryQuotaOvercommit",
        ],
        inject: |trial| with(trial, include_str!("manifests/greed.yaml"), Trial::hold),
    },
    &Fault {
        name: "quotas",
        description: "quotas are nearly used, used, exceeded, and allow a DaemonSet no pod",
        alerts: &[
            "KubeDaemonSetNotScheduled",
            "KubeQuotaAlmostFull",
            "KubeQuotaExceeded",
            "KubeQuotaFullyUsed",
        ],
        inject: |trial| with(trial, include_str!("manifests/quotas.yaml"), Trial::hold),
    },
    &Fault {
        name: "volumes",
        description: "a pod uses all inodes and bytes of a volume; another cannot be deleted",
        alerts: &[
            "KubePersistentVolumeErrors",
            "KubePersistentVolumeFillingUp",
            "KubePersistentVolumeInodesFillingUp",
        ],
        inject: |trial| with(trial, include_str!("manifests/volumes.yaml"), Trial::hold),
    },
    &Fault {
        name: "aggregated-api",
        description: "the Service of an aggregated API is by turns missing and without endpoints",
        alerts: &["KubeAggregatedAPIDown", "KubeAggregatedAPIErrors"],
        inject: |trial| with(trial, include_str!("manifests/aggregated-api.yaml"), switch_service),
    },
    &Fault {
        name: "broken-webhook",
        description: "a webhook that clients and controllers need has no Service",
        alerts: &["KubeAPIErrorBudgetBurn", "KubeClientErrors"],
        inject: |trial| with(trial, include_str!("manifests/broken-webhook.yaml"), create_pods),
    },
    &Fault {
        name: "old-client-certificate",
        description: "a client has a certificate that expires in 12 hours",
        alerts: &["KubeClientCertificateExpiration"],
        inject: old_client_certificate,
    },
];

const PAUSE: Duration = Duration::from_secs(1);

/// Runs `hold` while the objects of a manifest exist.
fn with<'a>(
    trial: &mut Trial<'a>,
    manifest: &str,
    hold: impl FnOnce(&mut Trial<'a>) -> Result<()>,
) -> Result<()> {
    with_manifest(trial.testbed, "apply", manifest)?;
    let held = hold(trial);
    held.and(with_manifest(trial.testbed, "delete", manifest))
}

fn patch(testbed: &Testbed, path: &str, patch: &Value) -> Result<()> {
    let client = testbed.kubernetes(&testbed.servers[0], 0)?;
    let body = Some(("application/merge-patch+json", patch.to_string().into_bytes()));
    testbed.runtime.block_on(bounded(client.call(Method::PATCH, path, body))).map(drop)
}

fn update_left_undone(trial: &mut Trial<'_>) -> Result<()> {
    let path = "/apis/apps/v1/namespaces/shop/statefulsets/db";
    let change = |value| json!({"spec": {"template": {"metadata": {"labels": {"new": value}}}}});
    patch(trial.testbed, path, &change(Some("true")))?;
    trial.hold()?;
    patch(trial.testbed, path, &change(None))
}

fn status_refused(trial: &mut Trial<'_>) -> Result<()> {
    let mut turn = 0;
    // The policy takes effect a moment after the objects are there, so they are changed again.
    let change = |testbed: &Testbed| {
        turn += 1;
        for resource in ["deployments", "statefulsets"] {
            let path = format!("/apis/apps/v1/namespaces/refused/{resource}/idle");
            patch(testbed, &path, &json!({"spec": {"minReadySeconds": turn}}))?;
        }
        testbed.sleep(PAUSE * 3)
    };
    with(trial, include_str!("manifests/status-refused.yaml"), |trial| trial.repeat(change))
}

fn tainted_node(trial: &mut Trial<'_>) -> Result<()> {
    let taints = json!([{"key": "example.com/reserved", "effect": "NoSchedule"}]);
    patch(trial.testbed, "/api/v1/nodes/w2", &json!({"spec": {"taints": taints}}))?;
    trial.hold()?;
    patch(trial.testbed, "/api/v1/nodes/w2", &json!({"spec": {"taints": null}}))
}

fn old_job(trial: &mut Trial<'_>) -> Result<()> {
    let start = Timestamp::now() - SignedDuration::from_hours(13);
    let status = json!({"status": {"active": 1, "startTime": kontiki_api::meta::time(start)}});
    patch(trial.testbed, "/apis/batch/v1/namespaces/jobs/jobs/endless/status", &status)?;
    trial.hold()
}

fn undo_scaling(trial: &mut Trial<'_>) -> Result<()> {
    trial.repeat(|testbed| {
        let path = "/apis/apps/v1/namespaces/autoscalers/deployments/reset";
        patch(testbed, path, &json!({"spec": {"replicas": 2}}))?;
        testbed.sleep(PAUSE)
    })
}

fn switch_service(trial: &mut Trial<'_>) -> Result<()> {
    let mut names = ["empty", "missing"].into_iter().cycle();
    trial.repeat(|testbed| {
        let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.example.com";
        patch(testbed, path, &json!({"spec": {"service": {"name": names.next()}}}))?;
        testbed.sleep(PAUSE * 3)
    })
}

/// Creates pods, and makes a controller try the same.
fn create_pods(trial: &mut Trial<'_>) -> Result<()> {
    let container = json!({"name": "web", "image": "kontiki.dev/demo-web:v1"});
    let pod = json!({"metadata": {"name": "web"}, "spec": {"containers": [container]}});
    let mut replicas = [1, 2].into_iter().cycle();
    trial.repeat(|testbed| {
        let path = "/apis/apps/v1/namespaces/webhook/replicasets/web";
        patch(testbed, path, &json!({"spec": {"replicas": replicas.next()}}))?;
        for _ in 0..5 {
            let (server, path) = (&testbed.servers[0], "/api/v1/namespaces/webhook/pods");
            let _ = testbed.runtime.block_on(testbed.send(server, Method::POST, path, &pod));
        }
        testbed.sleep(PAUSE)
    })
}

fn old_client_certificate(trial: &mut Trial<'_>) -> Result<()> {
    let (testbed, server) = (trial.testbed, &trial.testbed.servers[0]);
    let pki = testbed.path(server, DATA_DIR)?.join("pki");
    let read = |name| fs::read_to_string(pki.join(name));
    let authority = Authority { certificate_pem: read("ca.crt")?, key_pem: read("ca.key")? };
    let (request, lifetime) = (CertificateRequest::client("jane", None), Duration::from_hours(12));
    let identity = Some(authority.issue(&CertificateRequest { lifetime, ..request })?);
    let address = format!("{}:{API_PORT}", testbed.lab().host(server)?.address());
    let (servers, roots) = (ServerList::new(vec![address]), Roots::load(&pki.join("ca.crt"))?);
    let _context = testbed.runtime.enter();
    let client = Client::remote(ConnectOptions { servers, roots, identity })?;
    trial.repeat(|testbed| {
        testbed.runtime.block_on(bounded(client.call(Method::GET, "/version", None)))?;
        testbed.sleep(PAUSE)
    })
}
