//! `kontiki rollout restart`: creates a new revision with another timestamp.

use anyhow::{Result, bail};
use jiff::Timestamp;
use kontiki_json::json;

use super::DeploymentArguments;

pub(super) async fn run(arguments: &DeploymentArguments) -> Result<()> {
    let deployment = arguments.find().await?;
    if deployment.is_paused() {
        bail!("can't restart paused deployment \"{}\" (run rollout resume first)", deployment.name);
    }
    let now = format!("{:.0}", Timestamp::now());
    let annotations = json!({ "kubectl.kubernetes.io/restartedAt": now });
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
    deployment.patch("merge", &patch).await?;
    deployment.print("restarted")
}
