//! `kontiki restore` and `kontiki volume recover`, which restore parts of a backup into the running
//! cluster.
//!
//! A server reads the backup. All writes use the caller's credentials and go through admission.

mod binding;
mod claims;
mod contents;
mod file;
mod lost_copies;
mod lost_node;
mod plan;
#[cfg(test)]
mod tests;
mod volumes;
mod writer;

use std::{collections::BTreeSet, path::Path, process::ExitCode};

use anyhow::{Context, Result, ensure};
use clap::Args;
use kontiki_api::{meta, names};
use kontiki_command::{
    output::Output,
    render::{count, qualified_name},
    session::{Catalogue, ConnectionArguments, Session},
};
use kontiki_json::Value;

pub use self::lost_node::{Recover, recover};
use self::{claims::Claims, contents::BackupContents, plan::Stage, writer::Writer};
use crate::{encrypted_keys::PassphraseArguments, server::select};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    #[command(flatten)]
    passphrase: PassphraseArguments,
    /// `latest`, the name of a backup, a time such as 20260102T030405Z for the last one until then, or
    /// the path of a file of `kontiki snapshot save`
    #[arg(value_name = "BACKUP")]
    backup: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug, Default)]
struct Options {
    /// Namespace to restore into [default: that of --namespace]
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Restore only this object; can be repeated
    #[arg(long, value_name = "KIND/NAME")]
    only: Vec<String>,
    /// Node for local volumes [default: their former node, if it can take them]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show what would be restored and how existing objects differ, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Replace existing objects, and the data of claims that no pod uses
    #[arg(long)]
    overwrite: bool,
    /// Give an empty volume to a claim whose data is not in the backup
    #[arg(long)]
    allow_empty: bool,
}

pub async fn run(arguments: Arguments) -> Result<ExitCode> {
    let session = arguments.connection.open()?;
    ensure!(session.namespace_given, "name the namespace to restore with --namespace");
    for name in arguments.options.to.iter().chain([&session.namespace]) {
        ensure!(names::dns1123_label(name).is_empty(), "{name:?} is not a valid namespace");
    }
    let contents = Box::pin(read(&session, &arguments)).await?;
    Output.line(&format!("Namespace {} in {}:", session.namespace, contents.name))?;
    let restored = Box::pin(restore(&session, &contents, &arguments.options)).await?;
    for volume in &restored.filling {
        volumes::wait_for_data(&session, volume).await?;
    }
    if !restored.kept.is_empty() {
        let claims = restored.kept.join(", ");
        Output.line(&format!("Claims that keep their present data: {claims}."))?;
    }
    let is_dry = arguments.options.dry_run;
    Output.line(if is_dry { "Nothing was changed." } else { "The restore is complete." })?;
    Ok(ExitCode::SUCCESS)
}

async fn read(session: &Session, arguments: &Arguments) -> Result<BackupContents> {
    let backup = arguments.backup.as_str();
    let takes_single_objects = !arguments.options.only.is_empty();
    // A file that happens to be called `latest` must not override the selector `latest`.
    if !select::is_selector(backup) {
        let path = Path::new(backup);
        ensure!(
            path.is_file(),
            "{backup:?} is not `latest`, a time such as 20260102T030405Z, a backup's name, or a file"
        );
        let passphrase = arguments.passphrase.read()?;
        return file::read(session, path, passphrase.as_deref(), takes_single_objects).await;
    }
    BackupContents::of_namespace(session, backup, takes_single_objects).await
}

#[derive(Debug, Default)]
struct Restored {
    /// The PersistentVolumes that still wait for their data.
    filling: Vec<String>,
    /// The existing claims that were left as they are, including any data written since the backup.
    kept: Vec<String>,
}

