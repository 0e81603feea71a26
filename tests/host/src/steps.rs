//! The steps, in their order. Those up to `removal` need `install`, and most need `application`.

mod application;
mod containerd;
mod drbd;
mod fencing;
mod installation;
mod isolation;
mod network;
mod replication;
mod restarts;

use anyhow::{Context, Result};

use crate::{cluster::Cluster, guest};

type Step = (&'static str, fn(&Cluster) -> Result<()>);

pub(crate) const STEPS: &[Step] = &[
    ("install", installation::install),
    ("application", application::deploy),
    ("limits", isolation::limits),
    ("user-namespace", isolation::user_namespace),
    ("join", installation::join),
    ("wireguard", network::wireguard),
    ("networkd", network::networkd),
    ("firewalld", network::firewalld),
    ("restart", restarts::restart),
    ("reboot", restarts::reboot),
    ("power-cut", restarts::power_cut),
    ("upgrade", restarts::upgrade),
    ("containerd", containerd::outside),
    ("removal", installation::remove),
    // These steps come last, because NFS and DRBD leave traces in the guests.
    ("fencing", fencing::check),
    ("drbd", drbd::check),
    ("replication", replication::check),
    ("replication-commands", replication::commands::check),
    ("replication-leftovers", replication::leftovers::check),
    ("replication-upkeep", replication::upkeep::check),
    ("replication-rebuild", replication::rebuild::check),
    ("replication-data", replication::data::check),
    ("replication-restore", replication::restore::check),
    ("replication-moves", replication::moves::check),
    ("replication-siblings", replication::siblings::check),
    ("replication-wireguard", replication::wireguard::check),
    ("replication-removal", replication::removal::check),
    ("replication-tutorial", replication::tutorial::check),
];

/// Runs the chosen steps, or all, until one fails.
pub(crate) fn run(cluster: &Cluster, chosen: &[String]) -> Result<()> {
    let is_chosen = |step: &&Step| chosen.is_empty() || chosen.iter().any(|name| name == step.0);
    for (name, step) in STEPS.iter().filter(is_chosen) {
        cluster.progress.heading(name);
        guest::running().try_for_each(guest::Guest::set_clock)?;
        let outcome = step(cluster).with_context(|| format!("the step {name} failed"));
        let shown = guest::running().try_for_each(|guest| {
            guest.new_warnings().map(|lines| cluster.progress.output(&lines.join("\n")))
        });
        outcome.and(shown)?;
        cluster.progress.log("passed");
    }
    Ok(())
}
