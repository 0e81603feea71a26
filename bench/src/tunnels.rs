//! The `tunnels` generator: what idle tunnels of agents cost a server.
//!
//! Each agent joins with a certificate of its own and keeps one tunnel. It connects to nothing.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result};
use http::Method;
use kontiki_base::{
    pki::signing_request,
    tasks::{TaskKind, Tasks},
    tls::{Identity, Roots},
};
use kontiki_client::Client;
use kontiki_heartbeat::wire::{CHANNEL, Heartbeat, HeartbeatResponse};
use kontiki_json::{Value, json};
use kontiki_testkit::Wait;
use kontiki_tunnel::{
    Channel, ChannelError, Channels, Destinations,
    agent::{Options, Service},
};
use tokio::sync::watch;

use crate::{
    process::{Meter, Process},
    report::Report,
    schedule::seconds,
    target::Target,
};

const AGENT: TaskKind = TaskKind::logged("agent");
const JOIN_PATH: &str = "/kontiki/v1/join/agent";
/// Reserved for documentation; it has to be no server's.
const ADDRESS: &str = "192.0.2.10";
/// How long all agents may take to connect.
const CONNECT_MAX: Duration = Duration::from_secs(120);

/// Numbers of agents and seconds.
#[derive(Clone, Debug, clap::Args)]
pub struct TunnelArgs {
    /// Agents
    #[arg(long, default_value_t = 500)]
    pub agents: u32,
    /// How long their tunnels are idle
    #[arg(long, default_value = "60", value_parser = seconds)]
    pub idle: Duration,
    /// Send heartbeats on the tunnels
    #[arg(long)]
    pub heartbeats: bool,
    /// The server's process, NAME=PID
    #[arg(long = "pid", value_name = "NAME=PID", required = true)]
    pub pids: Vec<Process>,
}

/// Opens the tunnels and measures the server's memory and CPU time.
pub async fn run(target: &Target, args: &TunnelArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    let client = target.client()?;
    let mut joined = Vec::new();
    for number in 0..args.agents {
        joined.push(join(&client, &format!("{run}-{number}")).await?);
    }
    let before = open_tunnels(&client).await?;
    let (idle, empty) = (Meter::start(&args.pids)?, anonymous(&args.pids)?);
    tokio::time::sleep(args.idle).await;
    let cpu_without = idle.cpu_seconds()?;

    let (servers, list) = watch::channel(vec![target.server(0).to_owned()]);
    let agents = tasks.child();
    let mut channels = Channels::default();
    if args.heartbeats {
        channels.register(CHANNEL, |channel| async move { drop(beat(channel).await) });
    }
    for options in joined {
        let service = Service::new(options)?
            .with_channels(channels.clone())
            .run(list.clone(), agents.clone());
        agents.spawn_infallible(AGENT, service);
    }
    let wait = Wait::new("all agents have a tunnel", CONNECT_MAX).every(Duration::from_millis(100));
    while open_tunnels(&client).await? < before + f64::from(args.agents) {
        wait.again("some have none").await?;
    }
    let meter = Meter::start(&args.pids)?;
    tokio::time::sleep(args.idle).await;
    let cpu = meter.cpu_seconds()? - cpu_without;
    let memory = anonymous(&args.pids)? - empty;
    agents.stop().await;
    drop(servers);

    let mut report = Report::new("tunnels");
    report.add_count("tunnels", args.agents as usize);
    report.add("memory_each", memory / 1024.0 / f64::from(args.agents), "KiB");
    let per_second = cpu / args.idle.as_secs_f64() / f64::from(args.agents);
    report.add("cpu_each", per_second * 1e6, "us/s");
    Ok(report)
}

/// Sends heartbeats at the server's interval. They carry the loopback address, so that the server's
/// probes stay on the server's machine.
async fn beat(mut channel: Channel) -> Result<(), ChannelError> {
    let heartbeat = Heartbeat {
        address: [127, 0, 0, 1].into(),
        is_server: false,
        echoes: Vec::new(),
        work: None,
    };
    loop {
        channel.sender.send(&heartbeat).await?;
        let answer: HeartbeatResponse = channel.receiver.receive().await?;
        tokio::time::sleep(Duration::from_millis(answer.interval_ms.into())).await;
    }
}

/// Has the certificates of a node signed.
async fn join(client: &Client, node: &str) -> Result<Options> {
    let (client_request, key_pem) = signing_request()?;
    let (serving_request, _) = signing_request()?;
    let request = json!({
        "nodeName": node,
        "addresses": [ADDRESS],
        "clientRequest": client_request,
        "servingRequest": serving_request,
    });
    let body = Some(("application/json", request.to_string().into_bytes()));
    let reply = client.call(Method::POST, JOIN_PATH, body).await?;
    let reply: Value = serde_json::from_slice(&reply.body)?;
    let pem = |field: &str| reply[field].as_str().map(str::to_owned).context("a certificate");
    let identity = Identity { chain_pem: pem("clientChain")?, key_pem };
    let address: IpAddr = ADDRESS.parse()?;
    Ok(Options {
        roots: Roots { pem: pem("ca")? },
        credentials: identity.into(),
        destinations: Destinations { node: vec![address], pods: Vec::new() },
    })
}

async fn open_tunnels(client: &Client) -> Result<f64> {
    let metrics = client.call(Method::GET, "/metrics", None).await?;
    let text = String::from_utf8_lossy(&metrics.body);
    let mut values =
        text.lines().filter_map(|line| line.strip_prefix("kontiki_apiserver_tunnels "));
    values.next().map_or(Ok(0.0), |value| value.parse::<f64>().context("the number of tunnels"))
}

/// Anonymous memory of the processes, in bytes.
#[expect(clippy::cast_precision_loss, reason = "memory is far below 2^52 bytes")]
fn anonymous(processes: &[Process]) -> Result<f64> {
    processes.iter().map(|process| Ok(process.usage()?.anonymous as f64)).sum()
}
