//! What is in use, and which servers and agents have followed the last rotation.

use std::time::Duration;

use anyhow::{Result, anyhow};
use futures::future::join_all;
use http::Method;
use k8s_openapi::api::core::v1::Node;
use kontiki_access::authn::service_account::TokenKeys;
use kontiki_api::Object;
use kontiki_client::{Client, ConnectOptions, ListOptions, ServerList};
use kontiki_pki::{SecondKey, Secrets};
use kontiki_raft::Member;
use kontiki_routes::paths::ROTATION_SERVER_PATH;

use super::{
    keys::{Loaded, ServerKeys},
    sync,
};
use crate::join::wire::rotation::{
    AgentReport, Authority, Encryption, Host, HostState, Overview, REPORT_ANNOTATION, ServerReport,
    ServiceAccountKey,
};

/// Seconds after which kubelets have replaced every token of their pods: a day, and some to spare.
pub(super) const TOKENS_REPLACED_AFTER: i64 = 25 * 3600;
/// How long another server may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Asks all servers, and reads what the agents have reported.
pub(super) async fn gather(
    keys: &ServerKeys,
    loaded: &Loaded,
    client: &Client,
) -> Result<Overview> {
    let (keyring, mut hosts) = (&loaded.keyring, servers(keys).await);
    let (secrets, members) = (&keyring.secrets, keys.store.members());
    let nodes = client.list::<Node>(&ListOptions::default()).await?.items;
    let agents = nodes.iter().filter(|node| members.iter().all(|one| one.name != node.name()));
    hosts.extend(agents.map(|node| agent(node, secrets.certificates_serial)));
    let encryption = keyring.encryption.as_ref();
    Ok(Overview {
        authorities: authorities(secrets)?,
        service_account_keys: service_account_keys(secrets)?,
        encryption: encryption.map(|own| Encryption { keys: own.ids(), progress: own.progress }),
        hosts,
    })
}

fn authorities(secrets: &Secrets) -> Result<Vec<Authority>> {
    let mut all = Vec::new();
    for (name, root) in [
        ("cluster", &secrets.cluster),
        ("store", &secrets.store),
        ("front-proxy", &secrets.front_proxy),
    ] {
        for (index, authority) in root.trusted().map(kontiki_pki::Root::authority).enumerate() {
            all.push(Authority {
                name: name.to_owned(),
                hash: authority.fingerprint()?,
                expires: kontiki_pki::expiry(&authority.certificate_pem)?.as_second(),
                signs: index == 0,
            });
        }
    }
    Ok(all)
}

fn service_account_keys(secrets: &Secrets) -> Result<Vec<ServiceAccountKey>> {
    let key = |pem: &str, unused_from| -> Result<ServiceAccountKey> {
        let id = TokenKeys::new(pem, "")?.published().remove(0).id;
        Ok(ServiceAccountKey { id, unused_from })
    };
    let mut all = vec![key(&secrets.service_account_key, None)?];
    match &secrets.second_service_account_key {
        Some(SecondKey::Next { key: pem }) => all.push(key(pem, None)?),
        Some(SecondKey::Previous { key: pem, until }) => {
            all.push(key(pem, Some(until + TOKENS_REPLACED_AFTER))?);
        }
        None => {}
    }
    Ok(all)
}

/// What this server says of itself.
pub(super) async fn report(keys: &ServerKeys) -> Result<ServerReport> {
    let loaded = keys.current().await.map_err(|status| anyhow!(status.message))?;
    Ok(ServerReport {
        expires: kontiki_pki::expiry(&keys.certificates.identities.api.identity().chain_pem)?
            .as_second(),
        erasing: sync::to_erase(keys, &loaded).is_some(),
        problem: keys.problem(),
    })
}

/// Asks all servers. Those that answer use the latest keyring from then on.
pub(super) async fn servers(keys: &ServerKeys) -> Vec<Host> {
    let mut members = keys.store.members();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let answers = join_all(members.iter().map(|member| async move {
        // Connecting has a short timeout, which a busy server may miss once.
        match ask(keys, member).await {
            Ok(report) => Ok(report),
            Err(_) => ask(keys, member).await,
        }
    }));
    let answers = answers.await;
    members.into_iter().zip(answers).map(|(member, answer)| server(member.name, answer)).collect()
}

async fn ask(keys: &ServerKeys, member: &Member) -> Result<ServerReport> {
    if member.id == keys.store.id() {
        return report(keys).await;
    }
    let client = Client::remote(ConnectOptions {
        servers: ServerList::new(vec![
            member.witness_address().unwrap_or(&member.api_address).to_owned(),
        ]),
        roots: keys.certificates.secrets().cluster.roots(),
        identity: Some(keys.certificates.identities.admin.identity()),
    })?;
    let answer =
        tokio::time::timeout(ANSWER_MAX, client.call(Method::GET, ROTATION_SERVER_PATH, None));
    match answer.await.map_err(|_| anyhow!("no answer within {ANSWER_MAX:?}"))? {
        Ok(answer) => Ok(serde_json::from_slice(&answer.body)?),
        Err(error) if error.is_not_found() => Err(anyhow!("it runs an earlier release")),
        Err(error) => Err(error.into()),
    }
}

fn server(name: String, answer: Result<ServerReport>) -> Host {
    let expires = answer.as_ref().ok().map(|report| report.expires);
    let (state, reason) = match answer {
        Err(error) => (HostState::Behind, Some(error.to_string())),
        Ok(ServerReport { problem: Some(problem), .. }) => (HostState::Behind, Some(problem)),
        Ok(ServerReport { erasing: true, .. }) => {
            (HostState::Updating, Some("it erases older versions of Secrets".to_owned()))
        }
        Ok(_) => (HostState::Current, None),
    };
    Host { name, server: true, expires, state, reason }
}

/// The agent of a Node, whose certificates should have been issued under the serial `wanted` or later.
fn agent(node: &Node, wanted: u64) -> Host {
    let text = node.metadata.annotations.as_ref().and_then(|all| all.get(REPORT_ANNOTATION));
    let report: Option<AgentReport> = text.and_then(|text| serde_json::from_str(text).ok());
    let mut conditions = node.status.iter().flat_map(|status| &status.conditions).flatten();
    let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
    let (state, reason) = match report {
        _ if report.map_or(0, |report| report.serial) >= wanted => (HostState::Current, None),
        _ if !is_ready => (HostState::Behind, Some("its Node is not ready")),
        None => (HostState::Behind, Some("it does not report; it may run an earlier release")),
        Some(_) => (HostState::Updating, Some("it has not renewed its certificates yet")),
    };
    Host {
        name: node.name().to_owned(),
        server: false,
        expires: report.map(|report| report.expires),
        state,
        reason: reason.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn only_ready_agents_that_report_are_waited_for() {
        for (serial, ready, wanted, expected) in [
            (None, "True", 0, HostState::Current),
            (None, "True", 5, HostState::Behind),
            (Some(4), "True", 5, HostState::Updating),
            (Some(4), "Unknown", 5, HostState::Behind),
            (Some(5), "Unknown", 5, HostState::Current),
            (Some(6), "True", 5, HostState::Current),
        ] {
            let report = serial.map(|serial| json!({"serial": serial, "expires": 1}).to_string());
            let node = json!({
                "apiVersion": "v1", "kind": "Node",
                "metadata": {"name": "w1", "annotations": {REPORT_ANNOTATION: report.unwrap_or_default()}},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            let node = Node::decode(node.to_string().as_bytes()).unwrap();
            assert_eq!(agent(&node, wanted).state, expected, "{serial:?} {ready} {wanted}");
        }
    }
}
