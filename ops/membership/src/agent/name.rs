//! Marks the Node as held by this machine. The agent exits if another machine holds the Node, since
//! both would run the same pods.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::Node;
use kontiki_base::{
    backoff::Backoff,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, Error, ObjectKey, Store};

use crate::join::{holder, holder::Holder};

const NAME: TaskKind = TaskKind::vital("node name");
/// How often the mark is checked. A Node that was deleted and registered again has no mark.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// Returns the mark as annotations for a new Node. If it were written afterwards, an agent that died
/// in between could not prove that the Node is its own.
pub fn mark(data_dir: &Path) -> BTreeMap<String, String> {
    // `hold` warns of a secret that cannot be saved.
    let secret = holder::secret(data_dir).into_iter();
    secret.map(|secret| (holder::ANNOTATION.to_owned(), holder::hash(&secret))).collect()
}

/// Spawns a task that keeps the node name claimed. `own` is the cache of this agent's Node.
pub fn hold(name: &str, data_dir: &Path, client: &Client, own: Store<Node>, tasks: &Tasks) {
    let secret = match holder::secret(data_dir) {
        Ok(secret) => secret,
        // An agent has to start on a full disk too.
        Err(error) => {
            return tracing::warn!("another machine can take this node's name: {error:#}");
        }
    };
    let name = name.to_owned();
    let client = client.clone();
    let shutdown = tasks.shutdown();
    tasks.spawn(NAME, async move {
        shutdown.run_until_cancelled(keep(&name, &secret, &client, &own)).await.unwrap_or(Ok(()))
    });
}

async fn keep(name: &str, secret: &str, client: &Client, own: &Store<Node>) -> Result<()> {
    let mut backoff = Backoff::new(Duration::from_millis(200), CHECK_INTERVAL);
    loop {
        let pause = match claim(name, secret, client, own).await {
            Ok(Holder::Other) => bail!(holder::taken(name)),
            Ok(_) => {
                backoff.reset();
                CHECK_INTERVAL
            }
            Err(error) => {
                tracing::debug!("the node's name is not marked yet: {error}");
                backoff.next_delay()
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Takes the name if it is free. Returns the previous holder.
async fn claim(
    name: &str,
    secret: &str,
    client: &Client,
    own: &Store<Node>,
) -> Result<Holder, Error> {
    if own
        .get(&ObjectKey::new("", name))
        .is_some_and(|node| holder::identify(&node, Some(secret)) == Holder::This)
    {
        return Ok(Holder::This);
    }
    // The cached Node may be stale, so it is read again before the agent exits.
    let node: Node = client.get("", name).await?;
    let found = holder::identify(&node, Some(secret));
    if matches!(found, Holder::Released | Holder::Unknown) {
        holder::write(client, &node, &holder::hash(secret)).await?;
    }
    Ok(found)
}
