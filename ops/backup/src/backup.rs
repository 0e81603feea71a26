//! `kontiki backup`: backups of the state and the volumes at the servers' destination.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use jiff::Timestamp;
use kontiki_client::client::escape;
use kontiki_command::{
    render::{age, columns, count, printable, some_of},
    session::{ConnectionArguments, Session},
};
use kontiki_routes::paths::{BACKUP_RUNS_PATH, BACKUPS_PATH};
use kontiki_volumes::progress;
use tokio::time::{Instant, sleep};

use crate::runs::{ClaimStatus, Job, Order, Overview, RunResult};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the command tolerates unreachable servers, and how long it waits without progress
/// before it prints a note.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const FIRST_SILENCE_MAX: Duration = Duration::from_secs(10);
const TOO_OLD: &str = "the server is too old: run `kontiki upgrade`";
const VOLUMES_OFF: &str = "The data of volumes is not backed up: see --backup-volumes.";

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Back up the cluster's state and its volumes, and wait for the result
    Now(Now),
    /// List the backups, and the last backup of each claim
    List(ConnectionArguments),
    /// Verify the backups
    Check(Check),
    /// Keep a backup and the data of its volumes until it is unpinned
    Pin(Pin),
    /// Let a pinned backup expire
    Unpin(Pin),
}

#[derive(Args, Debug)]
pub struct Now {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Keep this backup until it is unpinned
    #[arg(long)]
    pin: bool,
}

#[derive(Args, Debug)]
pub struct Check {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Download and verify all objects and data, not only the structure of the volumes' backups
    #[arg(long)]
    read_data: bool,
}

#[derive(Args, Debug)]
pub struct Pin {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// `latest`, the name of a backup, or a time such as 20260102T030405Z for the last one until then
    #[arg(value_name = "BACKUP")]
    backup: String,
}

pub async fn run(verb: Verb) -> Result<()> {
    let (Verb::Now(Now { connection, .. })
    | Verb::List(connection)
    | Verb::Check(Check { connection, .. })
    | Verb::Pin(Pin { connection, .. })
    | Verb::Unpin(Pin { connection, .. })) = &verb;
    let session = connection.open()?;
    ensure!(!session.namespace_given, "backups cover all namespaces: leave out --namespace");
    let order = |job| Order { id: rand::random(), job };
    let text = match &verb {
        Verb::Now(now) => {
            let order = order(Job::Backup);
            let mut overview = ask(&session, "", Some(order)).await?;
            if let Some(folder) = &overview.local_folder {
                session.output.note(&local_note(folder));
            }
            let left_out = std::mem::take(&mut overview.left_out);
            let mut result = follow(&session, order, overview).await?;
            if !left_out.is_empty() {
                result.failures.push(format!(
                    "the data of {} is saved only if all servers have a destination and \
                     --backup-passphrase-file; write `backup-volumes: false` if you need no such \
                     backups",
                    some_of(&left_out)
                ));
            }
            if let Some(why) = &result.unverified {
                session.output.note(&printable(&format!("The backup was not read back: {why}")));
            }
            let concluded = conclusion(&result);
            if now.pin && concluded.is_err() {
                session.output.note("The backup is not pinned.");
            }
            let mut text = concluded?;
            if now.pin {
                let name = result.name.context(TOO_OLD).context("the backup is not pinned")?;
                text +=
                    &pin(&session, Method::PUT, &name).await.context("the backup is not pinned")?;
            }
            text
        }
        Verb::List(_) => tables(&ask(&session, "?backups=true", None).await?, Timestamp::now()),
        Verb::Check(check) => {
            let job = if check.read_data { Job::CheckData } else { Job::Check };
            let order = order(job);
            let result = follow(&session, order, ask(&session, "", Some(order)).await?).await?;
            for skipped in &result.skipped {
                session.output.note(&printable(&format!("Not checked: {skipped}")));
            }
            conclusion(&result)?
        }
        Verb::Pin(arguments) => pin(&session, Method::PUT, &arguments.backup).await?,
        Verb::Unpin(arguments) => pin(&session, Method::DELETE, &arguments.backup).await?,
    };
    session.output.data(&printable(&text))
}

