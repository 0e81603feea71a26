//! `kontiki import node`: replaces the old kubelet of this host. A control node becomes a server,
//! and a worker an agent.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kontiki_api::import::TAKEOVER_PATH;
use kontiki_command::output::Output;
use kontiki_host::preflight;
use kontiki_import_plan::{Settings, accept};
use kontiki_kubeconfig::{API_PORT, with_port};
use kontiki_membership::{
    agent::enroll,
    join::state::{DataDirectory, State},
};
use kontiki_netproxy::pod_network::Mode;
use kontiki_pki::token::{Role, Token};

use crate::{
    connection::{self, NodeAccess, Responder},
    host, images,
    journal::{Journal, Takeover},
    old::{Control, Installation, kubelet_folder, network, routes, runtime},
    pods::Stopper,
    server::takeover::Reply,
    settings, steps,
    systemd::{AGENT, SERVER, write_file},
};

/// How long the servers may be away, as while the first one restarts for its own takeover.
pub(crate) const SERVERS_MAX: Duration = Duration::from_secs(120);
const START_MAX: Duration = Duration::from_secs(300);
/// For how long a failure to stop the pods is retried.
const STOP_RETRIES_MAX: Duration = Duration::from_secs(30);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_secs(1);
const TOKEN_LIFETIME: SignedDuration = SignedDuration::from_hours(1);

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// A server of Kontiki [default: one of the API servers that this host knows]
    #[arg(long, value_name = "HOST[:PORT]")]
    join: Option<String>,
    /// Prepare everything, and wait for `kontiki import switch`
    #[arg(long)]
    wait: bool,
    /// Differences to accept, by the names that a refusal gives
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    accept: Vec<String>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let mut journal = Journal::open_to_go_on()?;
    let old = Installation::find()?;
    let data_dir = &host::data_dir()?;
    let unit = if old.control.is_some() { SERVER } else { AGENT };
    let is_first_server = journal.entries.first_server.is_some();
    check_order(&old, &journal)?;
    if !is_first_server && journal.entries.takeover.is_none() {
        host::check_unused(unit, data_dir).await?;
    }
    kubelet_folder::check()?;
    let mut access = find_servers(&old, &journal, arguments.join.as_deref()).await?;
    let reply = call(&access, Method::GET).await?;
    // The address that has led here may be that of a proxy among the pods that are about to stop.
    access.servers.clone_from(&reply.servers);
    check_welcome(&old, &access, &reply, is_first_server).await?;
    host::unpack_programs(data_dir)?;
    let mut settings =
        checked_settings(&old, &access, &reply, &arguments.accept, is_first_server).await?;
    let mut takeover = match journal.entries.takeover.clone() {
        Some(begun) => Takeover { access: access.clone(), ..begun },
        None => Takeover {
            access: access.clone(),
            routes: match reply.record.pod_network {
                Mode::None => Vec::new(),
                _ => routes::list(&reply.record.pod_ranges)?,
            },
            is_cleared: false,
            is_claimed: false,
        },
    };
    journal.update(|entries| entries.takeover = Some(takeover.clone()))?;
    steps::done("Checked this host.");

    if !takeover.is_cleared {
        copy_images(&old, data_dir, &[&arguments.accept[..], &reply.record.accepted].concat())
            .await?;
        if arguments.wait {
            wait_for_switch(&access).await?;
        }
        clear(&old, data_dir, &reply).await?;
        takeover.is_cleared = true;
    }
    takeover.is_claimed = true;
    journal.update(|entries| entries.takeover = Some(takeover))?;
    let reply = call(&access, Method::POST).await?;
    steps::done("Told the servers that this node is taken over.");

    if is_first_server {
        if !reply.has_agent {
            settings::switch_agent(true)?;
            unit.stop().await?;
        }
    } else if State::load(data_dir)?.is_none() {
        match &old.control {
            Some(control) => add_join_settings(&mut settings, control, &access).await?,
            None => enroll_agent(&access, &reply, data_dir).await?,
        }
        settings::install(&settings)?;
    } else if !Path::new(settings::FILE).exists() {
        settings::install(&settings)?;
    }
    steps::done(&format!("Wrote the settings to {}.", settings::FILE));
    unit.enable_and_start().await?;
    steps::done("Started Kontiki.");
    let failure = format!("the node does not start; see `journalctl -u {}`", unit.0);
    steps::until(START_MAX, &failure, || async {
        ensure!(call(&access, Method::GET).await?.has_agent, "it has not reported");
        Ok(())
    })
    .await?;
    images::remove_when_imported(data_dir).await?;
    Output.line(&format!("The node {} is taken over, and starts its pods.", access.name))
}

