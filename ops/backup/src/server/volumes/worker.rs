//! What backups and checks of volumes use during one term.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kontiki_client::{EventRecorder, EventType, Regarding};
use kontiki_repository::Repository;
use kontiki_transfer::state::Entry;
use kontiki_volumes::Context;

use super::hooks::Hooks;
use crate::server::{contents::Contents, destination::Destination, metrics};

pub(super) struct Worker {
    pub(super) cx: Context,
    pub(super) began: Timestamp,
    pub(super) contents: Arc<Contents>,
    pub(super) destination: Arc<Destination>,
    pub(super) events: EventRecorder,
    pub(super) hooks: Hooks,
}

impl Worker {
    pub(super) fn passphrase(&self) -> Result<String> {
        self.contents.passphrase()?.context("backups of volumes need --backup-passphrase-file")
    }

    pub(super) async fn open(&self, path: &str) -> Result<Option<Repository>> {
        let passphrase = self.passphrase()?;
        Repository::open(self.destination.clone(), path, &passphrase).await
    }

    /// Counts and logs a failure, and records an Event for the claim.
    pub(super) async fn alert(&self, entry: &Entry, reason: &str, message: &str) {
        let Entry { namespace, claim, .. } = entry;
        metrics::VOLUME_FAILURES.inc();
        tracing::warn!("backup of claim {namespace}/{claim}: {message}");
        if let Ok(claim) = self.cx.client.get::<PersistentVolumeClaim>(namespace, claim).await {
            self.events.record(Regarding::object(&claim), EventType::Warning, reason, message);
        }
    }
}
