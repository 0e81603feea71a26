//! Reads the old cluster through this host's API server, and makes the data folder of a server from
//! it. The import and its rehearsal share this.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use kontiki_client::Client;
use kontiki_config::Server;
use kontiki_import_plan::{Choices, Plan, Settings};
use kontiki_pki::{Directory, Secrets};

use crate::{connection::NodeAccess, old::Installation, settings, steps, store::NewStore};

pub(crate) struct Preparation {
    /// Its findings include those about this host's kubelet.
    pub(crate) plan: Plan,
    /// All settings of the first server.
    pub(crate) settings: Settings,
    node_name: String,
    secrets: Secrets,
    revision: u64,
}

impl Preparation {
    pub(crate) async fn read(
        old: &Installation,
        client: &Client,
        choices: &Choices,
    ) -> Result<Preparation> {
        let control = old.require_control()?;
        let secrets = control.key_files.secrets()?;
        control.key_files.further_client_cas()?;
        let node_name = NodeAccess::load(&old.kubelet_kubeconfig)?.name;
        let mut show = steps::counter("read");
        let snapshot = kontiki_import_plan::read(client, &mut |_, count| show(count)).await;
        let snapshot = snapshot.context("cannot read the old cluster")?;
        let revision = snapshot.revision;
        let mut plan = kontiki_import_plan::plan(snapshot, &control.plane, choices);
        let (mut settings, node_findings) = old.node_settings();
        plan.findings.extend(node_findings);
        settings.extend(settings::of_server(control)?.0);
        settings.extend(plan.shared_node_settings.clone());
        settings.extend(plan.shared_server_settings.clone());
        settings.extend(plan.cluster_settings.clone());
        settings::choose_addresses(&mut settings)?;
        settings.insert("node-name".to_owned(), node_name.as_str().into());
        Ok(Preparation { plan, settings, node_name, secrets, revision })
    }

    pub(crate) fn report(&self) -> String {
        kontiki_import_plan::render(&self.plan.findings, &self.plan.left_out)
    }

    /// Writes `store` and `pki` into an empty folder.
    pub(crate) async fn write(
        &self,
        folder: &Path,
        server: &Server,
        event_ttl: Duration,
    ) -> Result<()> {
        // With these settings, the server takes all Secrets of a new store to be encrypted.
        let is_encrypted_by_settings =
            server.backups.passphrase_file.is_some() || server.common.is_cis;
        let store = NewStore {
            node_name: &self.node_name,
            secrets: &self.secrets,
            old_revision: self.revision,
            encrypts_secrets: self.plan.encrypts_secrets || is_encrypted_by_settings,
            event_ttl,
        };
        Box::pin(store.write(folder, &self.plan.objects)).await?;
        Directory::new(folder).save(&self.secrets)
    }
}
