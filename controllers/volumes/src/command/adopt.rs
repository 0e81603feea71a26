//! `kontiki volume adopt`: a folder of a node, as local-path makes them, becomes a local volume.

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{
    Object,
    import::{RECORD_NAME, RECORD_NAMESPACE},
};
use kontiki_client::{Client, ListOptions, ObjectKey};
use kontiki_command::{
    render::printable,
    session::{ConnectionArguments, Session},
};
use kontiki_transfer::state::{ADOPTED_FROM, Activity, Folder, PROGRESS};

use super::{
    CONFLICTS_MAX, bound_volume,
    copies::{self, users},
};
use crate::{
    adoption::{self, is_under_way},
    moves::pods,
    objects::{data_node, stored},
    progress,
    writes::Write,
};

#[derive(Args, Debug)]
pub struct Adopt {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the PersistentVolumeClaim
    claim: String,
    /// Also evict pods without a controller, which nothing replaces
    #[arg(long, conflicts_with = "cancel")]
    force: bool,
    /// Give up an adoption that is under way
    #[arg(long)]
    cancel: bool,
}

impl Adopt {
    pub async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let client = &session.client;
        let (claim, volume) = bound_volume(&session, &self.claim).await?;
        let key = ObjectKey::from_object(&claim);
        let name = volume.name();
        if self.cancel {
            ensure!(give_back(client, name).await?, "claim {key} has a volume of Kontiki already");
            return session.output.line(&format!("claim {key} keeps its volume as it was"));
        }
        if data_node(&volume).is_none() {
            let begun = Box::pin(self.begin(client, &claim, &volume)).await;
            begun.with_context(|| format!("cannot adopt volume {name}"))?;
        }
        // A node that reports progress has found the folder, and room for its copy.
        progress::follow(client, name, |volume| !is_under_way(volume) || copied(volume).is_some())
            .await?;
        if let Err(error) = Box::pin(self.evict(&session, &key, name)).await
            && give_back(client, name).await?
        {
            return Err(error.context(format!("claim {key} keeps its folder")));
        }
        progress::follow(client, name, |volume| !is_under_way(volume)).await?;
        report(&session, &key, &client.get::<PersistentVolume>("", name).await?)
    }

    async fn begin(
        &self,
        client: &Client,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
    ) -> Result<()> {
        ensure!(
            client.find::<ConfigMap>(RECORD_NAMESPACE, RECORD_NAME).await?.is_none(),
            "the cluster can still go back, and needs the folder for that; first run `kontiki \
             import finish`"
        );
        let mut owners = claim.metadata.owner_references.iter().flatten();
        ensure!(
            !owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true)),
            "its claim is deleted with its pod"
        );
        ensure!(!claim.is_deleting(), "its claim is being deleted");
        let nodes = client.list::<Node>(&ListOptions::default()).await?.items;
        let adopted = adoption::adopted(volume, &nodes)?;
        let users = users(client, &ObjectKey::from_object(claim)).await?;
        pods::check_evictable(client, &users, self.force).await?;
        let is_written = Write::replace(&adopted).send(client).await?;
        ensure!(is_written, "it has just changed; run the command again");
        Ok(())
    }

    /// Evicts the pods that may still have the folder.
    async fn evict(&self, session: &Session, claim: &ObjectKey, name: &str) -> Result<()> {
        let users = users(&session.client, claim).await?;
        // Once the copy has begun, all pods are replacements that wait for it or use it.
        let volume = session.client.get::<PersistentVolume>("", name).await?;
        if !is_under_way(&volume) || copied(&volume).is_some_and(|bytes| bytes > 0) {
            return Ok(());
        }
        copies::evict(session, &users, self.force).await
    }
}

/// Returns the bytes that the node has copied, if it is at work.
fn copied(volume: &PersistentVolume) -> Option<u64> {
    let activity = stored::<Activity>(volume, PROGRESS)?;
    activity.error.is_none().then_some(activity.progress.done)
}

/// Ends an adoption that is under way. Returns `false` if the volume is Kontiki's for good.
async fn give_back(client: &Client, name: &str) -> Result<bool> {
    for _ in 0..CONFLICTS_MAX {
        let volume = client.get::<PersistentVolume>("", name).await?;
        let Some(former) = adoption::given_back(&volume) else {
            return Ok(data_node(&volume).is_none());
        };
        if Write::replace(&former).send(client).await? {
            return Ok(true);
        }
    }
    bail!("volume {name} keeps changing; run the command again with --cancel")
}

fn report(session: &Session, claim: &ObjectKey, volume: &PersistentVolume) -> Result<()> {
    let Some(node) = data_node(volume) else {
        let error = stored::<Activity>(volume, PROGRESS).and_then(|activity| activity.error);
        let reason = printable(error.as_deref().unwrap_or("the adoption was cancelled"));
        bail!("claim {claim} keeps its folder: {reason}");
    };
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let capacity = capacity.map_or("", |capacity| &capacity.0);
    session.output.line(&format!(
        "claim {claim} has a volume of Kontiki on node {node}, which holds at most {capacity}"
    ))?;
    let Some(Folder { node, path, .. }) = stored(volume, ADOPTED_FROM) else { return Ok(()) };
    let text = format!("{path} on node {node} is no longer used; delete it when you need no copy");
    session.output.line(&printable(&text))
}
