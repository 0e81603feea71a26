//! `kontiki import`: makes the first server from the old cluster.
//!
//! The turning point is the hold on the old API server. Before it, the old cluster may take writes
//! again, so a second run reads everything anew. After it, the written store is the final state.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use kontiki_api::meta;
use kontiki_client::Client;
use kontiki_command::output::Output;
use kontiki_import_plan::{Choices, Imported, Settings};
use kontiki_membership::join::state::DataDirectory;

use crate::{
    changes::Digests,
    connection::{Credentials, NodeAccess, Responder, announced_api_servers},
    host,
    journal::{self, Journal},
    old::{Control, Installation, kubelet_folder},
    preparation::Preparation,
    readiness,
    record::{Nodes, Record},
    settings, shut_out, steps,
    systemd::SERVER,
};

/// The folder in the data folder where store and keys are until the old API server is held. A
/// server that somebody starts too early must not find them.
const STAGING: &str = "importing";
const START_MAX: Duration = Duration::from_secs(300);
/// The name by which the user vouches for a control node that does not answer.
const UNREACHABLE: &str = "unreachable-control-node";

struct Import<'a> {
    old: &'a Installation,
    control: &'a Control,
    credentials: Credentials,
    data_dir: &'a Path,
    choices: &'a Choices,
    accepted: &'a [String],
}

pub(crate) async fn run(choices: &Choices, accepted: &[String]) -> Result<()> {
    let mut journal = Journal::open_to_go_on()?;
    let old = Installation::find()?;
    let control = old.require_control()?;
    ensure!(
        !journal.entries.is_paused,
        "this control node is paused; run `kontiki import` on the one that is not, or here after \
         `kontiki import resume --force`"
    );
    let data_dir = &host::data_dir()?;
    let has_started = journal.entries.first_server.as_ref().is_some_and(|first| first.has_started);
    ensure!(
        !has_started || (data_dir.join("pki").exists() && !data_dir.join(host::ENDED).exists()),
        "this host was imported before; to import another cluster, delete {}",
        journal::FOLDER
    );
    let credentials = control.key_files.administrator()?;
    let import = Import { old: &old, control, credentials, data_dir, choices, accepted };
    let written = journal.entries.first_server.as_ref().and_then(|first| first.settings.clone());
    let settings = match written.filter(|_| old.is_api_server_held()) {
        Some(settings) => settings,
        None => import.write_final_state(&mut journal).await?,
    };
    if !has_started {
        import.replace_control_plane(&settings, &mut journal).await?;
    }
    import.start_server().await
}

