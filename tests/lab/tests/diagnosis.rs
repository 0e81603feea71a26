//! `kontiki why` on containers that really fail, and `kontiki doctor` and `kontiki support` on a worker.

use std::{process::Command, time::Duration};

use anyhow::{Result, ensure};
use kontiki_lab::{
    busybox,
    cluster::{Cluster, product},
};

const SERVER: &str = "s1";
const WORKER: &str = "w1";
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(120);

/// Pods by name, with fields of their container and of their spec, and what `why` has to say.
const PODS: [(&str, &str, &str, &[&str]); 7] = [
    (
        "crash",
        "command: [sh, -c, exit 3]",
        "",
        &["container c exits with code 3", "kontiki logs pod/crash -n default -c c"],
    ),
    (
        "unready",
        "readinessProbe: {tcpSocket: {port: 1}, periodSeconds: 1}",
        "",
        &["does not pass its readiness probe", "Readiness probe failed"],
    ),
    (
        "dead",
        "livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 1, failureThreshold: 1}",
        "terminationGracePeriodSeconds: 1",
        &["is restarted because its probe fails", "Liveness probe failed"],
    ),
    (
        "variable",
        "envFrom: [{secretRef: {name: absent}}]",
        "",
        &["cannot be configured: secret \"absent\" not found"],
    ),
    (
        "volume",
        "volumeMounts: [{name: v, mountPath: /v}]",
        "volumes: [{name: v, configMap: {name: absent}}]",
        &["FailedMount", "configmap \"absent\" not found"],
    ),
    (
        "image",
        "",
        "initContainers: [{name: i, image: '127.0.0.1:1/none'}]",
        &["the image 127.0.0.1:1/none of container i cannot be pulled", "Failed to pull image"],
    ),
    ("fine", "", "", &["pod/fine is ready on node w1."]),
];

#[test]
fn failures_on_a_worker_are_explained() -> Result<()> {
    let cluster = Cluster::builder().workers(1).build()?;
    let token = start(&cluster)?;
    let manifests = PODS.map(|(name, container, spec, _)| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, \
             spec: {{containers: [{{name: c, image: '{}', {container}}}], {spec}}}}}\n",
            busybox::IMAGE
        )
    });
    expect_output(&cluster, &["created"], || cluster.apply(&manifests.join("---\n")))?;
    for (name, _, _, expected) in PODS {
        expect_output(&cluster, expected, || cluster.kontiki(&["why", "pod", name]))?;
    }

    let (worker, binary) = (cluster.lab().host(WORKER)?, product()?.display().to_string());
    let doctor = || -> Result<String> {
        let mut command = Command::new(&binary);
        command.args(["doctor", "--verbose"]).env_remove("KUBECONFIG").env("HOME", worker.disk());
        Ok(String::from_utf8(worker.output(&mut command)?.stdout)?)
    };
    let passed = ["process", "programs", "cgroups", "network", "certificates", "servers"];
    let passed = passed.map(|check| format!("ok       {check}\n"));
    expect_output(&cluster, &passed.each_ref().map(String::as_str), doctor)?;

    let (archive, home) =
        ("/var/lib/kontiki/support.tar.gz", format!("HOME={}", worker.disk().display()));
    worker.run(&[
        "env",
        "-u",
        "KUBECONFIG",
        &home,
        &binary,
        "support",
        "--since=1s",
        "--output",
        archive,
    ])?;
    let contents = worker.run(&["tar", "-xzOf", archive])?;
    for part in ["table inet kontiki", "containerd successfully booted", "\"token\": \"***\""] {
        ensure!(contents.contains(part), "the archive lacks {part}");
    }
    ensure!(!contents.contains(token.rsplit('.').next().unwrap_or_default()), "it has the token");

    cluster.lab().power_off(SERVER)?;
    expect_output(&cluster, &["error    servers: cannot reach"], doctor)?;
    Ok(())
}

/// Returns the worker's token.
fn start(cluster: &Cluster) -> Result<String> {
    cluster.start_first_server()?;
    let token = cluster.create_token(WORKER)?;
    cluster.join(WORKER, &token)?;
    expect_output(cluster, &["node/w1 is ready."], || cluster.kontiki(&["why", "node", WORKER]))?;
    busybox::import(cluster, &[WORKER])?;
    Ok(token)
}

/// Repeats a command until its output has all parts.
fn expect_output(
    cluster: &Cluster,
    parts: &[&str],
    command: impl Fn() -> Result<String>,
) -> Result<()> {
    cluster.eventually_blocking(&format!("the output has {parts:?}"), STEP_MAX, || {
        let text = command()?;
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    })
}
