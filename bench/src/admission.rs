//! The `admission` generator: what a policy, and a webhook for other kinds, add to a create.

use std::time::Duration;

use anyhow::{Result, bail};
use http::{Method, StatusCode};
use kontiki_base::tasks::Tasks;
use kontiki_json::{Value, json};
use kontiki_testkit::Wait;

use crate::{
    connection::Connection,
    load::Clients,
    objects,
    process::{Meter, Process},
    report::Report,
    target::Target,
};

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
/// The name of everything that this generator registers.
const NAME: &str = "bench.kontiki.example";
/// How long a configuration may take to apply.
const APPLIED_WAIT_MAX: Duration = Duration::from_secs(30);

/// Numbers of clients, creates and turns.
#[derive(Clone, Debug, clap::Args)]
pub struct AdmissionArgs {
    /// Clients, each with a connection of its own
    #[arg(long, default_value_t = 4)]
    pub clients: usize,
    /// Creates of ConfigMaps in each turn; nothing is stored
    #[arg(long, default_value_t = 10_000)]
    pub creates: usize,
    /// Turns with each configuration; the report has the medians
    #[arg(long, default_value_t = 5)]
    pub turns: usize,
    /// Process whose CPU time is read, NAME=PID; repeatable
    #[arg(long = "pid", value_name = "NAME=PID", required = true)]
    pub pids: Vec<Process>,
}

/// A configuration whose cost is measured.
#[derive(Clone, Copy, Debug)]
enum Configuration {
    Nothing,
    Policy,
    OtherWebhook,
}

impl Configuration {
    const ALL: [Configuration; 3] =
        [Configuration::Nothing, Configuration::Policy, Configuration::OtherWebhook];

    fn figure(self) -> &'static str {
        match self {
            Configuration::Nothing => "create_cpu",
            Configuration::Policy => "create_cpu_with_policy",
            Configuration::OtherWebhook => "create_cpu_with_webhook_for_other_kinds",
        }
    }

    /// The objects to create, each with its collection.
    fn objects(self) -> Vec<(&'static str, Value)> {
        match self {
            Configuration::Nothing => Vec::new(),
            Configuration::Policy => vec![
                ("validatingadmissionpolicies", policy()),
                ("validatingadmissionpolicybindings", binding()),
            ],
            Configuration::OtherWebhook => vec![("validatingwebhookconfigurations", webhook())],
        }
    }
}

/// Measures the configurations in turn and deletes them.
pub async fn run(
    target: &Target,
    args: &AdmissionArgs,
    run: &str,
    tasks: &Tasks,
) -> Result<Report> {
    let clients = Clients::connect(target, args.clients, tasks).await?;
    let mut one = clients.one()?;
    one.create("/api/v1/namespaces", &objects::namespace(run)).await?.success()?;
    let collection = format!("/api/v1/namespaces/{run}/configmaps?dryRun=All");
    let mut costs: [Vec<f64>; Configuration::ALL.len()] = Default::default();
    for _ in 0..args.turns {
        for (configuration, costs) in Configuration::ALL.into_iter().zip(&mut costs) {
            for (kind, object) in configuration.objects() {
                one.create(&format!("{REGISTRATION}/{kind}"), &object).await?.success()?;
            }
            if matches!(configuration, Configuration::Policy) {
                wait_until_refused(&mut one, run, &collection).await?;
            }
            costs.push(measure(&clients, args, run, &collection).await?);
            for (kind, _) in configuration.objects() {
                let uri = format!("{REGISTRATION}/{kind}/{NAME}");
                one.call(Method::DELETE, &uri, None).await?.success()?;
            }
        }
    }
    one.call(Method::DELETE, &format!("/api/v1/namespaces/{run}"), None).await?.success()?;
    let mut report = Report::new("admission");
    for (configuration, costs) in Configuration::ALL.into_iter().zip(&mut costs) {
        costs.sort_by(f64::total_cmp);
        let median = costs.get(costs.len() / 2).copied().unwrap_or_default();
        report.add(configuration.figure(), median, "us");
    }
    Ok(report)
}

/// CPU time of one create in microseconds.
async fn measure(
    clients: &Clients,
    args: &AdmissionArgs,
    run: &str,
    collection: &str,
) -> Result<f64> {
    let meter = Meter::start(&args.pids)?;
    let created = clients
        .run(args.creates, |mut connection, number| async move {
            let map = objects::config_map(run, &format!("map-{number}"), 256);
            connection.create(collection, &map).await?.success()?;
            Ok(())
        })
        .await;
    if created.errors > 0 {
        bail!("{} of {} creates failed", created.errors, args.creates);
    }
    let creates = u32::try_from(args.creates.max(1)).map_or(f64::MAX, f64::from);
    Ok(meter.cpu_seconds()? * 1e6 / creates)
}

/// Waits until the policy applies.
async fn wait_until_refused(
    connection: &mut Connection,
    run: &str,
    collection: &str,
) -> Result<()> {
    let wait = Wait::new(format!("the policy {NAME} applies"), APPLIED_WAIT_MAX);
    loop {
        let answer =
            connection.create(collection, &objects::config_map(run, "forbidden", 1)).await?;
        if answer.status == StatusCode::UNPROCESSABLE_ENTITY {
            return Ok(());
        }
        wait.again(answer.status).await?;
    }
}

fn rule(resource: &str) -> Value {
    json!({
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": [resource],
    })
}

fn policy() -> Value {
    let expression =
        "object.metadata.name != 'forbidden' && object.metadata.labels.all(k, k.size() < 60)";
    json!({
        "metadata": {"name": NAME},
        "spec": {
            "matchConstraints": {"resourceRules": [rule("configmaps")]},
            "validations": [{"expression": expression}],
        },
    })
}

fn binding() -> Value {
    json!({"metadata": {"name": NAME}, "spec": {"policyName": NAME, "validationActions": ["Deny"]}})
}

/// A webhook that is never called, because no Secret is created.
fn webhook() -> Value {
    json!({
        "metadata": {"name": NAME},
        "webhooks": [{
            "name": NAME, "clientConfig": {"url": "https://127.0.0.1:9/"}, "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "rules": [rule("secrets")],
        }],
    })
}
