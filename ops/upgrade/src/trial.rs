//! Keeps a new server out of service until the changed defaults of its release are checked.
//!
//! The command of an earlier release does not know the checks, and a rollback installs that command
//! again. So the server runs those that its order does not cover, before its controllers and its node
//! start. It accepts no finding: that is left to the new command.

use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use k8s_openapi::api::core::v1::Secret;
use kontiki_base::CancellationToken;
use kontiki_client::Client;
use tokio::{runtime::Handle, task::spawn_blocking};

use crate::{
    binaries,
    command::preflight,
    orders::retry,
    process::Process,
    wire::{self, Action, Order},
};

fn on_trial() -> Option<&'static Process> {
    Process::current().filter(|process| process.is_on_trial())
}

/// Waits until this server may start its controllers and its node. Needs [`crate::server::start`].
pub async fn admitted() {
    if let Some(process) = on_trial() {
        process.admitted.cancelled().await;
    }
}

/// Returns whether this server may serve. Otherwise it goes back to the old binary, or is stopping.
pub(crate) async fn admit(client: &Client, shutdown: CancellationToken) -> bool {
    let Some(process) = on_trial() else { return true };
    let client = client.clone();
    // The checks are not `Send`, and asking the old binary for its release blocks.
    let decide = move || {
        let own = process.binaries.next();
        let old_release = || binaries::release(&process.binaries.previous());
        let checking = Box::pin(check(&client, old_release, &own));
        match Handle::current().block_on(shutdown.run_until_cancelled(checking)) {
            Some(Ok(())) => process.admitted.cancel(),
            Some(Err(error)) => {
                tracing::warn!("going back to the old binary: {error:#}");
                process.give_up(&format!("{error:#}"));
            }
            None => {}
        }
    };
    spawn_blocking(decide).await.is_ok() && process.admitted.is_cancelled()
}

/// Fails if a check that the command has not run finds an object. `own` is the path of this binary.
pub(crate) async fn check(
    client: &Client,
    old_release: impl FnOnce() -> Result<String>,
    own: &Path,
) -> Result<()> {
    let key = wire::secret();
    let secret = retry(|| client.find::<Secret>(&key.namespace, &key.name)).await?;
    let checked = match secret.as_ref().and_then(Order::from_secret) {
        Some(Order { action: Action::Restart { checked, .. }, .. }) => checked,
        _ => Vec::new(),
    };
    if checked >= preflight::newest() {
        return Ok(());
    }
    let since = checked.max(preflight::release_numbers(&old_release()?));
    let remedy = format!("run the new release's command on that host: `{} upgrade`", own.display());
    let lines = preflight::report(client, &since, &[]).await;
    let lines = lines.map_err(|error| {
        anyhow!("it cannot check its changed defaults ({}); {remedy}", error.root_cause())
    })?;
    ensure!(lines.is_empty(), "its changed defaults would stop objects of this cluster; {remedy}");
    Ok(())
}
