//! `kontiki volume move` and `kontiki volume list`. The leader does the moving, so the command can
//! be interrupted.

mod adopt;
mod copies;
mod move_copies;
mod promote;
mod replicate;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::Object;
use kontiki_client::{Client, ListOptions, ObjectKey, Patch};
use kontiki_command::{
    render,
    session::{ConnectionArguments, Session},
};
use kontiki_json::json;
use kontiki_replication::{Copies, Move as CopyMove, Unpaired};
use kontiki_transfer::state::{self, Activity, LAST_BACKUP, MOVE, PROGRESS, Phase, SOURCE, Saved};

pub use self::{adopt::Adopt, promote::Promote, replicate::Replicate};
use crate::{
    objects::{self, annotation, node_of, stored},
    progress,
};

const CONFLICTS_MAX: u32 = 8;

#[derive(Args, Debug)]
pub struct Move {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the PersistentVolumeClaim
    claim: String,
    /// Name of the node that gets its volume
    #[arg(required_unless_present = "cancel")]
    node: Option<String>,
    /// Also evict pods without a controller, which nothing replaces
    #[arg(long, conflicts_with = "cancel")]
    force: bool,
    /// Give up a move that is under way
    #[arg(long)]
    cancel: bool,
}

impl Move {
    pub async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let client = &session.client;
        let (claim, volume) = bound_volume(&session, &self.claim).await?;
        let key = ObjectKey::from_object(&claim);
        let mut owners = claim.metadata.owner_references.iter().flatten();
        ensure!(
            !owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true)),
            "claim {key} is deleted with its pod, so its volume cannot move"
        );
        if Copies::of(&volume).is_some() {
            let target = self.node.as_deref().filter(|_| !self.cancel);
            return Box::pin(move_copies::run(&session, &key, volume, target, self.force)).await;
        }
        let name = volume.name().to_owned();
        let asked = self.ask(client, &key, &name).await?;
        // The leader refuses to cancel by taking the flag back.
        let is_refused = |current: state::Move| {
            self.cancel && !current.cancel && current.phase == Phase::Switching
        };
        progress::follow(client, &name, |volume| stored(volume, MOVE).is_none_or(is_refused))
            .await?;
        let volume = client.get::<PersistentVolume>("", &name).await?;
        let node = node_of(&volume).unwrap_or_default();
        if self.cancel {
            ensure!(
                !stored(&volume, MOVE).is_some_and(is_refused),
                "claim {key} cannot move back, because node {node} may have newer data. The move \
                 ends when that node runs. If it is lost for good, delete its Node and cancel again"
            );
            ensure!(
                asked.is_none_or(|asked| asked.from == node),
                "claim {key} has moved to node {node} already"
            );
        } else if self.node.as_deref() != Some(node) {
            let error = stored::<Activity>(&volume, PROGRESS).and_then(|activity| activity.error);
            let reason = error.as_deref().unwrap_or("the move was cancelled");
            bail!("claim {key} stays on node {node}: {reason}");
        }
        session.output.line(&format!("claim {key} is on node {node}"))
    }

    async fn ask(
        &self,
        client: &Client,
        claim: &ObjectKey,
        name: &str,
    ) -> Result<Option<state::Move>> {
        for _ in 0..CONFLICTS_MAX {
            let volume = client.get::<PersistentVolume>("", name).await?;
            let is_bound = objects::claim_of(&volume).as_ref() == Some(claim);
            ensure!(is_bound, "claim {claim} is not bound to volume {name}");
            let wanted = self.wanted(&volume)?;
            let text = wanted.as_ref().map(serde_json::to_string).transpose()?;
            let patch = Patch::Merge(json!({"metadata": {
                "resourceVersion": volume.metadata.resource_version,
                "annotations": {MOVE: text, PROGRESS: null},
            }}));
            match client.patch::<PersistentVolume>(&ObjectKey::new("", name), patch).await {
                Ok(_) => return Ok(wanted),
                Err(error) if error.is_conflict() => {}
                Err(error) => return Err(error.into()),
            }
        }
        bail!("volume {name} keeps changing; run the command again")
    }

    fn wanted(&self, volume: &PersistentVolume) -> Result<Option<state::Move>> {
        let name = volume.name();
        let to = self.node.as_deref().unwrap_or_default();
        let from = node_of(volume).with_context(|| {
            format!("volume {name} is not one of Kontiki's local volumes, and cannot move")
        })?;
        let Some(mut current) = stored::<state::Move>(volume, MOVE) else {
            return Ok(
                (!self.cancel && from != to).then(|| state::Move::request(from, to, self.force))
            );
        };
        ensure!(
            self.cancel || current.to == to,
            "volume {name} is moving to another node: wait for that, or use --cancel"
        );
        current.cancel |= self.cancel && current.phase != Phase::Cleaning;
        Ok(Some(current))
    }
}

