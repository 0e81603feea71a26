//! An autoscaler follows the load of an app up and down.

use kontiki_lab::view::{View, is_ready};
use tokio::time::Instant;

use super::{NAMESPACE, Stage, app};

const MANIFEST: &str = include_str!("manifests/busy.yaml");
const NAME: &str = "busy";
const REPLICAS_MAX: usize = 8;

pub(super) async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.progress.heading("7. An app under load, and an autoscaler");
    let start = Instant::now();
    stage.progress.output(&app::apply_text(&stage.cluster, "busy.yaml", MANIFEST)?);
    let replicas = |wanted: usize| {
        move |view: &View| {
            let pods = view.app_pods(NAMESPACE, NAME);
            let ready = pods.iter().filter(|pod| is_ready(pod)).count();
            (ready == wanted && pods.len() == wanted).then_some(())
        }
    };
    let ((), took) =
        stage.until("eight pods share the load", start, replicas(REPLICAS_MAX)).await?;
    stage.progress.log(&format!("eight pods share the load after {took:.1?}"));
    let get = ["get", "horizontalpodautoscaler", NAME, "-n", NAMESPACE];
    stage.progress.output(&stage.cluster.kubectl_or_kontiki(&get)?);
    let top = stage.cluster.kubectl_or_kontiki(&["top", "pods", "-n", NAMESPACE])?;
    stage.expect(top.contains(NAME), "top shows the usage of pods");
    stage.progress.output(&top);
    let words = ["delete", "deployment", "load", "-n", NAMESPACE];
    stage.progress.output(&stage.cluster.kubectl_or_kontiki(&words)?);
    let ended = Instant::now();
    let ((), took) = stage.until("one pod is left", ended, replicas(1)).await?;
    stage.progress.log(&format!("one pod is left {took:.1?} after the load ended"));
    Ok(())
}