fn check_order(old: &Installation, journal: &Journal) -> Result<()> {
    match &journal.entries.first_server {
        Some(first) => ensure!(first.has_started, "the import is incomplete; run `kontiki import`"),
        None => ensure!(
            old.control.is_none() || journal.entries.is_paused,
            "this is a control node; run `kontiki import pause` first, or `kontiki import` if it is \
             to be the first server"
        ),
    }
    Ok(())
}

/// Fails if this host could not join the servers, which has to be known before its pods stop.
async fn check_welcome(
    old: &Installation,
    access: &NodeAccess,
    reply: &Reply,
    is_first_server: bool,
) -> Result<()> {
    let out_of_reach = |addresses: &[String]| {
        format!(
            "this host does not reach the servers at their own addresses, {}; open these ports \
             between all nodes, or set another advertise-address on each control node (in {} where \
             that exists, else in /etc/kontiki/config.yaml) and restart the servers",
            addresses.join(", "),
            settings::FILE
        )
    };
    ensure!(access.reaches_kontiki().await, out_of_reach(&reply.servers));
    if old.control.is_some() {
        // The old etcd may have used a private network, and only the API a public address.
        let reaches_peers = is_first_server || connection::accepts_any(&reply.peers).await;
        ensure!(reaches_peers, out_of_reach(&reply.peers));
        return Ok(());
    }
    // The servers judge the address that a request comes from, which a load balancer has hidden so far.
    match call(access, Method::GET).await?.refusal {
        Some(refusal) => bail!("the servers would refuse this node: {refusal}"),
        None => Ok(()),
    }
}

/// Returns the old kubelet's credentials, with the addresses at which Kontiki answers.
async fn find_servers(
    old: &Installation,
    journal: &Journal,
    given: Option<&str>,
) -> Result<NodeAccess> {
    let mut access = match &journal.entries.takeover {
        Some(takeover) => takeover.access.clone(),
        None => NodeAccess::load(&old.kubelet_kubeconfig)?,
    };
    let mut candidates = std::mem::take(&mut access.servers);
    candidates.extend(given.map(|host| with_port(host, API_PORT)));
    candidates.extend(old.further_servers.iter().cloned());
    candidates.extend(old.control.iter().map(|control| control.local_address.clone()));
    candidates.extend(journal.entries.other_api_servers.iter().cloned());
    candidates.sort();
    candidates.dedup();
    if journal.entries.first_server.is_some() {
        // An interrupted takeover may have left the only server stopped.
        SERVER.start().await?;
    }
    let credentials = &access.credentials();
    let failure = "no server of Kontiki answers; run `kontiki import` on a control node first, or \
                   name the server with --join";
    let is_under_way = journal.entries.first_server.is_some() || journal.entries.takeover.is_some();
    let limit = if is_under_way { SERVERS_MAX } else { Duration::from_secs(15) };
    let found = steps::until(limit, failure, || async {
        let found = credentials.find(&candidates, Responder::Kontiki).await;
        ensure!(!found.is_empty(), "tried {}", candidates.join(", "));
        Ok(found)
    });
    access.servers = found.await?;
    Ok(access)
}

/// Calls the route of takeovers, and tries again while the servers are away.
pub(crate) async fn call(access: &NodeAccess, method: Method) -> Result<Reply> {
    let client = &access.client()?;
    let answer = steps::until(SERVERS_MAX, "the servers do not answer", || async {
        match client.call(method.clone(), TAKEOVER_PATH, None).await {
            Err(error) if error.is_transient() || error.outcome_unknown() => bail!(error),
            outcome => Ok(outcome),
        }
    });
    serde_json::from_slice(&answer.await??.body).context("cannot read the answer of the server")
}

/// Returns the settings of this host, and fails if it could not run pods with them.
async fn checked_settings(
    old: &Installation,
    access: &NodeAccess,
    reply: &Reply,
    accepted: &[String],
    is_first_server: bool,
) -> Result<Settings> {
    if is_first_server {
        // The import has written and checked them.
        return Ok(Settings::new());
    }
    let (mut settings, mut findings) = old.node_settings();
    settings.extend(reply.record.node_settings.clone());
    settings.insert("node-name".to_owned(), access.name.as_str().into());
    if let Some(control) = &old.control {
        let (of_server, server_findings) = settings::of_server(control)?;
        settings.extend(of_server);
        settings.extend(reply.record.server_settings.clone());
        settings::choose_addresses(&mut settings)?;
        findings.extend(server_findings);
    }
    if !findings.is_empty() {
        Output.data(&kontiki_import_plan::render(&findings, &[]))?;
    }
    kontiki_import_plan::require_accepted(&findings, &[accepted, &reply.record.accepted].concat())?;
    let common = match &old.control {
        Some(_) => {
            let (server, _) = settings::check_server(&settings, true)?;
            // On a second run, the ports may be Kontiki's own.
            if !SERVER.is_active().await {
                host::check_ports(&server, old)?;
            }
            server.common
        }
        None => settings::check_agent(&settings)?,
    };
    preflight::check(&common)?;
    preflight::check_network(&common, reply.record.pod_network)?;
    Ok(settings)
}

