//! `kontiki rollout history`.

use anyhow::{Context, Result};
use clap::Args;
use kontiki_command::render::{columns, tree};
use kontiki_json::Value;

use super::{DeploymentArguments, replica_sets, template};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    deployment: DeploymentArguments,
    /// Show this revision's pod template
    #[arg(long, value_name = "NUMBER")]
    revision: Option<u64>,
}

pub(super) async fn run(arguments: &Arguments) -> Result<()> {
    let deployment = arguments.deployment.find().await?;
    let sets = replica_sets(&deployment).await?;
    let title = format!("deployment.apps/{}", deployment.name);
    if let Some(wanted) = arguments.revision {
        let (_, set) = sets
            .iter()
            .find(|(revision, _)| *revision == wanted)
            .with_context(|| format!("unable to find the specified revision {wanted}"))?;
        let template = tree(&template(set), 2);
        return deployment
            .session
            .output
            .data(&format!("{title} with revision #{wanted}\nPod Template:\n{template}"));
    }
    deployment.session.output.data(&format!("{title}\n{}", columns(&table(&sets))))
}

fn table(sets: &[(u64, Value)]) -> Vec<Vec<String>> {
    let mut lines = vec![vec!["REVISION".to_owned(), "CHANGE-CAUSE".to_owned()]];
    for (revision, set) in sets {
        let cause = set["metadata"]["annotations"]["kubernetes.io/change-cause"].as_str();
        lines.push(vec![revision.to_string(), cause.unwrap_or("<none>").to_owned()]);
    }
    lines
}
