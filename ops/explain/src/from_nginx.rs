//! `kontiki from-ingress-nginx`: reports what would change if the built-in proxy replaced an
//! installed ingress-nginx. The command is read-only and works on any Kubernetes cluster.

mod balancers;
mod controller;
mod loss;
mod lost_guards;
mod paths;
mod report;
mod settings;

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kontiki_api::{
    Object,
    k8s_openapi::api::{
        apps::v1::{DaemonSet, Deployment},
        core::v1::ConfigMap,
    },
};
use kontiki_client::{Client, ListOptions};
use kontiki_command::{block_on, session::ConnectionArguments};

use self::controller::Controller;

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Restrictions that may end, by the names that a refusal gives
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    accept: Vec<String>,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    block_on(print(arguments)).map(|()| ExitCode::SUCCESS)
}

async fn print(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let client = &session.client;
    let mut workloads: Vec<_> =
        all::<Deployment>(client).await?.iter().map(Object::to_value).collect();
    workloads.extend(all::<DaemonSet>(client).await?.iter().map(Object::to_value));
    let mut controllers: Vec<Controller> = workloads.iter().filter_map(Controller::read).collect();
    controllers
        .retain(|controller| !session.namespace_given || controller.namespace == session.namespace);
    ensure!(
        !controllers.is_empty(),
        "no Deployment or DaemonSet runs /nginx-ingress-controller; name the cluster that has \
         ingress-nginx with --kubeconfig"
    );
    let classes = all(client).await?;
    let ingresses = all(client).await?;
    let mut owners = BTreeMap::new();
    for controller in &controllers {
        controller.check_resolved()?;
        let name = format!("{}/{}", controller.namespace, controller.name);
        for class in report::class_names(controller, &classes, &ingresses) {
            if let Some(other) = owners.insert(class, name.clone()) {
                bail!(
                    "{other} and {name} both serve the class {class}, which can have the defaults \
                     of only one; give each its own --controller-class, or choose one with --namespace"
                );
            }
        }
    }
    let services = all(client).await?;
    // Output is buffered, so that an error leaves no partial file that could be applied.
    let mut text = String::new();
    let mut losses = Vec::new();
    let mut summaries = Vec::new();
    for controller in &controllers {
        let config = config(client, controller).await?;
        let report = report::render(controller, &config, &classes, &ingresses, &services);
        text += &report.text;
        losses.extend(report.losses);
        summaries.push(report.summary);
    }
    loss::require_accepted(&losses, &arguments.accept)?;
    session.output.data(&text)?;
    for summary in summaries {
        session.output.note(&format!("{summary} Read the comments before you apply the classes."));
    }
    Ok(())
}

async fn config(client: &Client, controller: &Controller) -> Result<BTreeMap<String, String>> {
    let Some(flag) = controller.flag("configmap") else { return Ok(BTreeMap::new()) };
    let found = match flag.split_once('/') {
        Some((namespace, name)) => client.find::<ConfigMap>(namespace, name).await?,
        None => None,
    };
    let Some(map) = found else {
        bail!(
            "cannot find the ConfigMap {flag} of {}/{}, whose settings may restrict access; \
             if ingress-nginx runs without it, create an empty one",
            controller.namespace,
            controller.name
        );
    };
    Ok(map.data.unwrap_or_default())
}

async fn all<T: Object>(client: &Client) -> Result<Vec<T>> {
    let list = client.list(&ListOptions::default()).await;
    Ok(list.with_context(|| format!("cannot list the {} of all namespaces", T::RESOURCE))?.items)
}
