//! Finds the objects that a changed default of a new release would stop, before anything restarts.
//!
//! The command of the new release reads them from the old servers, and judges them by the code that
//! will serve them. Each remedy has to work while the old release still runs. An older command lacks
//! these checks, so a server on [`trial`](crate::trial) makes up for them.

mod metrics;
mod objects;
mod policies;
mod restrictions;
mod routes;
mod source_ranges;
#[cfg(test)]
mod tests;
mod workloads;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::LocalBoxFuture};
use kontiki_client::Client;
use kontiki_command::output::Output;

/// A change of behaviour, and the search for the objects that it stops.
struct Check {
    /// The release that brings the change.
    since: [u32; 3],
    /// The name by which `--accept` takes all its findings.
    name: &'static str,
    change: &'static str,
    find: for<'a> fn(&'a Client) -> LocalBoxFuture<'a, Result<BTreeSet<Finding>>>,
}

const CHECKS: &[Check] = &[
    Check {
        since: [0, 5, 0],
        name: "network-policies",
        change: "Network policies hold against the proxy of a pod's own node, and its label admits nothing else.",
        find: |client| policies::find(client).boxed_local(),
    },
    Check {
        since: [0, 5, 0],
        name: "restrictions",
        change: "A restriction for another Ingress controller closes its route.",
        find: |client| restrictions::find(client).boxed_local(),
    },
    Check {
        since: [0, 5, 0],
        name: "source-ranges",
        change: "The annotation for the source ranges of a load balancer is applied.",
        find: |client| source_ranges::find(client).boxed_local(),
    },
    Check {
        since: [0, 5, 0],
        name: "proxy-metrics",
        change: "Port 10256 serves no metrics.",
        find: |client| metrics::find(client).boxed_local(),
    },
];

/// The changes whose victims no object reveals, each with the release that brings it.
#[rustfmt::skip]
const NOTES: &[([u32; 3], &str)] = &[
    ([0, 5, 0], "Uploads without a length will be buffered: those of one address in up to half of what is free beyond 15 % of the disk. Larger ones are then streamed, and a full disk gives 503. If one must stream at once, give its Ingress or HTTPRoute the annotation kontiki.dev/proxy-request-buffering=off."),
    ([0, 5, 0], "In network policies, the label k8s-app=kontiki-ingress will admit only the proxy. Webhooks, aggregated APIs and pods in the host's network need an ipBlock with the nodes' addresses."),
    ([0, 5, 0], "Local volumes will stop growing shortly before their disk's eviction threshold, by default from 82.5 % full on. Make room on fuller nodes."),
    ([0, 5, 0], "A new stored object may have 1.5 MiB, as with etcd. Programs that create larger ones will get 413."),
    ([0, 5, 0], "If backups have a passphrase, every restore of a new one will need it. Make sure that you have it."),
    ([0, 5, 0], "Backups with a destination and a passphrase will take local volumes too. Give the destination room, or set backup-volumes: false."),
    ([0, 5, 0], "If a Prometheus outside the cluster scrapes port 10256, point it at port 10250."),
];

/// An object that would stop working.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    /// Its name for `--accept`, as in `ingress/shop/web`.
    object: String,
    problem: String,
    remedy: String,
}

/// Returns the numbers of a release, as of `0.4.0`.
pub(crate) fn release_numbers(release: &str) -> Vec<u32> {
    let parts = release.split(|letter: char| !letter.is_ascii_digit());
    parts.map_while(|part| part.parse().ok()).collect()
}

/// Returns the last release that brings a check.
pub(crate) fn newest() -> Vec<u32> {
    CHECKS.iter().map(|check| check.since.to_vec()).max().unwrap_or_default()
}

/// Fails if the upgrade from `release` would stop an object that is not `accepted`.
pub(super) async fn run(client: &Client, release: &[u32], accepted: &[String]) -> Result<()> {
    for (_, note) in NOTES.iter().filter(|(since, _)| release < &since[..]) {
        Output.note(note);
    }
    let lines = report(client, release, accepted).await?;
    lines.iter().for_each(|line| Output.note(line));
    ensure!(
        lines.is_empty(),
        "nothing was restarted, because the new release would stop the objects above; correct them, \
         or give their names or that of their group to --accept"
    );
    Ok(())
}

/// Returns the lines about the objects that are not accepted, grouped by check.
pub(crate) async fn report(
    client: &Client,
    release: &[u32],
    accepted: &[String],
) -> Result<Vec<String>> {
    let is_accepted = |name: &str| accepted.iter().any(|accepted| accepted.trim() == name);
    let mut lines = Vec::new();
    for check in
        CHECKS.iter().filter(|check| release < &check.since[..] && !is_accepted(check.name))
    {
        let name = check.name;
        let mut findings = (check.find)(client).await.with_context(|| {
            format!("nothing was restarted, because the check {name} has failed")
        })?;
        findings.retain(|finding| !is_accepted(&finding.object));
        if !findings.is_empty() {
            lines.push(format!("\n{name}: {}", check.change));
        }
        for Finding { object, problem, remedy } in findings {
            lines.push(format!("  {object}: {problem}\n    Remedy: {remedy}"));
        }
    }
    Ok(lines)
}