/// Returns the claim that an argument names, and the volume that is bound to it, unless that has a
/// damaged record.
async fn bound_volume(
    session: &Session,
    argument: &str,
) -> Result<(PersistentVolumeClaim, PersistentVolume)> {
    let client = &session.client;
    let name = argument.trim_start_matches("pvc/").trim_start_matches("persistentvolumeclaim/");
    let claim = client.get::<PersistentVolumeClaim>(&session.namespace, name).await?;
    let key = ObjectKey::from_object(&claim);
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
    let name = name.with_context(|| format!("claim {key} has no volume yet"))?;
    let volume = client.get::<PersistentVolume>("", &name).await?;
    let is_bound = objects::claim_of(&volume).as_ref() == Some(&key);
    ensure!(is_bound, "claim {key} is not bound to volume {name}");
    if let Some(damaged @ Unpaired::Damaged) = Unpaired::of(&volume) {
        bail!("volume {name}: {}; {}", damaged.problem(), damaged.remedy());
    }
    Ok((claim, volume))
}

#[derive(Args, Debug)]
pub struct List {
    #[command(flatten)]
    connection: ConnectionArguments,
}

impl List {
    pub async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let volumes = session.client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
        let mut rows: Vec<Vec<String>> = volumes.iter().filter_map(row).collect();
        rows.retain(|row| !session.namespace_given || row[0] == session.namespace);
        rows.sort();
        let head = ["NAMESPACE", "CLAIM", "VOLUME", "NODE", "CAPACITY", "BACKUP", "STATE"];
        rows.insert(0, head.map(str::to_owned).into());
        session.output.line(render::columns(&rows).trim_end())
    }
}

fn row(volume: &PersistentVolume) -> Option<Vec<String>> {
    let claim = objects::claim_of(volume).unwrap_or_else(|| ObjectKey::new("<none>", "<none>"));
    let capacity = volume.spec.as_ref()?.capacity.as_ref()?.get("storage")?.0.clone();
    let backup = stored::<Saved>(volume, LAST_BACKUP)
        .map_or("<none>".to_owned(), |saved| render::age(saved.time, Timestamp::now()));
    let state = match stored::<Activity>(volume, PROGRESS) {
        Some(activity) => progress::line(&activity),
        None if annotation(volume, MOVE).is_some() || CopyMove::is_under_way(volume) => {
            "Moving".to_owned()
        }
        None if annotation(volume, SOURCE).is_some() => "Waiting for its data".to_owned(),
        None => volume.status.clone().and_then(|status| status.phase).unwrap_or_default(),
    };
    let name = volume.name().to_owned();
    let (node, problem) = match (Copies::of(volume), Unpaired::of(volume)) {
        (Some(copies), _) => (format!("{},{}", copies.writer, copies.standby), copies.problem()),
        (None, Some(unpaired)) => {
            (node_of(volume).unwrap_or("<unknown>").to_owned(), Some(unpaired.problem().to_owned()))
        }
        (None, None) => (node_of(volume)?.to_owned(), None),
    };
    let state = problem.map(|problem| format!("{state}, but {problem}")).unwrap_or(state);
    Some(vec![claim.namespace, claim.name, name, node, capacity, backup, state])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_with_a_damaged_record_is_listed() {
        let volume = serde_json::json!({
            "metadata": {"name": "pvc-1", "annotations": {
                "pv.kubernetes.io/provisioned-by": "kontiki.dev/replicated",
                "kontiki.dev/replication": "{",
            }},
            "spec": {"capacity": {"storage": "1Gi"}, "claimRef": {"namespace": "a", "name": "b"}},
            "status": {"phase": "Bound"},
        });
        let cells = row(&serde_json::from_value(volume).unwrap()).unwrap();
        assert_eq!(
            cells.join("|"),
            "a|b|pvc-1|<unknown>|1Gi|<none>|Bound, but the record of its copies is damaged"
        );
    }
}
