//! Renews the Lease of a paused node in place of its kubelet.
//!
//! That kubelet is stopped with k3s, or knows only the API server of its own host, as kubeadm sets it
//! up. The remaining controllers would take the node for lost, and its pods out of their Services.

use std::{fs::File, time::Duration};

use anyhow::{Context, Result};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kontiki_api::meta;
use kontiki_client::{ObjectKey, Patch};
use kontiki_json::json;

use crate::{
    connection::{NodeAccess, Responder},
    journal::Entries,
    old::Installation,
    server::takeover::LEASES,
    steps, systemd,
};

/// The hidden subcommand of `kontiki import` that calls [`keep`].
pub(crate) const VERB: &str = "keep-lease";
const LOCK: &str = "/run/kontiki-import-lease.lock";
const INTERVAL: Duration = Duration::from_secs(2);
const RENEWAL_MAX: Duration = Duration::from_secs(5);
/// A kubelet that works renews its Lease every ten seconds.
const OVERDUE: SignedDuration = SignedDuration::from_secs(12);

pub(super) fn keep_in_background(old: &Installation) -> Result<()> {
    // Nobody would see this failure in the other process.
    NodeAccess::load(&old.kubelet_kubeconfig)?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args(["import", VERB]);
    systemd::spawn_detached(command).map(drop).context("cannot keep the node's Lease")
}

/// Returns once the host is resumed or taken over. Until then its pods run, and the cluster may go
/// back to the old controllers.
pub(crate) async fn keep() -> Result<()> {
    // `pause` may run several times. The wait is for a process that has just seen a `resume`.
    let lock = &File::create(LOCK)?;
    steps::until(INTERVAL, "another process keeps the Lease", || async { Ok(lock.try_lock()?) })
        .await?;
    let access = NodeAccess::load(&Installation::find()?.kubelet_kubeconfig)?;
    let credentials = access.credentials();
    loop {
        let entries = Entries::read()?;
        if !entries.is_paused || entries.takeover.is_some_and(|takeover| takeover.is_claimed) {
            return Ok(());
        }
        let answering = credentials.find(&entries.other_api_servers, Responder::OldApiServer).await;
        if !answering.is_empty() {
            // The next round tries again.
            let _ = tokio::time::timeout(RENEWAL_MAX, renew(&access, &answering)).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether the last renewal was made here. A kubelet never sets the time of acquisition.
pub(crate) fn is_kept(lease: &Lease) -> bool {
    lease.spec.as_ref().is_some_and(|spec| spec.acquire_time == spec.renew_time)
}

async fn renew(access: &NodeAccess, servers: &[String]) -> Result<()> {
    let client = access.credentials().client(servers)?;
    let lease = client.get::<Lease>(LEASES, &access.name).await?;
    let renewed = lease.spec.and_then(|spec| spec.renew_time);
    let now = Timestamp::now();
    if renewed.is_none_or(|renewed| now.duration_since(renewed.0) > OVERDUE) {
        let time = meta::micro_time(now);
        let renewal = Patch::Merge(json!({"spec": {"acquireTime": time, "renewTime": time}}));
        client.patch::<Lease>(&ObjectKey::new(LEASES, &access.name), renewal).await?;
    }
    Ok(())
}
