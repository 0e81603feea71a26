//! Retries the accesses that a failing disk has refused, and frees commands that wait for them.

use std::time::Duration;

use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_kubelet_drbd::{Layers, Resource};
use kontiki_replication::{Access, Device};
use tokio::{task::JoinHandle, time::Instant};

use super::blocking;
use crate::{Error, replicated::observer::Observation};

pub(super) struct Repairs {
    /// The last retry, which hangs as long as the disk does.
    retry: Option<JoinHandle<()>>,
    retry_at: Instant,
    backoff: Backoff,
    /// Whether the layers may let errors reach DRBD.
    passes_errors: bool,
}

impl Repairs {
    pub(super) fn new() -> Repairs {
        Repairs {
            retry: None,
            retry_at: Instant::now(),
            backoff: Backoff::new(Duration::from_secs(1), Duration::from_secs(30)),
            // An earlier kubelet may have ended at any moment.
            passes_errors: true,
        }
    }

    pub(super) async fn run(
        &mut self,
        resource: &Resource,
        seen: &Observation,
        device: &Device,
        has_command: bool,
    ) -> Result<(), Error> {
        // A command that waits for the disk keeps the host's lock of generic netlink, and so stops
        // all other volumes. Errors do no harm to a copy without a peer and a pod.
        let is_alone = seen.status.avoids_peer() && device.access == Access::Closed;
        if has_command && device.is_stalled && is_alone {
            return self.pass_errors(resource).await;
        }
        if self.passes_errors && !has_command {
            let layers = resource.layers.clone();
            blocking(move || layers.iter().try_for_each(Layers::hold_errors)).await?;
            self.passes_errors = false;
        }
        if seen.activities.iter().all(|activity| !activity.has_failed && !activity.is_busy) {
            self.backoff.reset();
        }
        let all = resource.layers.iter().zip(seen.activities);
        let failed = all.filter(|(_, activity)| activity.has_failed);
        let failed: Vec<Layers> = failed.map(|(layers, _)| layers.clone()).collect();
        let is_due = self.retry.as_ref().is_none_or(JoinHandle::is_finished)
            && Instant::now() >= self.retry_at;
        if is_due && !failed.is_empty() && seen.status.has_disk() {
            if self.backoff.failures() == 0 {
                tracing::warn!(resource = resource.name, "the disk of a copy refuses accesses");
            }
            self.retry_at = Instant::now() + self.backoff.next_delay();
            self.retry = Some(tokio::task::spawn_blocking(move || {
                for error in failed.iter().filter_map(|layers| layers.retry().err()) {
                    tracing::debug!("{}", error_chain(&error));
                }
            }));
        }
        Ok(())
    }

    /// Lets errors pass until no command runs any more.
    pub(super) async fn pass_errors(&mut self, resource: &Resource) -> Result<(), Error> {
        self.passes_errors = true;
        let resource = resource.clone();
        blocking(move || resource.pass_errors()).await
    }
}
