//! An app is deployed, inspected, and gets requests from outside and from a pod.

use anyhow::Context;
use kontiki_lab::{cluster::has_kubectl, view::is_rolled_out};
use kontiki_testkit::Wait;
use tokio::time::Instant;

use super::{APP, NAMESPACE, Stage, WORKERS, app};
use crate::measurements::milliseconds;

pub(super) async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.progress.heading("2. An app of three replicas behind a Service");
    let start = Instant::now();
    stage.progress.output(&app::apply(&stage.cluster, "v1", 3)?);
    let rolled_out = |view: &kontiki_lab::view::View| {
        view.deployment(NAMESPACE, APP).ok().filter(|deployment| is_rolled_out(deployment))
    };
    let (_, took) = stage.until("the app is rolled out", start, rolled_out).await?;
    stage.measurements.rollout_ms = milliseconds(took);
    stage.progress.log(&format!("rolled out after {took:.1?}"));
    inspect(stage)?;

    stage
        .progress
        .heading("3. Requests from outside to NodePorts and Ingress, from a pod to the Service");
    stage.progress.output(&app::apply_client(&stage.cluster)?);
    app::start_prober(stage)?;
    let pods = app::ready_pods(&stage.view).len();
    let asked = Instant::now();
    let answered = |stage: &Stage| {
        let prober = stage.prober.as_ref().context("the prober runs")?;
        anyhow::Ok(prober.summary(asked, Instant::now()).answers.len())
    };
    let wait = Wait::new("all pods answer", super::STEP_MAX);
    while answered(stage)? < pods && wait.next_try().await {}
    stage.expect(answered(stage)? == pods, "answers come from all pods");
    let ingress = stage.cluster.kontiki(&["get", "ingress", APP, "-n", NAMESPACE])?;
    let address = stage.cluster.lab().host(WORKERS[0])?.address().to_string();
    stage.expect(ingress.contains(&address), "the Ingress shows the addresses of the workers");
    let client_ready = |view: &kontiki_lab::view::View| {
        view.deployment(NAMESPACE, "client").ok().filter(|deployment| is_rolled_out(deployment))
    };
    stage.until("the client pod runs", asked, client_ready).await?;
    // The client needs a moment for its first requests.
    let mut counts = app::pod_counts(stage)?;
    while counts.answers < pods && wait.next_try().await {
        counts = app::pod_counts(stage)?;
    }
    let what = format!("a pod reaches all pods by the Service's name ({} requests)", counts.sent);
    stage.expect(counts.answers == pods && counts.failed == 0, &what);
    if counts.failed > 0 {
        stage.progress.log(&format!("{} failed, the last: {}", counts.failed, counts.last_error));
    }
    Ok(())
}

/// Inspects the app with kubectl and with kontiki.
fn inspect(stage: &mut Stage) -> anyhow::Result<()> {
    let cluster = stage.cluster.clone();
    let get = ["get", "pods,services,endpointslices,ingresses", "-n", NAMESPACE, "-o", "wide"];
    stage.progress.output(&cluster.kubectl_or_kontiki(&get)?);
    stage.progress.output(&cluster.kontiki(&["get", "deployments", "-n", NAMESPACE])?);
    let name = format!("deployment/{APP}");
    let pod = app::ready_pods(&stage.view).first().context("a pod is ready")?.clone();
    let pod = pod.metadata.name.clone().unwrap_or_default();
    for (words, expected) in [
        (["describe", name.as_str()].as_slice(), "demo-web:v1"),
        (&["logs", &pod], "serves on port"),
        (&["rollout", "status", &name], "successfully rolled out"),
    ] {
        let words = [words, &["-n", NAMESPACE]].concat();
        let text = cluster.kontiki(&words)?;
        stage.expect(text.contains(expected), &format!("kontiki {}", words.join(" ")));
        if has_kubectl() {
            let text = cluster.kubectl(&words)?;
            stage.expect(text.contains(expected), &format!("kubectl {}", words.join(" ")));
        }
    }
    let message = app::ask(&cluster, "/config")?;
    stage.expect(message.contains("no request failed"), "the ConfigMap is a file in the pods");
    let secret = app::ask(&cluster, "/secret")?;
    stage.expect(secret.contains("of 12 letters"), "the Secret is in their environment");
    Ok(())
}
