//! With WireGuard as the pod network, the copies' traffic takes the tunnel.

use anyhow::{Result, ensure};

use super::{
    faults::{Fault, Harm},
    ledger::Ledger,
    survive, wait_until_healed,
};
use crate::{
    cluster::{Cluster, kontiki},
    lan,
};

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let writer = wait_until_healed(cluster)?;
    let ledger = Ledger::open(cluster, writer)?;
    lan::count_copy_traffic()?;
    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, writer)?;
        ensure!(lan::counted("plain")? > 0, "the count misses the copies' traffic");
        // The command is retried, because its own timeout runs on this machine's faster clock.
        cluster.wait("the nodes have changed to WireGuard", || kontiki("pod-network wireguard"))?;
        ledger.wait_for_rows(cluster, wait_until_healed(cluster)?)
    })?;

    lan::count_copy_traffic()?;
    let cut = Fault::first_with(|harm| matches!(harm, Harm::LinkCut), wait_until_healed(cluster)?);
    survive(cluster, &ledger, &cut)?;
    let [plain, tunnelled] = [lan::counted("plain")?, lan::counted("tunnelled")?];
    ensure!(plain == 0 && tunnelled > 0, "{plain} packets were plain, and {tunnelled} tunnelled");
    cluster.progress.log(&format!("{tunnelled} packets were tunnelled, and none was plain"));
    Ok(())
}
