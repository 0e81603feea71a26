//! `kontiki hollow-agents`: many agents in one process, for benchmarks of servers.
//!
//! Each hollow agent uses the real agent's code to join, keep tunnels open, send heartbeats, follow
//! the feed and report its pods. It runs no containers and does not change the kernel.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use kontiki_base::{
    tasks::{TaskKind, Tasks},
    tls,
};
use kontiki_client::Client;
use kontiki_config::{AgentSettings, Common, start_logging};
use kontiki_feed::{Feed, Objects, Role};
use kontiki_kubelet::PodNetwork;
use kontiki_membership::{
    agent::{enroll, name},
    join::state::DataDirectory,
};
use kontiki_netproxy::announce::reports;
use kontiki_tunnel::Channels;
use kontiki_upgrade::signals::Signals;
use tokio::sync::watch;

use super::{
    confirmations,
    member::{self, Member},
    node::{self, NodeIdentity},
    renewals, tunnels,
};

const STARTING_MAX: usize = 8;
/// The interval between node status checks. It is long because nothing changes on a hollow machine.
/// The status is still written every five minutes.
const STATUS_INTERVAL: Duration = Duration::from_secs(100);

#[derive(clap::Args, Debug)]
pub(crate) struct Arguments {
    /// How many agents to run
    #[arg(long)]
    count: u32,
    /// The number of the first one. Numbers are appended to --node-name, and added to --base-address
    #[arg(long, default_value_t = 1)]
    first: u32,
    /// The addresses of the nodes follow this one
    #[arg(long, value_name = "IP")]
    base_address: Ipv4Addr,
    #[command(flatten)]
    settings: AgentSettings,
}

pub(crate) async fn run(arguments: Box<Arguments>) -> Result<()> {
    let Arguments { count, first, base_address, settings } = *arguments;
    let settings = kontiki_config::read_layers(None, &settings)?;
    start_logging(&settings.common)?;
    let common = kontiki_config::agent(settings)?;
    enroll::check_arguments(&common)?;
    let tasks = Tasks::new();
    let objects = Objects::default();
    let mut signals = Signals::listen()?;
    let start = async |number: u32| {
        let address =
            base_address.to_bits().checked_add(number).context("--base-address is too high")?;
        let address =
            Ipv4Addr::from_bits(address).to_string().parse().map_err(|error| anyhow!("{error}"))?;
        let node_name = format!("{}-{number:05}", common.node_name);
        let config = Common {
            data_dir: common.data_dir.join(&node_name),
            node_name,
            node_ip: Some(address),
            ..common.clone()
        };
        let role = if number == first { Role::Applies } else { Role::Discards };
        Box::pin(start(&config, objects.clone(), role, &tasks.child())).await
    };
    let starting =
        stream::iter(first..first.saturating_add(count)).map(start).buffer_unordered(STARTING_MAX);
    match signals.unless_stopped(&tasks, starting.try_collect()).await? {
        Some(()) => signals.stopped(&tasks).await,
        None => Ok(()),
    }
}

async fn start(config: &Common, objects: Objects, role: Role, tasks: &Tasks) -> Result<()> {
    let directory = DataDirectory::open(&config.data_dir)?;
    let Member { identity, client, credentials, servers } =
        member::join(config, directory, tasks).await?;
    let feed = Feed::new(&identity.name, objects, role, identity.size.clone());
    feed.start(&client, tasks);
    name::hold(&identity.name, &config.data_dir, &client, feed.own_node.clone(), tasks);
    let mut channels = start_kubelet(config, &identity, &client, &feed, tasks);
    let report_servers = reports::Servers {
        own: None,
        others: servers.clone(),
        channels: Default::default(),
        tls: tls::renewable_client_config(&identity.roots, &credentials, &[b"h2"])?,
        drain_time: Duration::ZERO,
        departure: Default::default(),
    };
    report_servers.channels.register(&mut channels);
    let service = tunnels::service(&identity, credentials, channels)?;
    let keeping = tunnels::keep(service, identity.heartbeats.clone(), servers, tasks.clone());
    tasks.spawn_infallible(TaskKind::vital("tunnels"), keeping);
    kontiki_netproxy::hollow::start(&identity.name, &client, &feed, report_servers, tasks).await;
    kontiki_ingress::Service::start_hollow(&client, tasks).await;
    Ok(())
}

fn start_kubelet(
    config: &Common,
    identity: &NodeIdentity,
    client: &Client,
    feed: &Arc<Feed>,
    tasks: &Tasks,
) -> Channels {
    let mut channels = Channels::default();
    let for_rules = feed.clone();
    let for_checks = feed.clone();
    let network = PodNetwork::new(move |pod, _: &[IpAddr]| {
        let feed = for_rules.clone();
        let policies = for_rules.caught_up(pod);
        async move {
            feed.has_sets().await;
            policies.await
        }
        .boxed()
    });
    let is_free = move |revision, _: &[_]| for_checks.revision() >= revision;
    let is_suspected = watch::channel(false).1;
    let options = kontiki_kubelet::Options {
        pod_network: confirmations::connect(
            network,
            feed,
            &identity.heartbeats,
            is_free,
            &mut channels,
        ),
        lease_renewals: renewals::start(
            config,
            identity.heartbeats.replaces_lease(),
            is_suspected,
            client,
            tasks,
        ),
        status_update_interval: STATUS_INTERVAL,
        // These settings keep a hollow agent away from the files of a real agent on the same
        // machine.
        well_known_dir: None,
        run_dir: config.data_dir.join("run"),
        containerd_endpoint: Some(config.data_dir.join("none.sock")),
        ..node::kubelet_options(config, identity, feed)
    };
    let kubelet = kontiki_kubelet::Service::new(options, client.clone());
    let group = tasks.clone();
    tasks.spawn_infallible(
        TaskKind::vital("kubelet"),
        async move { kubelet.run_hollow(&group).await },
    );
    channels
}
