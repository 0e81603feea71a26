//! `kontiki backup`: backups of the state and the volumes at the servers' destination.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use jiff::Timestamp;
use kontiki_command::{
    render::{age, columns, count, printable},
    session::{ConnectionArguments, Session},
};
use kontiki_routes::paths::BACKUP_RUNS_PATH;
use kontiki_volumes::progress;
use tokio::time::{Instant, sleep};

use crate::runs::{ClaimStatus, Job, Order, Overview, RunResult};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long servers may be unreachable, and a run may show no progress without a note.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const VOLUMES_OFF: &str = "The data of volumes is not backed up: see --backup-volumes.";

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Back up the cluster's state and its volumes, and wait for the result
    Now(ConnectionArguments),
    /// List the backups, and the last backup of each claim
    List(ConnectionArguments),
    /// Verify the backups of volumes
    Check(Check),
}

#[derive(Args, Debug)]
pub struct Check {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Download and verify all data, not only the structure
    #[arg(long)]
    read_data: bool,
}

pub async fn run(verb: Verb) -> Result<()> {
    let (connection, job) = match verb {
        Verb::Now(connection) => (connection, Some(Job::Backup)),
        Verb::List(connection) => (connection, None),
        Verb::Check(Check { connection, read_data }) => {
            (connection, Some(if read_data { Job::CheckData } else { Job::Check }))
        }
    };
    let session = connection.open()?;
    ensure!(!session.namespace_given, "backups cover all namespaces: leave out --namespace");
    let text = match job {
        Some(job) => conclusion(&follow(&session, Order { id: rand::random(), job }).await?)?,
        None => tables(&ask(&session, "?backups=true", None).await?, Timestamp::now()),
    };
    session.output.data(&printable(&text))
}

async fn ask(session: &Session, query: &str, order: Option<Order>) -> Result<Overview> {
    let (method, body) = match order {
        Some(order) => (Method::POST, Some(("application/json", serde_json::to_vec(&order)?))),
        None => (Method::GET, None),
    };
    match session.client.call(method, &format!("{BACKUP_RUNS_PATH}{query}"), body).await {
        Err(error) if error.is_not_found() => bail!("the server is too old: run `kontiki upgrade`"),
        reply => Ok(serde_json::from_slice(&reply?.body)?),
    }
}

async fn follow(session: &Session, order: Order) -> Result<RunResult> {
    let mut overview = ask(session, "", Some(order)).await?;
    let (mut answered, mut noted) = (Instant::now(), Instant::now());
    let mut shown = BTreeSet::new();
    loop {
        let run = overview.runs.iter().find(|run| run.order == order);
        let run = run.context("the result is no longer known: see `kontiki backup list`")?;
        if let Some(result) = &run.result {
            return Ok(result.clone());
        }
        let lines: BTreeSet<_> = overview.claims.iter().flatten().filter_map(at_work).collect();
        for line in lines.difference(&shown) {
            session.output.note(&printable(line));
            noted = Instant::now();
        }
        shown = lines;
        if noted.elapsed() > SILENCE_MAX {
            session.output.note("Waiting for the leader, which needs a destination of backups.");
            noted = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
        match ask(session, "", None).await {
            Ok(next) => (overview, answered) = (next, Instant::now()),
            Err(_) if answered.elapsed() < SILENCE_MAX => {}
            Err(error) => return Err(error.context("cannot follow the work, which goes on")),
        }
    }
}

fn at_work(status: &ClaimStatus) -> Option<String> {
    let activity = status.activity.as_ref().filter(|activity| activity.error.is_none())?;
    Some(format!("{}/{}: {}", status.namespace, status.claim, progress::line(activity)))
}

fn label(time: Timestamp) -> String {
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
}

fn conclusion(result: &RunResult) -> Result<String> {
    let failures = printable(&result.failures.join("; "));
    let Some(time) = result.backup.map(label) else {
        ensure!(failures.is_empty(), "{failures}");
        let checked = count(result.volumes.unwrap_or_default(), "volume");
        return Ok(format!("No errors in the backups of {checked}.\n"));
    };
    ensure!(failures.is_empty(), "backup {time} has the state, but not all volumes: {failures}");
    let volumes = match result.volumes {
        Some(number) => format!("Saved the cluster's state and {}.", count(number, "volume")),
        None => VOLUMES_OFF.to_owned(),
    };
    Ok(format!("{volumes}\nBackup {time} is complete.\n"))
}

fn tables(overview: &Overview, now: Timestamp) -> String {
    let header = |titles: [&str; 4]| vec![titles.map(str::to_owned).to_vec()];
    let mut backups = header(["BACKUP", "AGE", "VOLUMES", "NAME"]);
    backups.extend(overview.backups.iter().map(|one| {
        let volumes = one.error.clone().unwrap_or_else(|| format!("{}/{}", one.saved, one.claims));
        vec![label(one.time), age(one.time, now), volumes, one.name.clone()]
    }));
    let Some(statuses) = &overview.claims else {
        return format!("{}\n{VOLUMES_OFF}\n", columns(&backups));
    };
    let mut claims = header(["CLAIM", "LAST BACKUP", "REPOSITORY", "STATE"]);
    claims.extend(statuses.iter().map(|one| {
        vec![
            format!("{}/{}", one.namespace, one.claim),
            one.last.as_ref().map_or_else(|| "never".to_owned(), |last| age(last.time, now)),
            one.last.as_ref().map(|last| last.repository.clone()).unwrap_or_default(),
            one.activity.as_ref().map(progress::line).unwrap_or_default(),
        ]
    }));
    format!("{}\n{}", columns(&backups), columns(&claims))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_failures_succeeds() {
        let taken = Some(Timestamp::UNIX_EPOCH);
        for (backup, volumes, failure, expected) in [
            (taken, Some(2), None, "2 volumes.\nBackup 19700101T000000Z is complete.\n"),
            (taken, None, None, "see --backup-volumes"),
            (taken, Some(1), Some("shop/db: full"), "not all volumes: shop/db: full"),
            (None, Some(1), None, "No errors in the backups of 1 volume."),
            (None, None, Some("no quorum"), "no quorum"),
        ] {
            let failures = failure.map(str::to_owned).into_iter().collect();
            let found = conclusion(&RunResult { backup, volumes, failures });
            assert_eq!(found.is_err(), failure.is_some(), "{expected}");
            let text = found.unwrap_or_else(|error| error.to_string());
            assert!(text.contains(expected), "{text}");
        }
    }
}
