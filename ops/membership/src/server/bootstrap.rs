//! Prepares a server: creates a cluster, joins one, or reads the data directory of an earlier run.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use kontiki_api::cluster_version::Feature;
use kontiki_config::{ClusterSettings, Server};
use kontiki_pki::{Directory, Secrets, fingerprints};
use kontiki_routes::paths::JOIN_SERVER_PATH;

use super::{fixed, rejoin::Rejoin};
use crate::join::{
    call,
    state::{DataDirectory, Origin, State},
    wire::{ServerReply, ServerRequest},
};

/// Secrets and state of this server.
pub struct Prepared {
    /// The secrets at startup. `BaseServer::keys` has the current secrets after rotations.
    pub secrets: Secrets,
    pub state: State,
    pub pki: Directory,
    /// Whether the settings of `state` have a second address family that is not saved yet.
    pub adds_family: bool,
    pub rejoin: Arc<Rejoin>,
}

/// Loads the data directory, or initializes it by creating or joining a cluster. An interrupted
/// initialization starts over.
pub async fn prepare(config: &Server, directory: &DataDirectory) -> Result<Prepared> {
    let pki = Directory::new(&directory.path);
    let (secrets, mut state) = match (directory.state()?, pki.load()?) {
        (Some(state), _) if state.origin == Origin::Agent => bail!(
            "the data folder {} belongs to the agent {}; choose another --data-dir",
            directory.path.display(),
            state.node_name
        ),
        (Some(state), Some(secrets)) => {
            if config.common.join.is_some() {
                directory
                    .check_cluster(&secrets.fingerprints()?, config.common.token.as_deref())?;
            } else if has_foreign_token(config, directory, Some(&secrets))? {
                tracing::warn!(
                    "the setting `token` is not of this server's cluster, and has no effect without \
                     `join`; remove it"
                );
            }
            (secrets, state)
        }
        (Some(_), None) => bail!(
            "{} is missing; restore the pki folder from another server",
            pki.file("ca.crt").display()
        ),
        (None, saved) => {
            let (secrets, state) = match &config.common.join {
                None => create(config, directory, saved)?,
                Some(host) => join(config, host, directory, saved).await?,
            };
            pki.save(&secrets)?;
            directory.save_state(&state)?;
            (secrets, state)
        }
    };
    check_kind(config.cluster.store_only, state.cluster.store_only)?;
    check_role(config.is_witness, state.origin)?;
    if state.cluster.adopt_disabled(&config.cluster) {
        directory.save_state(&state)?;
    }
    let extended = state.cluster.with_second_family(&config.cluster);
    let adds_family = extended.is_some();
    state.cluster = extended.unwrap_or(state.cluster);
    config.fixed.check(&state.cluster)?;
    if let Some(warning) = state.cluster.ignored(&config.cluster) {
        tracing::warn!("{warning}");
    }
    super::rejoin::mounts::wait(&directory.path).await?;
    let rejoin = Arc::new(Rejoin::prepare(config, directory, &state)?);
    Ok(Prepared { secrets, state, pki, adds_family, rejoin })
}

/// Fails if `--witness` does not match the data directory. A witness cannot lead, so converting a
/// server with just a flag could leave the cluster leaderless.
fn check_role(is_witness: bool, origin: Origin) -> Result<()> {
    match (is_witness, origin == Origin::Witness) {
        (false, true) => bail!("this is the data folder of a witness; start it with --witness"),
        (true, false) => bail!(
            "this is the data folder of a server, which --witness cannot change: run `kontiki member \
             remove` and `kontiki reset`, and let it join as a witness"
        ),
        _ => Ok(()),
    }
}

/// Fails if `--store-only` does not match the cluster. The two kinds cannot be mixed, because other
/// clients must not write to an API server's store.
fn check_kind(requested: bool, actual: bool) -> Result<()> {
    match (requested, actual) {
        (false, true) => bail!("this cluster is a store only; start its servers with --store-only"),
        (true, false) => bail!("this cluster is a Kubernetes; --store-only is not for its servers"),
        _ => Ok(()),
    }
}

/// Whether a token is given that does not belong to the cluster of these `secrets`.
fn has_foreign_token(
    config: &Server,
    directory: &DataDirectory,
    secrets: Option<&Secrets>,
) -> Result<bool> {
    let token = config.common.token.as_deref().filter(|token| !token.trim().is_empty());
    let hashes = secrets.map(Secrets::fingerprints).transpose()?.unwrap_or_default();
    Ok(directory.check_cluster(&hashes, token).is_err())
}

fn create(
    config: &Server,
    directory: &DataDirectory,
    saved: Option<Secrets>,
) -> Result<(Secrets, State)> {
    ensure!(
        !config.is_witness,
        "a witness cannot be the first server; give it --join HOST and --token TOKEN"
    );
    // A foreign token suggests that the user forgot `--join`, unless the store was restored from a
    // backup.
    let is_restored = directory.path.join("store/state/CURRENT").exists();
    ensure!(
        is_restored || !has_foreign_token(config, directory, saved.as_ref())?,
        "the setting `token` (--token, KONTIKI_TOKEN) needs `join` with the address of a server; \
         to create a cluster, remove it, because the first server makes the tokens itself"
    );
    // Saved ranges are permanent, so first check that this host has their address family.
    config.advertised(&config.cluster)?;
    let cluster = ClusterSettings { fixed: fixed::choose(config)?, ..config.cluster.clone() };
    let secrets = match saved {
        Some(secrets) => secrets,
        None => Secrets::generate()?,
    };
    tracing::info!("creating a new cluster");
    let state = State {
        origin: Origin::Founder,
        node_name: config.common.node_name.clone(),
        cluster,
        servers: Vec::new(),
    };
    Ok((secrets, state))
}

async fn join(
    config: &Server,
    host: &str,
    directory: &DataDirectory,
    saved: Option<Secrets>,
) -> Result<(Secrets, State)> {
    let token = call::required_token(config.common.token.as_deref())?;
    if let Some(secrets) = saved {
        directory.check_cluster(&secrets.fingerprints()?, config.common.token.as_deref())?;
    }
    let request = ServerRequest { name: config.common.node_name.clone() };
    let reply: ServerReply = call::post(host, &token, JOIN_SERVER_PATH, &request).await?;
    let trusted = fingerprints(&reply.secrets.cluster.roots()).context("the cluster's CA")?;
    if !trusted.contains(&token.ca_fingerprint) {
        bail!("{host} has sent a CA certificate that does not match the token's hash");
    }
    check_kind(config.cluster.store_only, reply.cluster.store_only)?;
    ensure!(
        !config.is_witness || Feature::Witness.is_allowed_by(reply.cluster_version),
        "a witness needs cluster version {}, which {host} does not have: upgrade all servers, and \
         start them without a lower --cluster-version",
        Feature::Witness.since()
    );
    tracing::info!("joining the cluster of {host}");
    let state = State {
        origin: if config.is_witness { Origin::Witness } else { Origin::Server },
        node_name: config.common.node_name.clone(),
        cluster: reply.cluster,
        servers: reply.servers,
    };
    Ok((reply.secrets, state))
}
