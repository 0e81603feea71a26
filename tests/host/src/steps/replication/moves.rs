//! Copies move to other nodes, and a volume that has lost both nodes comes back from its backup.

use anyhow::{Result, ensure};

use super::{
    ensure_holders,
    faults::{self, Fault, Harm, Role},
    join,
    ledger::Ledger,
    wait_until_equal, wait_until_healed,
};
use crate::{
    cluster::{Cluster, ensure_ready, get, kontiki, kubectl},
    guest::{Guest, SPARE},
    process,
};

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let first = roles.writer;
    let second = roles.guest(Role::Standby);
    join(cluster, SPARE)?;
    let ledger = Ledger::open(cluster, first)?;
    let drain = format!("drain {} --ignore-daemonsets --move-volumes", first.name);
    let move_to = |guest: Guest| format!("volume move data-db-0 {}", guest.name);
    for (command, wanted) in [
        (drain, [second, SPARE]),
        (move_to(first), [first, second]),
        (move_to(SPARE), [SPARE, first]),
    ] {
        ledger.under_writes(|| {
            cluster.progress.output(&kontiki(&command)?);
            ensure_holders(wanted)?;
            ledger.wait_for_rows(cluster, wanted[0])
        })?;
        kubectl(&format!("uncordon {}", first.name))?;
        wait_until_healed(cluster)?;
    }
    ledger.verify(cluster, SPARE)?;
    wait_until_equal(cluster, SPARE)?;
    recover(cluster, &roles, &ledger)
}

/// Loses the spare guest and the first one, which have the copies.
fn recover(cluster: &Cluster, roles: &Fault, ledger: &Ledger) -> Result<()> {
    let first = roles.writer.name;
    let survivor = roles.guest(Role::Standby);
    kontiki("backup now")?;
    roles.inflict(cluster, Harm::PowerCut(Role::Writer))?;
    process::kill(SPARE.name)?;
    kubectl(&format!("delete node {}", SPARE.name))?;
    kubectl(&format!("taint node {first} {OUT_OF_SERVICE}"))?;
    cluster.progress.output(&kontiki(&format!("volume recover {}", SPARE.name))?);
    ledger.verify(cluster, survivor)?;

    faults::heal(cluster)?;
    kubectl(&format!("taint node {first} {OUT_OF_SERVICE}-"))?;
    // The returning node still has its files, of another history.
    cluster.wait("the node is back", || {
        let node = get(&format!("nodes/{first}"))?;
        ensure!(node["spec"]["taints"][0].is_null(), "it has {}", node["spec"]);
        ensure_ready(&node)
    })?;
    cluster.progress.output(&kontiki("volume replicate data-db-0")?);
    let writer = wait_until_healed(cluster)?;
    ledger.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}
