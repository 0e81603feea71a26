//! Gives up an agent's name, so that the host can join again without its secret.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kontiki_base::tls::Roots;
use kontiki_client::{Client, ConnectOptions, ServerList};

use super::site::Site;
use crate::{
    join::{
        holder::{self, Holder},
        state::{Origin, State},
    },
    pki::Folder,
};

/// How long the servers may take.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// Returns what is left to do if the cluster could not be told.
pub(super) async fn release(site: &Site) -> Option<String> {
    let state = site.state.as_ref().filter(|state| state.origin == Origin::Agent)?;
    let released = tokio::time::timeout(RELEASE_MAX, ask(site, state)).await;
    let error = released.context("no answer").flatten().err()?;
    Some(format!(
        "The cluster could not be told ({error:#}). Before a host joins it under this name, run \
         `kontiki node release {}`.",
        state.node_name
    ))
}

async fn ask(site: &Site, state: &State) -> Result<()> {
    let pki = Folder::of(&site.data_dir);
    let (identity, _) = pki.node()?.context("the node has no certificates")?;
    let client = Client::remote(ConnectOptions {
        servers: ServerList::new(state.servers.clone()),
        roots: Roots::load(&pki.file("ca.crt"))?,
        identity: Some(identity),
    })?;
    let secret = holder::saved_secret(&site.data_dir)?;
    let node = client.find::<Node>("", &state.node_name).await?;
    if node.is_some_and(|node| holder::of(&node, secret.as_deref()) != Holder::Other) {
        holder::release(&client, &state.node_name).await?;
    }
    Ok(())
}
