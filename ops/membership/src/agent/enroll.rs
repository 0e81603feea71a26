//! Joins an agent to its cluster: gets its certificates signed and keeps them in the data directory.

use std::{net::IpAddr, path::Path};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use jiff::Timestamp;
use kontiki_base::{
    pki::signing_request,
    tls::{Credentials, Identity, Roots},
};
use kontiki_client::Client;
use kontiki_command::node_certificate::REMEDY;
use kontiki_config::{ClusterSettings, Common, own_addresses, present_addresses};
use kontiki_kubeconfig::{API_PORT, with_port};
use kontiki_pki::{Directory, token::Token};
use kontiki_routes::paths::{JOIN_AGENT_PATH, RENEW_PATH};

use super::rotation::{CA, Followed};
use crate::join::{
    call, holder,
    state::{DataDirectory, Origin, State},
    wire::{AgentReply, AgentRequest},
};

const NEEDS_CLUSTER: &str = "an agent needs a cluster: give --join HOST --token TOKEN, with the \
                             token from `agent-token` in a server's data folder";

/// Checks the flags first, so that their errors come before those of the machine.
pub fn check_arguments(config: &Common) -> Result<()> {
    let is_new = !config.data_dir.join("cluster.json").exists();
    if is_new && config.join.is_none() {
        bail!(NEEDS_CLUSTER);
    }
    if is_new {
        call::required_token(config.token.as_deref())?;
    }
    Ok(())
}

/// The identity of this node.
pub struct Node {
    pub name: String,
    pub client: Credentials,
    pub serving: Credentials,
    pub roots: Roots,
    pub state: State,
    pub pki: Directory,
}

impl Node {
    /// Adopts and saves changes to the cluster's settings: disabled components, and a switch to
    /// dual stack.
    pub fn follow_settings(
        &mut self,
        current: Option<ClusterSettings>,
        directory: &DataDirectory,
    ) -> Result<()> {
        if current.as_ref().is_some_and(|current| self.state.cluster.adopt_disabled(current)) {
            directory.save_state(&self.state)?;
        }
        let extended = current.and_then(|current| self.state.cluster.with_second_family(&current));
        if let Some(extended) = extended {
            tracing::info!("the cluster has a second address family now");
            self.state.cluster = extended;
            directory.save_state(&self.state)?;
        }
        Ok(())
    }

    /// The node's addresses, the main one first.
    pub async fn addresses(&self, config: &Common) -> Result<Vec<IpAddr>> {
        match &config.node_ip {
            Some(given) => Ok(given.addresses().to_vec()),
            None => own_addresses(&self.state.cluster.families(), config.join.as_deref()).await,
        }
    }
}

/// Loads the node's identity from the data directory. Joins the cluster first if the directory is
/// new or its certificates are unusable.
pub async fn enroll(config: &Common, directory: &DataDirectory) -> Result<Node> {
    let pki = Directory::new(&directory.path);
    let state = match directory.state()? {
        Some(state) if state.origin != Origin::Agent => bail!(
            "the data folder {} belongs to the server {}; choose another --data-dir",
            directory.path.display(),
            state.node_name
        ),
        Some(state) => {
            check(config, directory, &pki, &state)?;
            match unusable(&pki, &state, Timestamp::now())? {
                None => state,
                Some(problem) => join_again(config, &pki, &state, &problem).await?,
            }
        }
        None => {
            let host = config.join.as_deref().context(NEEDS_CLUSTER)?;
            join(config, host).await?
        }
    };
    let (client, serving) = pki.node()?.context("the node's certificates are gone")?;
    kontiki_kubeconfig::check_validity(
        &format!("the certificate of node {}", state.node_name),
        &client.chain_pem,
    )?;
    Ok(Node {
        name: state.node_name.clone(),
        client: client.into(),
        serving: serving.into(),
        roots: Roots::load(&pki.file(CA))?,
        state,
        pki,
    })
}

/// Checks that the flags match the data directory.
fn check(config: &Common, directory: &DataDirectory, pki: &Directory, state: &State) -> Result<()> {
    // The CA may be missing: a node that has missed a CA rotation rejoins after its `pki` directory
    // is removed.
    if pki.file(CA).exists() {
        let mut hashes = kontiki_pki::fingerprints(&Roots::load(&pki.file(CA))?)?;
        hashes.extend(Followed::load(pki)?.former_hashes);
        directory.check_cluster(&hashes, config.token.as_deref())?;
    }
    if config.node_name != state.node_name {
        bail!(
            "the data folder {} is that of node {}, not of {}; choose another --data-dir or \
             --node-name {}",
            directory.path.display(),
            state.node_name,
            config.node_name,
            state.node_name
        );
    }
    Ok(())
}

/// Why the node's certificates cannot be used, if they cannot.
fn unusable(pki: &Directory, state: &State, now: Timestamp) -> Result<Option<String>> {
    let Some((client, _)) = pki.node()? else {
        return Ok(Some(format!("the certificates of node {} are missing", state.node_name)));
    };
    let end = kontiki_pki::expiry(&client.chain_pem)?;
    let expired = || format!("the certificate of node {} expired on {end}", state.node_name);
    Ok((end < now).then(expired))
}

