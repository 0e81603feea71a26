//! Restores the data of local volumes, for `kontiki restore` and `kontiki volume recover`.

use std::{slice, time::Duration};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kontiki_api::{
    Object, PodReferences,
    k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodSpec},
    replicated_volumes::{REPLICATE, room},
};
use kontiki_client::{ListOptions, ObjectKey, Patch};
use kontiki_command::{output::Output, render::age, session::Session};
use kontiki_json::json;
use kontiki_transfer::state::{LOST_BYTES, SOURCE, Saved, Source};
use kontiki_volumes::{
    objects::{self, annotation, ask_for_replication, choose_node, image_size},
    progress,
};
use tokio::time::timeout;

/// How long the leader has to replicate a volume that has its data. For half a minute it counts the
/// room of other new copies twice.
const CONVERSION_MAX: Duration = Duration::from_secs(45);

/// The nodes, and their local volumes.
pub(super) struct Storage {
    pub(super) nodes: Vec<Node>,
    pub(super) volumes: Vec<PersistentVolume>,
    pub(super) replicated: Vec<PersistentVolume>,
}

impl Storage {
    pub(super) async fn read(session: &Session) -> Result<Storage> {
        let nodes = session.client.list(&ListOptions::default()).await?.items;
        let mut all = session.client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
        all.retain(|volume| objects::data_node(volume).is_some());
        let (volumes, replicated) =
            all.into_iter().partition(|volume| objects::node_of(volume).is_some());
        Ok(Storage { nodes, volumes, replicated })
    }

    /// Lets a volume that is to be filled on `first` become replicated afterwards, or warns that it
    /// stays local.
    pub(super) fn replicate_if_possible(&self, volume: &mut PersistentVolume, first: &Node) {
        let size = image_size(volume);
        let takes_copy = |node: &Node| {
            node.name() != first.name()
                && room(node) >= Some(size)
                && objects::check_node(node, &[]).is_ok()
        };
        // The first node needs the room after the restore has used up to `size` of it.
        let has_room = room(first) >= Some(size.saturating_mul(2));
        if has_room && self.nodes.iter().any(takes_copy) {
            return ask_for_replication(volume, "true");
        }
        warn_of_local_volume(
            volume,
            &format!("{} or the other nodes can take no copy now", first.name()),
        );
    }

    /// Returns the local and the replicated volumes.
    pub(super) fn own_volumes(&self) -> impl Iterator<Item = &PersistentVolume> {
        self.volumes.iter().chain(&self.replicated)
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    /// Chooses the `required` node if set, otherwise the `preferred` node if `pods` can run there,
    /// otherwise any suitable node.
    pub(super) fn choose(
        &self,
        required: Option<&str>,
        preferred: &str,
        pods: &[Pod],
    ) -> Result<&Node> {
        let specs = pods.iter().filter_map(|pod| pod.spec.clone());
        let specs: Vec<PodSpec> = specs.map(|spec| PodSpec { node_name: None, ..spec }).collect();
        let only = |name: &str, specs: &[PodSpec]| {
            let node = self.node(name).with_context(|| format!("there is no node {name:?}"))?;
            choose_node(slice::from_ref(node), specs, &self.volumes, "")
        };
        match required {
            Some(name) => only(name, &[]).with_context(|| format!("cannot restore to {name}")),
            None => only(preferred, &specs)
                .or_else(|_| choose_node(&self.nodes, &specs, &self.volumes, "")),
        }
    }
}

/// Parses the backup reference in the volume's annotation `key`.
pub(super) fn source(volume: &PersistentVolume, key: &str) -> Option<Saved> {
    match objects::stored(volume, key)? {
        Source::Backup(saved) => Some(saved),
        _ => None,
    }
}

pub(super) fn node_of(volume: &PersistentVolume) -> &str {
    objects::node_of(volume).unwrap_or_default()
}

/// Returns the namespace and name of a volume's claim.
pub(super) fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    claim.namespace.as_deref().zip(claim.name.as_deref())
}

pub(super) fn uses(pod: &Pod, claim: &str) -> bool {
    PodReferences::for_volumes(pod).persistent_volume_claims.contains(claim)
}

pub(super) fn describe(node: &str, saved: &Saved) -> String {
    let now = Timestamp::now();
    let remark = if saved.time.duration_since(now).as_secs() > 1 {
        "which is in the future, so a clock is or was wrong".to_owned()
    } else {
        format!("{} old", age(saved.time.min(now), now))
    };
    format!("on {node} from the backup of {:.0}, {remark}", saved.time)
}

pub(super) async fn wait_for_data(session: &Session, name: &str) -> Result<()> {
    let is_filled = |volume: &PersistentVolume| annotation(volume, SOURCE).is_none();
    progress::follow(&session.client, name, is_filled).await?;
    let volume: PersistentVolume = session.client.get("", name).await?;
    ensure!(!volume.is_deleting(), "the volume {name} was deleted during its restore");
    warn_of_lost_data(&volume);
    if annotation(&volume, REPLICATE).is_some() {
        Box::pin(wait_for_conversion(session, &volume)).await?;
    }
    Ok(())
}

/// Takes the request back if the leader refuses it, because pods wait meanwhile. The volumes of one
/// restore may have counted on the same room.
async fn wait_for_conversion(session: &Session, volume: &PersistentVolume) -> Result<()> {
    let is_done = |volume: &PersistentVolume| annotation(volume, REPLICATE).is_none();
    let followed = progress::follow(&session.client, volume.name(), is_done);
    if let Ok(outcome) = timeout(CONVERSION_MAX, followed).await {
        return outcome;
    }
    let patch = json!({"metadata": {"uid": volume.uid(), "annotations": {REPLICATE: null}}});
    let key = ObjectKey::from_object(volume);
    let latest = session.client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await?.object;
    if objects::node_of(&latest).is_some() {
        warn_of_local_volume(&latest, "the leader has not replicated it; see its Events");
    }
    Ok(())
}

pub(super) fn warn_of_local_volume(volume: &PersistentVolume, reason: &str) {
    let (_, claim) = claim_of(volume).unwrap_or_default();
    Output.note(&format!(
        "Warning: the claim {claim} gets a local volume, because {reason}. Run `kontiki volume \
         replicate` for it later."
    ));
}

pub(super) fn warn_of_lost_data(volume: &PersistentVolume) {
    if let Some(bytes) = objects::stored::<u64>(volume, LOST_BYTES) {
        let name = volume.name();
        Output.note(&format!(
            "Warning: {bytes} bytes of {name} were damaged in the backup, and are zeros."
        ));
    }
}