impl Import<'_> {
    fn client(&self) -> Result<Client> {
        self.credentials.client(std::slice::from_ref(&self.control.local_address))
    }

    async fn write_final_state(&self, journal: &mut Journal) -> Result<Settings> {
        host::check_unused(SERVER, self.data_dir).await?;
        kubelet_folder::check()?;
        host::unpack_programs(self.data_dir)?;
        let is_repeated = journal.entries.first_server.is_some();
        if is_repeated {
            journal.update(|entries| entries.first_server = Some(Default::default()))?;
            // An interrupted run may have left the clients shut out, and the service stopped.
            shut_out::end().await?;
            self.old.unit.start().await?;
            self.wait_for_old_api_server().await?;
        }
        let others = self.check().await?;
        journal.update(|entries| {
            entries.first_server = Some(Default::default());
            entries.other_api_servers.clone_from(&others);
        })?;
        steps::done("Checked the cluster and this host.");
        let outcome = self.read_final_state(others, is_repeated, journal).await;
        if outcome.is_err() {
            // The old cluster stays usable while the user looks for the cause.
            shut_out::end().await?;
            self.old.unit.start().await?;
        }
        outcome.context(
            "the import is incomplete, and the old controllers are stopped; run it again, or run \
             `kontiki import back`",
        )
    }

    /// Makes all checks that need no change. Returns the addresses of the other old API servers.
    async fn check(&self) -> Result<Vec<String>> {
        let client = self.client()?;
        let preparation = Preparation::read(self.old, &client, self.choices).await?;
        Output.data(&preparation.report())?;
        self.require_accepted(&preparation)?;
        let (server, _) = settings::check_server(&preparation.settings, true)?;
        ensure!(
            server.common.join.is_none() && server.common.token.is_none(),
            "the first server joins nobody; remove `join` and `token` from /etc/kontiki"
        );
        kontiki_host::preflight::check_server(&server)?;
        host::check_ports(&server, self.old)?;
        let own_name = NodeAccess::load(&self.old.kubelet_kubeconfig)?.name;
        let mut others = announced_api_servers(&client).await?;
        others.extend(control_nodes(&preparation.plan.objects, &own_name, server.api_port));
        let mut own = host::addresses()?;
        own.push(server.advertised(&server.cluster)?);
        // The user may have replaced the address that the old API server has behind NAT.
        let former = settings::of_server(self.control)?.0.remove("advertise-address");
        own.extend(former.and_then(|address| address.as_str()?.parse::<IpAddr>().ok()));
        others.retain(|address| {
            !address.parse().is_ok_and(|parsed: SocketAddr| own.contains(&parsed.ip()))
        });
        others.sort();
        others.dedup();
        self.require_paused(&others).await?;
        Ok(others)
    }

    fn require_accepted(&self, preparation: &Preparation) -> Result<()> {
        let mut accepted = self.accepted.to_vec();
        accepted.retain(|name| name != UNREACHABLE);
        kontiki_import_plan::require_accepted(&preparation.plan.findings, &accepted)
    }

    async fn require_paused(&self, others: &[String]) -> Result<()> {
        for address in others {
            match self.credentials.probe(address).await {
                Responder::Nobody => {}
                Responder::OldApiServer => bail!(
                    "the API server at {address} still answers; run `kontiki import pause` on all \
                     other control nodes first"
                ),
                Responder::Kontiki => bail!("this cluster is already imported, at {address}"),
                Responder::Unreachable => ensure!(
                    self.accepted.iter().any(|name| name == UNREACHABLE),
                    "cannot tell whether the API server at {address} is stopped, because that host \
                     does not answer; if it stays off or is paused, add --accept {UNREACHABLE}"
                ),
            }
        }
        Ok(())
    }

    async fn wait_for_old_api_server(&self) -> Result<()> {
        let client = &self.client()?.without_retries();
        let is_ready = || async { Ok(client.call(http::Method::GET, "/readyz", None).await?) };
        steps::until(START_MAX, "the old API server does not get ready", is_ready).await.map(drop)
    }

    async fn read_final_state(
        &self,
        others: Vec<String>,
        is_repeated: bool,
        journal: &mut Journal,
    ) -> Result<Settings> {
        self.old.stop_controllers().await?;
        steps::done("Stopped the old controllers and scheduler.");
        self.wait_for_old_api_server().await?;
        if self.old.k3s.is_some() || is_repeated {
            readiness::wait(&self.client()?).await?;
        }
        if self.old.k3s.is_none() {
            // The kubelet would restart an API server that it cannot probe.
            self.old.unit.stop().await?;
        }
        // This opens the one connection that stays.
        let client = self.client()?;
        client.call(http::Method::GET, "/version", None).await?;
        shut_out::begin(&self.control.ports).await?;
        steps::done("Shut the clients of the old API server out.");
        let mut preparation = Preparation::read(self.old, &client, self.choices).await?;
        self.require_accepted(&preparation)?;
        self.require_paused(&others).await?;
        let count = preparation.plan.objects.len();
        steps::done(&format!("Read the final state, of which {count} objects are imported."));

        settings::add_client_cas(
            &mut preparation.settings,
            self.control,
            settings::client_cas_path(),
        )?;
        let (server, options) = settings::check_server(&preparation.settings, true)?;
        // Other servers have to notice if this host goes back while they are off.
        let own = SocketAddr::new(server.advertised(&server.cluster)?, server.api_port);
        let record = Record {
            old_api_servers: others.into_iter().chain([own.to_string()]).collect(),
            server_settings: preparation.plan.shared_server_settings.clone(),
            node_settings: preparation.plan.shared_node_settings.clone(),
            pod_network: server.cluster.pod_network,
            pod_ranges: server.cluster.cluster_cidr.clone(),
            accepted: self.accepted.iter().filter(|name| *name != UNREACHABLE).cloned().collect(),
            ..Record::default()
        };
        preparation.plan.objects.push(record.object()?);
        let _lock = DataDirectory::open(self.data_dir)?;
        let staging = self.data_dir.join(STAGING);
        if staging.exists() {
            fs::remove_dir_all(&staging).context("cannot delete the store of an earlier run")?;
        }
        kontiki_files::create_private_directory(&staging)?;
        preparation.write(&staging, &server, options.event_ttl).await?;
        kontiki_base::fs::sync_directory(self.data_dir)?;
        Digests::of(&preparation.plan.objects).save()?;
        journal.update(|entries| {
            entries.first_server.get_or_insert_default().settings =
                Some(preparation.settings.clone());
        })?;
        steps::done("Wrote the store and the keys.");
        Ok(preparation.settings)
    }

    async fn replace_control_plane(
        &self,
        settings: &Settings,
        journal: &mut Journal,
    ) -> Result<()> {
        host::unpack_programs(self.data_dir)?;
        self.old.stop_control_plane().await?;
        let address = &self.control.local_address;
        steps::until(START_MAX, "the old API server does not stop", || async {
            let listener = std::net::TcpListener::bind(address);
            listener.map(drop).with_context(|| format!("{address} is in use"))
        })
        .await?;
        steps::done("Stopped the old API server.");
        shut_out::end().await?;
        if self.old.k3s.is_none() {
            self.old.unit.start().await?;
        }
        settings::switch_agent(false)?;
        settings::install(settings)?;
        let staging = self.data_dir.join(STAGING);
        for name in ["store", "pki"].into_iter().filter(|name| staging.join(name).exists()) {
            let target = self.data_dir.join(name);
            let staged = staging.join(name);
            host::move_folder(&staged, &target).await.with_context(|| {
                format!("cannot fill {}; make room there, and run this again", target.display())
            })?;
            // A second run must not copy it over a store that a server has opened meanwhile.
            if staged.exists() {
                fs::remove_dir_all(&staged)?;
                kontiki_base::fs::sync_directory(&staging)?;
            }
        }
        let _ = fs::remove_dir(staging);
        ensure!(
            self.data_dir.join("store/state").exists() && self.data_dir.join("pki/ca.crt").exists(),
            "the imported store is no longer in {}; run `kontiki import back`",
            self.data_dir.display()
        );
        journal
            .update(|entries| entries.first_server.get_or_insert_default().has_started = true)?;
        steps::done(&format!("Wrote the settings to {}.", settings::FILE));
        Ok(())
    }

    async fn start_server(&self) -> Result<()> {
        SERVER.enable_and_start().await?;
        steps::done("Started Kontiki.");
        let client = &self.client()?.without_retries();
        let failure = "the server does not get ready; see `journalctl -u kontiki`, and run this \
                       again or run `kontiki import back`";
        let nodes = steps::until(START_MAX, failure, || async {
            client.call(http::Method::GET, "/readyz", None).await?;
            Nodes::list(client).await
        });
        Output.line(&format!(
            "The cluster is imported. Its pods keep running until you run `kontiki import node` on \
             each of these: {}",
            nodes.await?.waiting.join(", ")
        ))
    }
}

/// Returns the API addresses of the other control nodes. One whose API server is down is not in the
/// Service `kubernetes`.
fn control_nodes(objects: &[Imported], own_name: &str, port: u16) -> Vec<String> {
    let nodes =
        objects.iter().filter(|imported| !imported.is_custom && imported.resource == "nodes");
    let others = nodes.map(|imported| &imported.object).filter(|node| {
        meta::name(node) != own_name
            && meta::label(node, "node-role.kubernetes.io/control-plane").is_some()
    });
    let address = |node: &kontiki_json::Value| {
        let mut addresses = node["status"]["addresses"].as_array()?.iter();
        let internal = addresses.find(|address| address["type"] == "InternalIP")?;
        Some(kontiki_kubeconfig::with_port(internal["address"].as_str()?, port))
    };
    others.filter_map(address).collect()
}