/// Gets new certificates with the token when the old ones have expired. Pods and data are kept.
pub(super) async fn join_again(
    config: &Common,
    pki: &Directory,
    state: &State,
    problem: &str,
) -> Result<State> {
    let Some(token) = &config.token else {
        bail!("{problem}; if this host's clock is right, {REMEDY}");
    };
    ensure!(
        !is_of_retired_ca(&token.parse()?, pki)?,
        "{problem}, and its token is older than the cluster's CA; {REMEDY}"
    );
    let servers = servers_to_ask(&state.servers, config.join.as_deref());
    ensure!(!servers.is_empty(), "{problem}, and no server is known; give --join HOST");
    tracing::warn!("{problem}: joining again with the token");
    let mut failures = Vec::new();
    for server in servers {
        match join(config, &server).await {
            Ok(state) => return Ok(state),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    bail!("{problem}, and joining again has failed: {}", failures.join(". "))
}

/// Whether the token names a CA that this node no longer trusts. Whoever has the key of that CA
/// could pose as a server to such a token.
fn is_of_retired_ca(token: &Token, pki: &Directory) -> Result<bool> {
    if !pki.file(CA).exists() {
        return Ok(false);
    }
    let trusted = kontiki_pki::fingerprints(&Roots::load(&pki.file(CA))?)?;
    Ok(!trusted.contains(&token.ca_fingerprint))
}

/// Returns the server of `--join`, and then the saved ones, because it may be gone by now.
fn servers_to_ask(saved: &[String], join: Option<&str>) -> Vec<String> {
    let given = join.map(|host| with_port(host, API_PORT));
    let others = saved.iter().filter(|server| Some(*server) != given.as_ref());
    given.iter().chain(others).cloned().collect()
}

async fn join(config: &Common, host: &str) -> Result<State> {
    // Which address families the node needs depends on the cluster.
    let addresses = match &config.node_ip {
        Some(given) => given.addresses().to_vec(),
        None => present_addresses(Some(host))?,
    };
    let token = call::required_token(config.token.as_deref())?;
    let (client_request, client_key) = signing_request()?;
    let (serving_request, serving_key) = signing_request()?;
    let request = AgentRequest {
        node_name: config.node_name.clone(),
        node_secret: Some(holder::secret(&config.data_dir)?),
        addresses,
        client_request,
        serving_request,
    };
    let reply: AgentReply = call::post(host, &token, JOIN_AGENT_PATH, &request).await?;
    if !kontiki_pki::fingerprints(&Roots { pem: reply.ca.clone() })
        .context("the cluster's CA")?
        .contains(&token.ca_fingerprint)
    {
        bail!("{host} has sent a CA certificate that does not match the token's hash");
    }
    let state = save(&config.data_dir, &config.node_name, reply, client_key, serving_key)?;
    tracing::info!("joined the cluster of {host} as node {}", config.node_name);
    Ok(state)
}

/// Prepares the data directory of an agent for a node that a `client` is already authenticated as.
/// An imported node does so with the certificate of its old kubelet, and needs no token.
pub async fn with_certificate(
    client: &Client,
    directory: &DataDirectory,
    node_name: &str,
    addresses: Vec<IpAddr>,
) -> Result<()> {
    let (client_request, client_key) = signing_request()?;
    let (serving_request, serving_key) = signing_request()?;
    let request = AgentRequest {
        node_name: node_name.to_owned(),
        node_secret: None,
        addresses,
        client_request,
        serving_request,
    };
    let body = ("application/json", serde_json::to_vec(&request)?);
    let answer = client.call(Method::POST, RENEW_PATH, Some(body)).await?;
    let reply = serde_json::from_slice(&answer.body).context("the node's certificates")?;
    save(&directory.path, node_name, reply, client_key, serving_key).map(drop)
}

fn save(
    data_dir: &Path,
    node_name: &str,
    reply: AgentReply,
    client_key: String,
    serving_key: String,
) -> Result<State> {
    let pki = &Directory::new(data_dir);
    kontiki_files::create_private_directory(&pki.file(""))?;
    kontiki_files::write_private(&pki.file(CA), &reply.ca)?;
    let pair = |chain_pem, key_pem| Identity { chain_pem, key_pem };
    let client = pair(reply.client_chain, client_key);
    pki.save_node(&client, &pair(reply.serving_chain, serving_key))?;
    let (ca_serial, certificates_serial) = (reply.serial, reply.serial);
    Followed { ca_serial, certificates_serial, ..Followed::load(pki)? }.save(pki)?;
    let state = State {
        origin: Origin::Agent,
        node_name: node_name.to_owned(),
        cluster: reply.cluster,
        servers: reply.servers,
    };
    state.save(data_dir)?;
    Ok(state)
}

#[cfg(test)]
mod tests {
    use kontiki_base::pki::Authority;

    use super::*;

    #[test]
    fn token_is_accepted_until_its_ca_is_retired() {
        let data = tempfile::tempdir().unwrap();
        let pki = Directory::new(data.path());
        let [old, new] = ["old", "new"].map(|name| Authority::generate(name).unwrap());
        let token = Token::generate(&old.fingerprint().unwrap());
        assert!(!is_of_retired_ca(&token, &pki).unwrap());
        kontiki_files::create_private_directory(&pki.file("")).unwrap();
        kontiki_files::write_private(&pki.file(CA), &old.certificate_pem).unwrap();
        assert!(!is_of_retired_ca(&token, &pki).unwrap());
        Followed::save_roots(&pki, 1, &Roots { pem: new.certificate_pem }).unwrap();
        assert!(is_of_retired_ca(&token, &pki).unwrap());
    }

    #[test]
    fn every_known_server_is_asked_once() {
        let saved = ["a:6443", "b:6443"].map(str::to_owned);
        assert_eq!(servers_to_ask(&saved, None), saved);
        assert_eq!(servers_to_ask(&saved, Some("b")), ["b:6443", "a:6443"]);
        assert_eq!(servers_to_ask(&saved, Some("c:1")), ["c:1", "a:6443", "b:6443"]);
    }
}
