//! Restores the data of local volumes, for `kontiki restore` and `kontiki volume recover`.

use std::slice;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kontiki_api::{
    Object, PodReferences,
    k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodSpec},
    replicated_volumes::room,
};
use kontiki_client::ListOptions;
use kontiki_command::{output::Output, render::age, session::Session};
use kontiki_transfer::state::{LOST_BYTES, SOURCE, Saved, Source};
use kontiki_volumes::{
    objects::{self, annotation, choose_node},
    progress,
};

/// The nodes, and their local volumes.
pub(super) struct Storage {
    pub(super) nodes: Vec<Node>,
    pub(super) volumes: Vec<PersistentVolume>,
    replicated: Vec<PersistentVolume>,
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

    /// Returns whether this node and another one can take the copies of a volume now. The first
    /// needs the room after the restore has used up to `size` of it.
    pub(super) fn can_replicate(&self, first: &Node, size: u64) -> bool {
        let takes_copy = |node: &Node| {
            node.name() != first.name()
                && room(node) >= Some(size)
                && objects::check_node(node, &[]).is_ok()
        };
        room(first) >= Some(size.saturating_mul(2)) && self.nodes.iter().any(takes_copy)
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
    Ok(())
}

pub(super) fn warn_of_lost_data(volume: &PersistentVolume) {
    if let Some(bytes) = objects::stored::<u64>(volume, LOST_BYTES) {
        let name = volume.name();
        Output.note(&format!(
            "Warning: {bytes} bytes of {name} were damaged in the backup, and are zeros."
        ));
    }
}
