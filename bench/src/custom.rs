//! The `custom` generator: what custom resources cost compared with a built-in kind, and what
//! definitions cost a server while no client asks for them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_json::{Map, Value, json};
use kontiki_testkit::Wait;

use crate::{
    api::{add_load_figures, create, servers},
    connection::Connection,
    latency::Latencies,
    load::{Clients, Outcome},
    objects,
    process::{Meter, Process},
    report::Report,
    target::Target,
    watch::Watch,
};

const GROUP: &str = "bench.kontiki.example";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// How long a definition may take to be served.
const ESTABLISHED_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long the servers idle before their memory is read.
const IDLE: Duration = Duration::from_secs(20);
/// The schema has this many groups of fields.
const GROUPS: usize = 10;

/// Numbers of clients, objects and definitions.
#[derive(Clone, Debug, clap::Args)]
pub struct CustomArgs {
    /// Clients, each with a connection of its own
    #[arg(long, default_value_t = 16)]
    pub clients: usize,
    /// Objects to create of each kind, of about 3 kB
    #[arg(long, default_value_t = 2_000)]
    pub objects: usize,
    /// Reads of single objects of each kind
    #[arg(long, default_value_t = 5_000)]
    pub gets: usize,
    /// Lists of all objects of each kind, and watches that see their creation
    #[arg(long, default_value_t = 20)]
    pub lists: usize,
    /// Fields in the schema of the custom resource
    #[arg(long, default_value_t = 300)]
    pub fields: usize,
    /// Further definitions, without objects
    #[arg(long, default_value_t = 1_000)]
    pub definitions: usize,
    /// Process whose CPU time and memory are read, NAME=PID; repeatable
    #[arg(long = "pid", value_name = "NAME=PID")]
    pub pids: Vec<Process>,
}

/// Runs all parts and deletes what they created.
pub async fn run(target: &Target, args: &CustomArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    let mut report = Report::new("custom");
    let clients = Clients::connect(target, args.clients, tasks).await?;
    let mut one = clients.one()?;
    one.create("/api/v1/namespaces", &objects::namespace(run)).await?.success()?;
    one.create(DEFINITIONS, &definition("gadget", args.fields)).await?.success()?;
    let gadgets = format!("/apis/{GROUP}/v1/namespaces/{run}/gadgets");
    wait_until_served(&mut one, &gadgets).await?;
    let pods = format!("/api/v1/namespaces/{run}/pods");
    let pod = |name: &str| objects::pod(run, name, objects::LABEL, "100m", "128Mi");
    measure(&clients, args, "builtin", &pods, pod, &mut report).await?;
    let gadget = |name: &str| gadget(name, args.fields);
    measure(&clients, args, "custom", &gadgets, gadget, &mut report).await?;
    measure_definitions(&clients, args, &mut report).await?;
    let mut names = vec!["gadget".to_owned()];
    names.extend((0..args.definitions).map(|number| format!("idle{number}")));
    for name in names {
        let uri = format!("{DEFINITIONS}/{name}s.{GROUP}");
        one.call(Method::DELETE, &uri, None).await?.success()?;
    }
    one.call(Method::DELETE, &format!("/api/v1/namespaces/{run}"), None).await?.success()?;
    Ok(report)
}

/// Creates, gets, lists and watches objects of one kind.
async fn measure(
    clients: &Clients,
    args: &CustomArgs,
    part: &str,
    collection: &str,
    object: impl Fn(&str) -> Value + Sync,
    report: &mut Report,
) -> Result<()> {
    let before = clients.one()?.call(Method::GET, collection, None).await?.success()?.json()?;
    let meter = Meter::start(&args.pids)?;
    let made = clients
        .run(args.objects, |connection, i| {
            create(connection, collection, object(&format!("object-{i}")))
        })
        .await;
    add_load_figures(report, &format!("{part}_create"), &made, &meter)?;
    let meter = Meter::start(&args.pids)?;
    let gets = if args.objects == 0 { 0 } else { args.gets };
    let gets = clients
        .run(gets, |mut connection, i| {
            let uri = format!("{collection}/object-{}", i % args.objects);
            async move {
                connection.call(Method::GET, &uri, None).await?.success()?;
                Ok(())
            }
        })
        .await;
    add_load_figures(report, &format!("{part}_get"), &gets, &meter)?;
    let meter = Meter::start(&args.pids)?;
    let (mut one, mut latencies) = (clients.one()?, Latencies::default());
    let (began, mut bytes) = (Instant::now(), 0);
    for _ in 0..args.lists {
        let start = Instant::now();
        bytes = one.drain(collection).await?;
        latencies.record(start.elapsed());
    }
    let lists = Outcome { latencies, elapsed: began.elapsed(), ..Outcome::default() };
    add_load_figures(report, &format!("{part}_list"), &lists, &meter)?;
    report.add_count(&format!("{part}_object_bytes"), bytes / args.objects.max(1));
    let from = before["metadata"]["resourceVersion"].as_str().context("a list has a version")?;
    let meter = Meter::start(&args.pids)?;
    let watches = watch(&mut one, args, collection, from).await?;
    add_load_figures(report, &format!("{part}_watch"), &watches, &meter)
}