/// Restores the selected objects and claims in dependency order, and prints each outcome.
async fn restore(
    session: &Session,
    contents: &BackupContents,
    options: &Options,
) -> Result<Restored> {
    if options.node.is_some() {
        volumes::Storage::read(session).await?.choose(options.node.as_deref(), "", &[])?;
    }
    let mut catalogue = session.catalogue().await?;
    let versions = contents.objects.iter().filter_map(|object| object["apiVersion"].as_str());
    for version in versions.collect::<BTreeSet<_>>() {
        catalogue.include(session, version).await?;
    }
    let only = options.only.iter().map(|word| find_named(&catalogue, contents, word));
    let plan = plan::plan(&contents.objects, &only.collect::<Result<Vec<_>>>()?);
    for (object, why) in plan.skipped {
        Output.line(&format!("{} skipped: {why}", qualified_name(object)))?;
    }
    check_for_accidents(contents, &plan.objects, &session.namespace, options)?;
    let namespace = options.to.as_deref().unwrap_or(&session.namespace);
    let own =
        contents.objects_of_kind("Namespace").next().context("the backup has no such namespace")?;
    let writer = Writer::open(session, catalogue, options, own, namespace).await?;
    let mut claims = Claims::new(&writer, contents);
    let mut failed = 0;
    let mut obstacle = None;
    for object in &plan.objects {
        let name = qualified_name(object);
        let stage = Stage::for_object(object);
        if let Some(why) = obstacle
            && stage >= Stage::Workloads
            && !options.dry_run
        {
            Output.line(&format!("{name} skipped: {why}"))?;
            continue;
        }
        let outcome = match plan::kind(object) {
            plan::CLAIM => Box::pin(claims.restore(object)).await,
            _ => writer.restore(object).await,
        };
        match outcome {
            Ok(outcome) => Output.line(&format!("{name} {outcome}"))?,
            Err(error) => {
                Output.note(&format!("{name} failed: {error:#}"));
                failed += 1;
                obstacle = obstacle.or(why_workloads_wait(object));
            }
        }
    }
    for object in &plan.objects {
        if let Err(error) = writer.reconnect(object).await {
            Output.note(&format!("{} lacks its owners: {error:#}", qualified_name(object)));
            failed += 1;
        }
    }
    ensure!(failed == 0, "{} failed; remove the cause and run this again", count(failed, "object"));
    Ok(if options.dry_run { Restored::default() } else { claims.restored })
}

/// Returns the reason why no workload may start without this object, if there is one.
fn why_workloads_wait(failed: &Value) -> Option<&'static str> {
    match (Stage::for_object(failed), plan::kind(failed)) {
        // Controllers would replace the missing data with empty claims and new passwords.
        (Stage::Data, _) => Some("data that it may need is missing"),
        (Stage::Settings, "LimitRange" | "NetworkPolicy") => {
            Some("a policy that may restrict it is missing")
        }
        _ => None,
    }
}

/// Checks for signs that the backup was taken after the data loss, as the newest one often is: a
/// claim that was recreated or is missing. A recreated claim is an error if the backup was chosen
/// as `latest`. All other findings are printed as notes.
fn check_for_accidents(
    contents: &BackupContents,
    wanted: &[&Value],
    namespace: &str,
    options: &Options,
) -> Result<()> {
    const REMEDY: &str = "`kontiki backup list` marks its last backup";
    for claim in wanted.iter().filter(|object| plan::kind(object) == plan::CLAIM) {
        let Some(former) = contents.predecessor_of(claim) else { continue };
        let finding = format!(
            "{} was deleted and made again before this backup. The former claim was last saved at \
             {:.0}, and {REMEDY}",
            qualified_name(claim),
            former.time
        );
        ensure!(
            !contents.is_latest,
            "{finding}. Restore that one, or name {} in place of `latest` for the present claim",
            contents.name
        );
        Output.note(&format!("{finding}."));
    }
    if options.only.is_empty() {
        let entries = contents.claims.iter().filter(|entry| entry.namespace == namespace);
        let mut gone: BTreeSet<&str> = entries.map(|entry| entry.claim.as_str()).collect();
        gone.retain(|name| {
            !contents.objects_of_kind(plan::CLAIM).any(|claim| meta::name(claim) == *name)
        });
        for name in gone {
            Output.note(&format!("The claim {name} was deleted before this backup; {REMEDY}."));
        }
    }
    Ok(())
}

fn find_named<'a>(
    catalogue: &Catalogue,
    contents: &'a BackupContents,
    word: &str,
) -> Result<&'a Value> {
    let (kind, name) =
        word.split_once('/').with_context(|| format!("--only {word:?} must be KIND/NAME"))?;
    let resources = catalogue.named(kind)?;
    let found = contents.objects.iter().find(|object| {
        let is_of =
            |group: &str, kind: &str| plan::group(object) == group && object["kind"] == kind;
        meta::name(object) == name
            && resources
                .iter()
                .any(|resource| resource.namespaced && is_of(&resource.group, &resource.kind))
    });
    found.with_context(|| format!("the namespace has no {word} in this backup"))
}