/// Copies the images while the old kubelet still runs, so that a refusal interrupts nothing.
async fn copy_images(old: &Installation, data_dir: &Path, accepted: &[String]) -> Result<()> {
    // The lock file marks the folder as Kontiki's, for the way back.
    if !data_dir.join("lock").exists() {
        DataDirectory::open(data_dir)?;
    }
    runtime::revive(old).await?;
    let left_out = images::save(old, data_dir).await?;
    if !left_out.is_empty() {
        let names = left_out.join(", ");
        ensure!(
            accepted.iter().any(|name| name == accept::IMAGES),
            "these images of this node's pods cannot be copied: {names}. If they can be pulled, \
             add --accept {}",
            accept::IMAGES
        );
        Output.note(&format!("These images will be pulled: {names}"));
    }
    steps::done("Copied the images.");
    Ok(())
}

async fn wait_for_switch(access: &NodeAccess) -> Result<()> {
    let mut reply = call(access, Method::PUT).await?;
    Output.note("Waiting for `kontiki import switch`.");
    while !reply.record.may_switch {
        tokio::time::sleep(SWITCH_POLL_INTERVAL).await;
        reply = call(access, Method::PUT).await?;
    }
    Ok(())
}

/// Stops the old kubelet and its pods, and takes their folder and their rules out of the way.
async fn clear(old: &Installation, data_dir: &Path, reply: &Reply) -> Result<()> {
    kubelet_folder::copy_settings(Path::new("/"), data_dir).await?;
    runtime::hold_kubelet(old).await?;
    steps::done("Stopped the old kubelet.");
    for manifest in old.other_static_pods() {
        let target = data_dir.join("manifests").join(manifest.file_name().unwrap_or_default());
        let text =
            fs::read(&manifest).with_context(|| format!("cannot read {}", manifest.display()))?;
        write_file(&target, &String::from_utf8_lossy(&text), 0o600)?;
    }
    let runtime = &runtime::connect(old).await?;
    let stopper = Stopper { runtime, grace: None, endings: &reply.endings };
    let stop = || stopper.stop_all(Path::new(kubelet_folder::FOLDER));
    steps::until(STOP_RETRIES_MAX, "cannot stop the pods", stop).await?;
    runtime::stop_own_containerd(old).await?;
    steps::done("Stopped the pods.");
    kubelet_folder::set_aside().await?;
    steps::done(&format!("Moved the old kubelet's folder to {}.", kubelet_folder::SET_ASIDE));
    network::remove(old, reply.record.pod_network != Mode::None).await?;
    steps::done("Removed the old network rules.");
    Ok(())
}

/// Lets this host join as a server. It has the key of the CA, and so may make itself a token.
async fn add_join_settings(
    settings: &mut Settings,
    control: &Control,
    access: &NodeAccess,
) -> Result<()> {
    settings::add_client_cas(settings, control, settings::client_cas_path())?;
    let client = &control.key_files.administrator()?.client(&access.servers)?;
    let fingerprint = &control.key_files.fingerprint()?;
    let token = steps::until(SERVERS_MAX, "cannot create a join token", || async {
        let token = Token::generate(fingerprint);
        client.create(&token.secret(Role::Server, Some(Timestamp::now() + TOKEN_LIFETIME))).await?;
        Ok(token)
    });
    settings.insert("token".to_owned(), token.await?.to_string().into());
    let server = access.servers.first().context("the cluster lists no server")?;
    settings.insert("join".to_owned(), server.as_str().into());
    Ok(())
}

async fn enroll_agent(access: &NodeAccess, reply: &Reply, data_dir: &Path) -> Result<()> {
    let directory = &DataDirectory::open(data_dir)?;
    let client = &access.client()?;
    // Another server than the one that took the node over may refuse it for a moment.
    let enrolled =
        || enroll::with_certificate(client, directory, &access.name, reply.addresses.clone());
    steps::until(SERVERS_MAX, "cannot get the node's certificates", enrolled).await
}