async fn pin(session: &Session, method: Method, backup: &str) -> Result<String> {
    let done = if method == Method::PUT { "is pinned" } else { "is no longer pinned" };
    let uri = format!("{BACKUP_RUNS_PATH}?backup={}", escape(backup));
    let name: String = match session.client.call(method, &uri, None).await {
        Err(error) if error.is_not_found() => bail!(TOO_OLD),
        reply => serde_json::from_slice(&reply?.body)?,
    };
    Ok(format!("{name} {done}.\n"))
}

async fn ask(session: &Session, query: &str, order: Option<Order>) -> Result<Overview> {
    let (method, body) = match order {
        Some(order) => (Method::POST, Some(("application/json", serde_json::to_vec(&order)?))),
        None => (Method::GET, None),
    };
    match session.client.call(method, &format!("{BACKUP_RUNS_PATH}{query}"), body).await {
        Err(error) if error.is_not_found() => bail!(TOO_OLD),
        reply => Ok(serde_json::from_slice(&reply?.body)?),
    }
}

/// Waits for the result of an order, to which `overview` is the reply.
async fn follow(session: &Session, order: Order, mut overview: Overview) -> Result<RunResult> {
    let mut answered = Instant::now();
    let mut noted = Instant::now();
    let mut patience = FIRST_SILENCE_MAX;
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
        if noted.elapsed() > patience {
            // The leader keeps retrying for minutes if the destination fails, but listing backups
            // reveals the error.
            match session.client.call(Method::GET, BACKUPS_PATH, None).await {
                Err(error) => session.output.note(&printable(&format!("Still waiting: {error}"))),
                Ok(_) if patience < SILENCE_MAX => {}
                Ok(_) => session
                    .output
                    .note("Waiting for the leader, which needs a destination of backups."),
            }
            patience = SILENCE_MAX;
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

fn local_note(folder: &str) -> String {
    format!(
        "Without --backup-dir or --backup-s3-bucket there are only the snapshots in {folder}, which \
         are lost with that disk."
    )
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
    let header = |titles: [&str; 5]| vec![titles.map(str::to_owned).to_vec()];
    let since =
        |time: Option<Timestamp>| time.map_or_else(|| "never".to_owned(), |time| age(time, now));
    let mut backups = header(["BACKUP", "AGE", "VOLUMES", "NAME", "NOTES"]);
    backups.extend(overview.backups.iter().map(|backup| {
        vec![
            label(backup.time),
            age(backup.time, now),
            backup.error.clone().unwrap_or_else(|| format!("{}/{}", backup.saved, backup.claims)),
            backup.name.clone(),
            backup.notes.join(", "),
        ]
    }));
    let mut backups = columns(&backups);
    if let Some(snapshot) = &overview.before_upgrade {
        backups = format!("{backups}\nLocal snapshot from before an upgrade: {snapshot}\n");
    }
    if let Some(folder) = &overview.local_folder {
        return format!("{backups}\n{}\n", local_note(folder));
    }
    if overview.read_only {
        return format!("{backups}\nThis cluster takes no backups: it has --backup-read-only.\n");
    }
    let verified = overview.verified.map(|time| format!("{} ago", age(time, now)));
    let backups =
        format!("{backups}\nState last verified: {}\n", verified.as_deref().unwrap_or("never"));
    let Some(statuses) = &overview.claims else {
        return format!("{backups}\n{VOLUMES_OFF}\n");
    };
    let mut claims = header(["CLAIM", "LAST BACKUP", "REPOSITORY", "LAST VERIFIED", "STATE"]);
    claims.extend(statuses.iter().map(|status| {
        vec![
            format!("{}/{}", status.namespace, status.claim),
            since(status.last.as_ref().map(|last| last.time)),
            status.last.as_ref().map(|last| last.repository.clone()).unwrap_or_default(),
            since(status.verified),
            status.activity.as_ref().map(progress::line).unwrap_or_default(),
        ]
    }));
    format!("{backups}\n{}", columns(&claims))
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
            let found =
                conclusion(&RunResult { backup, volumes, failures, ..RunResult::default() });
            assert_eq!(found.is_err(), failure.is_some(), "{expected}");
            let text = found.unwrap_or_else(|error| error.to_string());
            assert!(text.contains(expected), "{text}");
        }
    }
}