/// Watches from before the objects were created until all were seen, as often as they are listed.
async fn watch(
    connection: &mut Connection,
    args: &CustomArgs,
    collection: &str,
    from: &str,
) -> Result<Outcome> {
    let (began, mut latencies) = (Instant::now(), Latencies::default());
    for _ in 0..args.lists {
        let start = Instant::now();
        let mut watch = Watch::open(connection, collection, from).await?;
        for _ in 0..args.objects {
            watch.next().await?.context("the watch ended early")?;
        }
        latencies.record(start.elapsed());
    }
    Ok(Outcome { latencies, elapsed: began.elapsed(), ..Outcome::default() })
}

async fn measure_definitions(
    clients: &Clients,
    args: &CustomArgs,
    report: &mut Report,
) -> Result<()> {
    if !args.pids.is_empty() {
        tokio::time::sleep(IDLE).await;
        servers::memory(report, "without_definitions", &args.pids)?;
    }
    let meter = Meter::start(&args.pids)?;
    let made = clients
        .run(args.definitions, |connection, i| {
            create(connection, DEFINITIONS, definition(&format!("idle{i}"), args.fields))
        })
        .await;
    add_load_figures(report, "definition_create", &made, &meter)?;
    if !args.pids.is_empty() {
        tokio::time::sleep(IDLE).await;
        servers::memory(report, "with_definitions", &args.pids)?;
    }
    Ok(())
}

async fn wait_until_served(connection: &mut Connection, collection: &str) -> Result<()> {
    let wait = Wait::new(format!("{collection} is served"), ESTABLISHED_WAIT_MAX)
        .every(Duration::from_millis(20));
    loop {
        let status = connection.call(Method::GET, collection, None).await?.status;
        if status.is_success() {
            return Ok(());
        }
        wait.again(status).await?;
    }
}

/// A definition with groups of fields of several types.
fn definition(singular: &str, fields: usize) -> Value {
    let field = |number: usize| match number % 4 {
        0 => json!({"type": "integer", "minimum": 0, "maximum": 1_000_000}),
        1 => json!({"type": "string", "maxLength": 64, "description": "A setting of the object."}),
        2 => json!({"type": "string", "pattern": "^[a-z0-9-]+$"}),
        _ => json!({"type": "array", "items": {"type": "string"}, "maxItems": 8}),
    };
    let group = |group: usize| {
        let own = (group..fields).step_by(GROUPS);
        let fields: Map = own.map(|number| (format!("field{number}"), field(number))).collect();
        (format!("group{group}"), json!({"type": "object", "properties": fields}))
    };
    let groups: Map = (0..GROUPS).map(group).collect();
    let spec = json!({"type": "object", "properties": groups});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let plural = format!("{singular}s");
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{GROUP}")},
        "spec": {
            "group": GROUP, "scope": "Namespaced",
            "names": {"plural": plural, "singular": singular, "kind": kind(singular)},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}],
        },
    })
}

fn kind(singular: &str) -> String {
    let (first, rest) = singular.split_at(1);
    format!("{}{rest}", first.to_uppercase())
}

/// An object with a fifth of the fields. With 300 of them, it is as large as a pod.
fn gadget(name: &str, fields: usize) -> Value {
    let mut groups = Map::new();
    for number in (0..fields).step_by(5) {
        let value = match number % 4 {
            0 => json!(number),
            1 | 2 => json!(format!("value-of-setting-{number}")),
            _ => json!(["one", "two"]),
        };
        let group = groups.entry(format!("group{}", number % GROUPS)).or_insert_with(|| json!({}));
        group[format!("field{number}")] = value;
    }
    json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind("gadget"),
        "metadata": {
            "name": name, "labels": {objects::LABEL: "custom"},
            "annotations": {"example.com/description": "made to measure ".repeat(8)},
        },
        "spec": groups,
    })
}
