//! The state of a move in its PersistentVolume, and the conditional writes that change it.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::Object;
use kontiki_client::Client;
use kontiki_transfer::state::{MOVE, Move, PROGRESS, Phase};

use crate::{context::Context, objects};

pub(super) const ACTIVITY: &str = "move";
const CONFLICTS_MAX: u32 = 8;

#[derive(Clone)]
pub(super) struct Moving {
    pub(super) volume: PersistentVolume,
    pub(super) state: Move,
    /// Whether the move is stored in the volume. This is initially false for a volume that moves
    /// only because it shares a pod with a requested volume.
    pub(super) is_recorded: bool,
}

pub(super) fn state(volume: &PersistentVolume) -> Option<Move> {
    objects::node_of(volume).and_then(|_| objects::stored(volume, MOVE))
}

impl Moving {
    pub(super) fn read(volume: &PersistentVolume) -> Option<Moving> {
        state(volume).map(|state| Moving { volume: volume.clone(), state, is_recorded: true })
    }

    pub(super) fn name(&self) -> &str {
        self.volume.name()
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.state.cancel || self.state.phase == Phase::Returning || self.volume.is_deleting()
    }

    /// Whether the switch may have begun before the store was restored. If the move has ended
    /// since, the target has the newest data.
    pub(super) fn is_restored(&self, cx: &Context) -> bool {
        self.state.phase != Phase::Copying && self.state.generation != (cx.generation)()
    }

    pub(super) async fn enter(
        &mut self,
        client: &Client,
        phase: Phase,
        node: Option<&Node>,
    ) -> Result<()> {
        self.write(client, Move { phase, ..self.state.clone() }, node).await
    }

    /// Records a state, and in the same write places the volume on `node`.
    pub(super) async fn write(
        &mut self,
        client: &Client,
        state: Move,
        node: Option<&Node>,
    ) -> Result<()> {
        if !self.is_recorded || state != self.state {
            self.volume = self.swap(client, Some(&state), node).await?;
            self.state = state;
            self.is_recorded = true;
        }
        Ok(())
    }

    pub(super) async fn end(&mut self, client: &Client) -> Result<()> {
        self.swap(client, None, None).await?;
        self.is_recorded = false;
        Ok(())
    }

    /// Replaces the stored state. Fails if another writer has changed the move or the node.
    async fn swap(
        &self,
        client: &Client,
        next: Option<&Move>,
        node: Option<&Node>,
    ) -> Result<PersistentVolume> {
        let mut conflicts = 0;
        loop {
            let mut volume = client.get::<PersistentVolume>("", self.name()).await?;
            let is_same = volume.uid() == self.volume.uid()
                && objects::node_of(&volume) == objects::node_of(&self.volume)
                && state(&volume) == state(&self.volume);
            ensure!(is_same, "the move of volume {} was changed meanwhile", self.name());
            if let Some(node) = node {
                objects::place(&mut volume, node)?;
            }
            let annotations = volume.metadata.annotations.get_or_insert_default();
            match next {
                Some(next) => annotations.insert(MOVE.to_owned(), serde_json::to_string(next)?),
                None => annotations.remove(MOVE),
            };
            // A move that is given up keeps its reason, unless that has been repaired.
            let is_repaired = next.is_none() && self.state.keeps_original;
            if self.state.phase == Phase::Cleaning || is_repaired {
                annotations.remove(PROGRESS);
            }
            match client.update(&volume).await {
                Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
                written => return Ok(written?.object),
            }
        }
    }
}
