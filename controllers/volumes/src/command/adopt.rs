//! `kontiki volume adopt`: a folder of a node, as local-path makes them, becomes a local volume.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use k8s_openapi::api::{
    batch::v1::CronJob,
    core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod},
};
use kontiki_api::{
    Object,
    import::{RECORD_NAME, RECORD_NAMESPACE},
};
use kontiki_client::{Client, ListOptions, ObjectKey};
use kontiki_command::session::{ConnectionArguments, Session};
use kontiki_transfer::state::{ADOPTED_FROM, Activity, Folder, PROGRESS, size_text};
use tokio::{sync::watch, time::timeout};

use super::{
    CONFLICTS_MAX, bound_volume,
    copies::{self, users},
};
use crate::{
    adoption::{self, Adoption, checks, is_under_way},
    moves::pods::{self, Replacement},
    objects::{data_node, stored},
    progress,
    writes::Write,
};

/// The command gives up this much later than the leader, which knows the reason better.
const LEADER_HEAD_START: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub struct Adopt {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the PersistentVolumeClaim
    claim: String,
    /// Go on although pods have no controller, get an fsGroup, or write the folder as a hostPath
    #[arg(long, conflicts_with = "cancel")]
    force: bool,
    /// Also adopt a folder without files
    #[arg(long, conflicts_with = "cancel")]
    allow_empty: bool,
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
        if let Err(error) = Box::pin(self.await_copy(&session, &key, name)).await
            && give_back(client, name).await?
        {
            return Err(error.context(format!("claim {key} keeps its folder")));
        }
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
            "the move has not ended, and going back needs the folder; first run `kontiki \
             import finish`"
        );
        let mut owners = claim.metadata.owner_references.iter().flatten();
        ensure!(
            !owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true)),
            "its claim is deleted with its pod"
        );
        ensure!(!claim.is_deleting(), "its claim is being deleted");
        let nodes = client.list::<Node>(&ListOptions::default()).await?.items;
        let adopted = adoption::adopted(volume, &nodes, self.allow_empty, jiff::Timestamp::now())?;
        let folder: Folder = stored(&adopted, ADOPTED_FROM).context("it has no folder")?;
        let node =
            nodes.iter().find(|node| node.name() == folder.node).context("it has no node")?;
        let mut others = client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
        others.retain(|other| other.name() != volume.name());
        checks::no_other_volume(&folder, node, &others)?;
        let users = users(client, &ObjectKey::from_object(claim)).await?;
        let mut hazards = Vec::new();
        if !self.force {
            let fields = format!(
                "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName={}",
                folder.node
            );
            let neighbours = client.list::<Pod>(&ListOptions::default().fields(&fields)).await?;
            let writers =
                neighbours.items.chunks(1).map(|pod| checks::no_other_writer(&folder, pod));
            hazards.extend(writers.filter_map(Result::err));
            let cron_jobs = client.list::<CronJob>(&ListOptions::default()).await?.items;
            let scheduled =
                cron_jobs.iter().map(|one| checks::no_scheduled_writer(&folder, node, one));
            hazards.extend(scheduled.filter_map(Result::err));
            hazards.extend(checks::no_new_group(&folder, &users).err());
        }
        for pod in users.chunks(1) {
            let checked =
                pods::check_replaceable(client, pod, self.force, Replacement::OnTheSameNode);
            hazards.extend(checked.await.err());
        }
        // One --force accepts all of them, so the user has to see all of them first.
        let reasons: Vec<String> = hazards.iter().map(|hazard| format!("{hazard:#}")).collect();
        ensure!(reasons.is_empty(), "{}", reasons.join("\n"));
        let is_written = Write::replace(&adopted).send(client).await?;
        ensure!(is_written, "it has just changed; run the command again");
        Ok(())
    }

    async fn await_copy(&self, session: &Session, claim: &ObjectKey, name: &str) -> Result<()> {
        let client = &session.client;
        let pods = client.list::<Pod>(&ListOptions::namespace(&claim.namespace)).await?.items;
        let limit = adoption::silence_max(&claim.name, &pods) + LEADER_HEAD_START;
        // A node that reports progress has found the folder, and room for its copy.
        follow(client, name, limit, |volume| !is_under_way(volume) || copied(volume).is_some())
            .await?;
        self.evict(session, claim, name).await?;
        follow(client, name, limit, |volume| !is_under_way(volume)).await
    }

    /// Evicts the pods that may still have the folder.
    async fn evict(&self, session: &Session, claim: &ObjectKey, name: &str) -> Result<()> {
        let users = users(&session.client, claim).await?;
        // Once the copy has begun, all pods are replacements that wait for it or use it.
        let volume = session.client.get::<PersistentVolume>("", name).await?;
        if !is_under_way(&volume) || copied(&volume).is_some_and(|bytes| bytes > 0) {
            return Ok(());
        }
        pods::check_replaceable(&session.client, &users, self.force, Replacement::OnTheSameNode)
            .await?;
        copies::evict_checked(session, &users).await
    }
}

/// Prints the progress until the volume `is_done`, and fails if it does not change for `limit`.
async fn follow(
    client: &Client,
    name: &str,
    limit: Duration,
    is_done: fn(&PersistentVolume) -> bool,
) -> Result<()> {
    let (versions, mut changes) = watch::channel(None);
    let following = progress::follow(client, name, |volume| {
        let version = &volume.metadata.resource_version;
        versions.send_if_modified(|known| std::mem::replace(known, version.clone()) != *version);
        is_done(volume)
    });
    let silence = async { while let Ok(Ok(())) = timeout(limit, changes.changed()).await {} };
    tokio::select! { biased;
        outcome = following => outcome,
        () = silence => bail!("nothing has happened for {limit:?}; the leader may be busy with other copies"),
    }
}

/// Returns the bytes that the node has copied, if it is at work and has counted them.
fn copied(volume: &PersistentVolume) -> Option<u64> {
    let activity = stored::<Activity>(volume, PROGRESS)?;
    (activity.error.is_none() && !activity.progress.is_counting()).then_some(activity.progress.done)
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
        let reason = error.as_deref().unwrap_or("the adoption was cancelled");
        bail!("claim {claim} keeps its folder: {reason}");
    };
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let capacity = capacity.map_or("", |capacity| &capacity.0);
    session.output.line(&format!(
        "claim {claim} has a volume of Kontiki on node {node}, which holds at most {capacity}"
    ))?;
    let Some(adoption) = stored::<Adoption>(volume, ADOPTED_FROM) else { return Ok(()) };
    let Folder { node, path, .. } = adoption.folder;
    let amount = adoption.copied_bytes.map_or("the files".to_owned(), size_text);
    session.output.line(&format!(
        "copied {amount} from {path} on node {node}; delete that folder once you have checked the data"
    ))?;
    session.output.line("Back up the cluster now: older backups and exports name the old folder.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;

    #[tokio::test(start_paused = true)]
    async fn the_command_does_not_wait_for_ever() {
        let fake = Fake::new();
        let outcome = follow(&fake.client(), "v", Duration::from_secs(5), |_| false).await;
        assert!(outcome.unwrap_err().to_string().contains("nothing has happened for 5s"));
    }
}
