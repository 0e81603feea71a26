//! `kontiki rollout`: status, history and undo of rollouts of a Deployment.

mod history;
mod restart;
mod status;
mod undo;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use http::Method;
use kontiki_command::session::{Accept, ConnectionArguments, Session, targets};
use kontiki_json::Value;

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// List the revisions
    History(history::Arguments),
    /// Pause the rollout
    Pause(DeploymentArguments),
    /// Replace all pods, by the strategy
    Restart(DeploymentArguments),
    /// Resume a paused rollout
    Resume(DeploymentArguments),
    /// Wait until the rollout is complete
    Status(status::Arguments),
    /// Go back to the revision before, or to a given one
    Undo(undo::Arguments),
}

/// Arguments with the name of a Deployment.
#[derive(Args, Debug)]
pub struct DeploymentArguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// deployment/NAME or deployment NAME
    #[arg(required = true, value_name = "WHAT")]
    what: Vec<String>,
}

/// An existing Deployment.
struct Deployment {
    session: Session,
    name: String,
    uri: String,
    object: Value,
}

impl DeploymentArguments {
    async fn find(&self) -> Result<Deployment> {
        let session = self.connection.open()?;
        let mut targets = targets(&session.catalogue().await?, &self.what)?;
        let (Some(target), true) = (targets.pop(), targets.is_empty()) else {
            bail!("name one Deployment at a time");
        };
        if target.resource.qualified() != "deployments.apps" {
            bail!("{} have no rollout; Deployments have", target.resource.qualified());
        }
        let name = target.name.clone().context("name the Deployment, as in deployment/NAME")?;
        let uri = target.resource.object(&session.namespace, &name);
        let object = session.get(&uri, Accept::Json).await?;
        Ok(Deployment { session, name, uri, object })
    }
}

impl Deployment {
    async fn patch(&self, kind: &str, patch: &Value) -> Result<Value> {
        let content_type = format!("application/{kind}-patch+json");
        Ok(self.session.send(Method::PATCH, &self.uri, &content_type, patch).await?)
    }

    fn print(&self, what: &str) -> Result<()> {
        self.session.output.line(&format!("deployment.apps/{} {what}", self.name))
    }

    fn is_paused(&self) -> bool {
        self.object["spec"]["paused"] == true
    }
}

pub async fn run(verb: Verb) -> Result<ExitCode> {
    match verb {
        Verb::History(arguments) => history::run(&arguments).await?,
        Verb::Pause(arguments) => pause(&arguments, true).await?,
        Verb::Restart(arguments) => restart::run(&arguments).await?,
        Verb::Resume(arguments) => pause(&arguments, false).await?,
        Verb::Status(arguments) => return status::run(&arguments).await,
        Verb::Undo(arguments) => undo::run(&arguments).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn pause(arguments: &DeploymentArguments, paused: bool) -> Result<()> {
    let deployment = arguments.find().await?;
    if deployment.is_paused() == paused {
        let state = if paused { "already paused" } else { "not paused" };
        bail!("deployments.apps \"{}\" is {state}", deployment.name);
    }
    deployment.patch("merge", &kontiki_json::json!({ "spec": { "paused": paused } })).await?;
    deployment.print(if paused { "paused" } else { "resumed" })
}

/// Revision number of a Deployment or ReplicaSet.
fn revision(object: &Value) -> u64 {
    let annotation = &object["metadata"]["annotations"]["deployment.kubernetes.io/revision"];
    annotation.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The Deployment's ReplicaSets by revision, oldest first.
async fn replica_sets(deployment: &Deployment) -> Result<Vec<(u64, Value)>> {
    let uri = format!("/apis/apps/v1/namespaces/{}/replicasets", deployment.session.namespace);
    let list = deployment.session.get(&uri, Accept::Json).await?;
    let uid = &deployment.object["metadata"]["uid"];
    let owned = |set: &&Value| {
        let owners = set["metadata"]["ownerReferences"].as_array();
        owners.into_iter().flatten().any(|o| o["controller"] == true && o["uid"] == *uid)
    };
    let items = list["items"].as_array();
    let mut sets: Vec<(u64, Value)> =
        items.into_iter().flatten().filter(owned).map(|s| (revision(s), s.clone())).collect();
    sets.sort_by_key(|(revision, _)| *revision);
    Ok(sets)
}

/// The Deployment's template of a ReplicaSet.
fn template(set: &Value) -> Value {
    let mut template = set["spec"]["template"].clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove("pod-template-hash");
    }
    template
}
