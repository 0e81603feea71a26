//! `kontiki why`: why an object is as it is.
//!
//! The rules for each kind are pure functions of [`facts::Facts`]. They run again after the objects
//! that they have asked for are read, until they ask for no more. What the user may not read is
//! unknown to them, and is named in the report.

mod changes;
mod claim;
mod container;
mod copies;
mod deletion;
mod facts;
mod ingress;
mod node;
mod other;
mod pod;
mod report;
mod service;
#[cfg(test)]
mod tests;
mod workload;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_command::{
    block_on,
    object::text,
    session::{Accept, ConnectionArguments, Session, Target, targets},
};
use kontiki_json::Value;

use self::{
    facts::Facts,
    report::{Explanation, Report},
};
use crate::field_path::FieldPath;

/// Most rounds of reading. The longest chain is from a CronJob to the class of a claim of its pod.
const ROUNDS_MAX: usize = 12;

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// TYPE NAME or TYPE/NAME
    #[arg(required = true, value_name = "OBJECT")]
    object: Vec<String>,
    /// Tell who has changed a field and when, such as `spec.replicas` or `spec.containers[0].image`
    #[arg(long, value_name = "PATH")]
    field: Option<FieldPath>,
    /// List the recent changes of all fields
    #[arg(long, conflicts_with = "field")]
    history: bool,
    /// How to print the explanation
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    block_on(why(arguments)).map(|()| ExitCode::SUCCESS)
}

async fn why(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let targets = targets(&session.catalogue().await?, &arguments.object)?;
    let [Target { resource, name: Some(name) }] = targets.as_slice() else {
        bail!("name one object, as in `kontiki why deployment/web`");
    };
    let path = resource.object(&session.namespace, name);
    let object = session.get(&path, Accept::Json).await?;
    let (json, text) = if arguments.history || arguments.field.is_some() {
        let changes = changes::read(&session, &path, &object, arguments.field).await;
        (kontiki_json::to_value(&changes)?, changes.render(Timestamp::now()))
    } else {
        let report = investigate(&session, &arguments.connection, &object).await;
        (kontiki_json::to_value(&report)?, report.render())
    };
    match arguments.output {
        Some(Format::Json) => session.output.line(&format!("{json:#}")),
        None => session.output.data(&text),
    }
}

async fn investigate(
    session: &Session,
    connection: &ConnectionArguments,
    object: &Value,
) -> Report {
    let mut facts = Facts::new(Timestamp::now());
    let mut report = Report::new(object, explain(&facts, object), facts.unseen());
    for _ in 0..ROUNDS_MAX {
        if !facts.read_wanted(session, connection).await {
            break;
        }
        report = Report::new(object, explain(&facts, object), facts.unseen());
    }
    report
}

/// Applies the rules of an object's kind.
fn explain(facts: &Facts, object: &Value) -> Explanation {
    if meta::is_deleting(object) {
        return deletion::explain(facts, object);
    }
    let group = text(&object["apiVersion"]).rsplit_once('/').map_or("", |(group, _)| group);
    match (group, text(&object["kind"])) {
        ("", "Node") => node::explain(facts, object),
        ("", "PersistentVolumeClaim") => claim::explain(facts, object, pod::scheduling_causes),
        ("", "PersistentVolume") => {
            copies::explain(facts, object).unwrap_or_else(|| other::explain(facts, object))
        }
        ("", "Pod") => pod::explain(facts, object),
        ("", "Service") => service::explain(facts, object),
        ("apps", "DaemonSet" | "ReplicaSet" | "StatefulSet") | ("", "ReplicationController") => {
            workload::explain_pods(facts, object)
        }
        ("apps", "Deployment") => workload::deployment(facts, object),
        ("batch", "CronJob") => workload::cron_job(facts, object),
        ("batch", "Job") => workload::job(facts, object),
        ("networking.k8s.io", "Ingress") => ingress::explain(facts, object),
        _ => other::explain(facts, object),
    }
}
