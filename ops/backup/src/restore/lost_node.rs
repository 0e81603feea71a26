//! `kontiki volume recover`: fills the volumes of a lost node or disk from their last backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use futures::future::join_all;
use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
    local_volumes::SELECTED_NODE,
    replicated_volumes::REPLICATE,
};
use kontiki_client::{DeleteOptions, ListOptions, ObjectKey, Patch};
use kontiki_command::{
    object::is_true,
    output::Output,
    render::count,
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_json::json;
use kontiki_replication::Copies;
use kontiki_routes::paths::VOLUME_FILES_PATH;
use kontiki_transfer::Outcome;
use kontiki_transfer::state::{
    LAST_BACKUP, MOVE, Move, PROGRESS, Phase, RECOVERING_FROM, RESTORED_FROM, SOURCE, Saved, Source,
};
use kontiki_volumes::objects::{
    OUT_OF_SERVICE, annotation, forget_copies, is_out_of_service, place, stored,
};
use tokio::time::timeout;

use super::{
    contents::BackupContents,
    lost_copies::{self, refuse_copy},
    volumes::{self, Storage},
};

/// How long a node is waited for if it is asked only for a warning.
const ANSWER_MAX: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
pub struct Recover {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// The node that is gone for good, or has lost its disk
    #[arg(value_name = "NODE")]
    node: String,
    /// Node for the volumes [default: one on which their pods can run]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Take the data of this backup, by its name or time [default: the last one of each volume]
    #[arg(long, value_name = "BACKUP")]
    backup: Option<String>,
    /// Show how old the backups are, and change nothing
    #[arg(long)]
    dry_run: bool,
}

struct Recovery {
    session: Session,
    arguments: Recover,
    storage: Storage,
    contents: BackupContents,
    is_gone: bool,
    /// The nodes that were skipped, because they did not answer.
    silent: Vec<String>,
    filling: Vec<String>,
    failed: usize,
}

pub async fn recover(arguments: Recover) -> Result<ExitCode> {
    let session = arguments.connection.open()?;
    let storage = Storage::read(&session).await?;
    let is_gone = is_gone(storage.node(&arguments.node))?;
    let query = Vec::from_iter(arguments.backup.as_deref().map(|backup| ("backup", backup)));
    let contents = BackupContents::read(&session, &query).await?;
    let mut recovery = Recovery {
        session,
        arguments,
        storage,
        contents,
        is_gone,
        silent: Vec::new(),
        filling: Vec::new(),
        failed: 0,
    };
    let lost = Box::pin(recovery.lost_volumes()).await;
    let has_unfinished = recovery.resume_unfinished();
    if lost.is_empty() && !has_unfinished && recovery.failed == 0 {
        let node = &recovery.arguments.node;
        ensure!(
            recovery.storage.node(node).is_some(),
            "there is no node {node:?}, and no claim has its volume there; see `kontiki volume list`"
        );
        Output.line(&format!("No claim has lost its volume on {node}."))?;
    }
    for (namespace, volumes) in lost {
        if let Err(error) = Box::pin(recovery.recover_together(&namespace, volumes)).await {
            recovery.fail(&namespace, &error);
        }
    }
    for volume in &recovery.filling {
        volumes::wait_for_data(&recovery.session, volume).await?;
    }
    ensure!(recovery.failed == 0, "not all is recovered: {}", count(recovery.failed, "failure"));
    Ok(ExitCode::SUCCESS)
}

/// Whether a node is deleted or tainted out of service. Fails if it is merely not ready, because it
/// may still run the pods and have newer data than any backup.
fn is_gone(node: Option<&Node>) -> Result<bool> {
    let Some(node) = node else { return Ok(true) };
    let name = node.name();
    let is_out = is_out_of_service(node);
    ensure!(
        is_out || is_true(&node.to_value(), "Ready"),
        "{name} is not ready, and may come back with its data. If it is gone for good, run `kontiki \
         delete node {name}`, or give it the taint {OUT_OF_SERVICE}"
    );
    Ok(is_out)
}

/// Returns the backup to recover a volume from. `is_chosen` means that `contents` are those of the
/// backup named with `--backup`.
fn last_backup(
    volume: &PersistentVolume,
    contents: &BackupContents,
    is_chosen: bool,
) -> Result<Saved> {
    if let Some(text) = annotation(volume, MOVE) {
        let Move { from, phase, .. } = serde_json::from_str(text).context(MOVE)?;
        ensure!(
            phase != Phase::Switching,
            "its data is still on {from}; wait for its move to end. If both nodes are gone, run \
             `kontiki volume recover {from}` in a minute"
        );
    }
    let entry = contents.claims.iter().find(|entry| entry.volume == volume.name());
    let saved = entry.and_then(|entry| entry.saved.clone());
    if is_chosen {
        return saved.context("this backup has no data for it; name another with --backup");
    }
    // `RESTORED_FROM` is outdated once the volume has had its own backup. A catalog entry or the
    // `LAST_BACKUP` annotation shows that, even after the backup has expired. A lost catalog
    // may have been the only proof.
    let is_new =
        entry.is_none() && !contents.has_lost_catalog && annotation(volume, LAST_BACKUP).is_none();
    volumes::source(volume, SOURCE)
        .or(saved)
        .or_else(|| volumes::source(volume, RESTORED_FROM).filter(|_| is_new))
        .with_context(|| explain_missing(volume.name(), contents))
}

/// Says why a volume has no last backup. Only if nothing is in doubt may the claim be given up.
fn explain_missing(volume: &str, contents: &BackupContents) -> String {
    let remedy = "Name one of `kontiki backup list` with --backup";
    match contents.rivals.get(volume) {
        Some(rival) if contents.has_lost_catalog => format!(
            "its newest data may be in {rival}. Put the unavailable catalog back, or recover the \
             other volumes first, and then name a backup with --backup"
        ),
        Some(rival) => format!(
            "its newest data may be in {rival} or in the latest backup. Recover the other volumes \
             first, and then choose with --backup; --dry-run shows the age of the data"
        ),
        None if contents.has_lost_catalog => {
            format!(
                "its last backup is unknown while a catalog is unavailable. {remedy}; if none has \
                 the volume, repeat the `kontiki restore` that made it with `--only pvc/CLAIM \
                 --overwrite`, which gives up all writes since"
            )
        }
        None => format!(
            "it has no backup, or the backup that this cluster was restored from has expired. \
             {remedy}, or delete the claim to start with an empty volume"
        ),
    }
}

/// Fails if a volume that has no image on its running node may still get one.
fn refuse_busy(volume: &PersistentVolume) -> Result<()> {
    let name = volume.name();
    ensure!(
        annotation(volume, MOVE).is_none(),
        "it has no image here, but is being moved; see `kontiki volume list`. If the move is stuck, \
         copy {name}.img or {name}.moved from the other node to this one under another name, and \
         rename it to {name}.img once it is complete. If neither node has such a file, run \
         `kubectl annotate pv {name} {MOVE}-`, and then this again"
    );
    ensure!(
        annotation(volume, SOURCE).is_none() || volumes::source(volume, SOURCE).is_some(),
        "it has no image yet, and waits for a snapshot or another volume; see `kontiki volume list`"
    );
    Ok(())
}

/// Returns the name to show for a volume: the name of its claim, if it has a claim.
fn label(volume: &PersistentVolume) -> String {
    let claim = volumes::claim_of(volume).map(|(namespace, name)| format!("{namespace}/{name}"));
    claim.unwrap_or_else(|| volume.name().to_owned())
}

fn is_bound(volume: &PersistentVolume) -> bool {
    volume.to_value()["status"]["phase"] == "Bound"
}

/// Whether the volume has the reclaim policy `Retain` and is not being deleted.
fn is_retained(volume: &PersistentVolume) -> bool {
    !volume.is_deleting() && volume.to_value()["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

/// Returns the nodes for which the volume's unfinished recovery was requested.
fn former_nodes(volume: &PersistentVolume) -> BTreeSet<&str> {
    let nodes = annotation(volume, SOURCE).and(annotation(volume, RECOVERING_FROM));
    nodes.unwrap_or_default().split_terminator(',').collect()
}

impl Recovery {
    fn fail(&mut self, what: &str, error: &anyhow::Error) {
        Output.note(&format!("{what} failed: {error:#}"));
        self.failed += 1;
    }

    fn is_wanted(&self, volume: &PersistentVolume) -> bool {
        let (namespace, _) = volumes::claim_of(volume).unwrap_or_default();
        (is_bound(volume) || is_retained(volume))
            && (!self.session.namespace_given || self.session.namespace == namespace)
    }

    /// Includes the volumes that an earlier run has placed on other nodes, and that still lack
    /// their data. Returns whether there are any.
    fn resume_unfinished(&mut self) -> bool {
        let former = self.arguments.node.as_str();
        let unfinished = self.storage.volumes.iter().filter(|volume| {
            volumes::node_of(volume) != former
                && former_nodes(volume).contains(former)
                && self.is_wanted(volume)
        });
        let unfinished: Vec<PersistentVolume> = unfinished.cloned().collect();
        for volume in &unfinished {
            if let Err(error) = self.resume(volume) {
                self.fail(&label(volume), &error);
            }
        }
        !unfinished.is_empty()
    }

    fn resume(&mut self, volume: &PersistentVolume) -> Result<()> {
        let node = volumes::node_of(volume);
        let saved = last_backup(volume, &self.contents, self.arguments.backup.is_some())?;
        let is_same_request = volumes::source(volume, SOURCE).as_ref() == Some(&saved)
            && self.arguments.to.as_deref().is_none_or(|target| target == node);
        ensure!(
            is_same_request && !is_gone(self.storage.node(node))?,
            "it belongs to {node} now, and has no data yet; run `kontiki volume recover {node}` \
             with the same flags"
        );
        if !self.arguments.dry_run {
            self.filling.push(volume.name().to_owned());
        }
        let outcome = volumes::describe(node, &saved);
        Output.line(&format!("{} is still being restored {outcome}", label(volume)))
    }

    /// Returns the lost volumes by the namespace of their claims. Volumes without a claim have an
    /// empty key.
    async fn lost_volumes(&mut self) -> BTreeMap<String, Vec<PersistentVolume>> {
        let node = self.arguments.node.as_str();
        let mut lost = BTreeMap::<String, Vec<PersistentVolume>>::new();
        let mut failures = Vec::new();
        for volume in self.storage.volumes.iter().filter(|volume| volumes::node_of(volume) == node)
        {
            let (namespace, _) = volumes::claim_of(volume).unwrap_or_default();
            if !self.is_wanted(volume) {
                continue;
            }
            let found = if self.is_gone {
                Ok(Outcome::default())
            } else {
                self.inspect(node, volume).await
            };
            let missing = found.and_then(|found| {
                if found.size.is_none() && !self.is_gone {
                    refuse_copy(&found, node, volume)?;
                    refuse_busy(volume)?;
                }
                Ok(found.size.is_none())
            });
            match missing {
                Ok(true) => lost.entry(namespace.to_owned()).or_default().push(volume.clone()),
                Ok(false) => {}
                Err(error) => failures.push((label(volume), error)),
            }
        }
        for volume in self.storage.replicated.iter().filter(|volume| self.is_wanted(volume)) {
            let (namespace, _) = volumes::claim_of(volume).unwrap_or_default();
            match lost_copies::is_lost(&self.storage, volume, node) {
                Ok(true) => lost.entry(namespace.to_owned()).or_default().push(volume.clone()),
                Ok(false) => {}
                Err(error) => failures.push((label(volume), error)),
            }
        }
        for (name, error) in failures {
            self.fail(&name, &error);
        }
        lost
    }

    async fn inspect(&self, node: &str, volume: &PersistentVolume) -> Result<Outcome> {
        let uri = format!("{VOLUME_FILES_PATH}?node={node}&volume={}", volume.name());
        Ok(kontiki_json::from_value(self.session.get(&uri, Accept::Json).await?)?)
    }

    /// Recovers a namespace's lost volumes onto a single node, since a pod may need several of
    /// them.
    async fn recover_together(
        &mut self,
        namespace: &str,
        lost: Vec<PersistentVolume>,
    ) -> Result<()> {
        let claims = lost.iter().map(|volume| volumes::claim_of(volume).unwrap_or_default());
        let claims: Vec<&str> = claims.map(|(_, name)| name).collect();
        let options = ListOptions::namespace(namespace);
        let mut pods = self.session.client.list::<Pod>(&options).await?.items;
        pods.retain(|pod| claims.iter().any(|claim| volumes::uses(pod, claim)));
        let former = self.arguments.node.clone();
        self.storage = Storage::read(&self.session).await?;
        if self.is_gone {
            self.storage.nodes.retain(|node| node.name() != former);
        }
        // An interrupted run may have placed another volume of these pods.
        let placed = self.storage.volumes.iter().find(|volume| {
            let (within, claim) = volumes::claim_of(volume).unwrap_or_default();
            within == namespace
                && volumes::node_of(volume) != former
                && pods.iter().any(|pod| volumes::uses(pod, claim))
        });
        let preferred = placed.map_or(former.as_str(), volumes::node_of).to_owned();
        let node = self.choose_node(&preferred, &pods, &lost[0]).await?;
        for (volume, claim) in lost.iter().zip(claims) {
            let key = ObjectKey::new(namespace, claim);
            if let Err(error) = Box::pin(self.recover_one(volume, &node)).await {
                self.fail(&label(volume), &error);
            } else if !self.arguments.dry_run && node.name() != former && is_bound(volume) {
                self.redirect(&key, &node, &pods).await?;
            }
        }
        Ok(())
    }

    /// Chooses a target node that responds. The Ready condition is not enough, because it is stale
    /// just after a cluster restore.
    async fn choose_node(
        &mut self,
        preferred: &str,
        pods: &[Pod],
        volume: &PersistentVolume,
    ) -> Result<Node> {
        loop {
            let node = self.storage.choose(self.arguments.to.as_deref(), preferred, pods)?.clone();
            match self.inspect(node.name(), volume).await {
                Err(error) if self.arguments.to.is_none() => {
                    Output.note(&format!("Skipping {error:#}"));
                    self.silent.push(node.name().to_owned());
                    self.storage.nodes.retain(|other| other.name() != node.name());
                }
                answer => return answer.map(|_| node),
            }
        }
    }

    async fn recover_one(&mut self, volume: &PersistentVolume, node: &Node) -> Result<()> {
        let name = volume.name();
        let target = node.name();
        let saved = last_backup(volume, &self.contents, self.arguments.backup.is_some())?;
        let found = self.inspect(target, volume).await?;
        refuse_copy(&found, target, volume)?;
        ensure!(
            found.size.is_none(),
            "{target} already has a file {name}.img; move that away, or name another node with --to"
        );
        let outcome = volumes::describe(target, &saved);
        let claim = label(volume);
        self.warn_of_newer_backup(volume, &saved);
        let doubt = self.warn_of_other_files(volume).await;
        if self.arguments.dry_run {
            return Output.line(&format!("{claim} would be restored {outcome}"));
        }
        if volumes::node_of(volume) != target
            || volumes::source(volume, SOURCE).as_ref() != Some(&saved)
        {
            // The volume is read again, because failing backups keep updating its annotations. Only
            // a changed spec or move is a conflict.
            let current: PersistentVolume = self.session.client.get("", name).await?;
            ensure!(
                current.spec == volume.spec
                    && annotation(&current, MOVE) == annotation(volume, MOVE),
                "its volume has just changed; run this again"
            );
            let mut former = former_nodes(&current);
            former.insert(&self.arguments.node);
            let former = Vec::from_iter(former).join(",");
            let mut volume = current;
            let has_copies = Copies::of(&volume).is_some();
            if has_copies {
                forget_copies(&mut volume);
            }
            let was_asked = volume.metadata.annotations.get_or_insert_default().remove(REPLICATE);
            if has_copies || was_asked.is_some() {
                match doubt {
                    Some(reason) => volumes::warn_of_local_volume(&volume, &reason),
                    None => self.storage.replicate_if_possible(&mut volume, node),
                }
            }
            place(&mut volume, node)?;
            let annotations = volume.metadata.annotations.get_or_insert_default();
            annotations.retain(|key, _| key != MOVE && key != PROGRESS);
            annotations.insert(RECOVERING_FROM.to_owned(), former);
            annotations.insert(SOURCE.to_owned(), serde_json::to_string(&Source::Backup(saved))?);
            self.session.client.update(&volume).await?;
        }
        self.filling.push(name.to_owned());
        Output.line(&format!("{claim} is restored {outcome}"))
    }

    fn warn_of_newer_backup(&self, volume: &PersistentVolume, saved: &Saved) {
        let name = volume.name();
        let claim = label(volume);
        let entry = self.contents.claims.iter().find(|entry| entry.volume == name);
        let known = [entry.and_then(|entry| entry.saved.clone()), stored(volume, LAST_BACKUP)];
        if self.arguments.backup.is_none()
            && let Some(later) = known.iter().flatten().find(|other| other.time > saved.time)
        {
            Output.note(&format!(
                "Warning: {claim} has another backup with the later date {:.0}, in {}.",
                later.time, later.repository
            ));
        }
        if let Some(Move { from, phase: Phase::Cleaning, .. }) = stored(volume, MOVE) {
            Output
                .note(&format!("Warning: {from} may have newer data of {claim} in {name}.moved."));
        }
    }

    /// A restored cluster does not know where a volume went after the backup. Returns why the volume
    /// must not get a new copy by itself, which could overwrite such a file.
    async fn warn_of_other_files(&self, volume: &PersistentVolume) -> Option<String> {
        let name = volume.name();
        let claim = label(volume);
        let nodes = self.storage.nodes.iter().filter(|node| !is_out_of_service(node));
        let answers = nodes.map(|node| async move {
            let answer = timeout(ANSWER_MAX, self.inspect(node.name(), volume)).await;
            (node.name(), answer.ok().and_then(Result::ok))
        });
        let mut doubt = self.silent.first().map(|node| format!("node {node} does not answer"));
        for (node, answer) in join_all(answers).await {
            let file = match answer {
                Some(Outcome { has_copy: true, .. }) => format!("copies/{name}/data"),
                Some(Outcome { size: Some(_), .. }) => format!("{name}.img"),
                Some(_) => continue,
                None => {
                    doubt = Some(format!("node {node} does not answer, and may have newer data"));
                    continue;
                }
            };
            Output.note(&format!(
                "Warning: {node} has a file {file}, with newer data of {claim} if the volume \
                 went there after the backup. Keep that file."
            ));
            doubt = Some(format!(
                "a new copy could overwrite the file on {node}, unless you move that away"
            ));
        }
        doubt
    }

    /// Deletes the claim's pods on the former node, so that their controllers replace them, and
    /// sets the claim's selected node to `node`.
    async fn redirect(&self, claim: &ObjectKey, node: &Node, pods: &[Pod]) -> Result<()> {
        let client = &self.session.client;
        for pod in pods.iter().filter(|pod| volumes::uses(pod, &claim.name)) {
            let bound = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
            let options = DeleteOptions {
                uid: pod.metadata.uid.clone(),
                grace_period_seconds: self.is_gone.then_some(0),
                ..DeleteOptions::default()
            };
            if bound == Some(&self.arguments.node)
                && let Err(error) =
                    client.delete::<Pod>(&ObjectKey::from_object(pod), &options).await
                && !error.is_not_found()
                && !error.is_conflict()
            {
                return Err(error.into());
            }
        }
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node.name()}}});
        client.patch::<PersistentVolumeClaim>(claim, Patch::Merge(patch)).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_not_taken_for_lost() {
        assert!(is_gone(None).unwrap());
        for (ready, taint, expected) in [
            ("True", "a", Some(false)),
            ("Unknown", OUT_OF_SERVICE, Some(true)),
            ("Unknown", "a", None),
        ] {
            let node = Node::read(&json!({
                "spec": {"taints": [{"key": taint, "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }));
            assert_eq!(is_gone(Some(&node.unwrap())).ok(), expected, "{ready} {taint}");
        }
    }

    #[test]
    fn nobody_is_told_to_delete_a_claim_that_may_have_a_backup() {
        let rivals = [("doubted".to_owned(), "monday".to_owned())].into();
        let mut contents = BackupContents { rivals, ..BackupContents::default() };
        assert!(explain_missing("doubted", &contents).contains("may be in monday"));
        assert!(explain_missing("other", &contents).contains("delete the claim"));
        contents.has_lost_catalog = true;
        assert!(!explain_missing("other", &contents).contains("delete the claim"));
    }

    #[test]
    fn the_source_of_a_restore_is_not_taken_past_a_lost_catalog() {
        let time = jiff::Timestamp::UNIX_EPOCH;
        let saved = Saved { repository: "r".into(), snapshot: "s".into(), time, size: 1 };
        let source = serde_json::to_string(&Source::Backup(saved)).unwrap();
        let volume = json!({"metadata": {"annotations": {RESTORED_FROM: source}}});
        let volume = PersistentVolume::read(&volume).unwrap();
        for has_lost_catalog in [false, true] {
            let contents = BackupContents { has_lost_catalog, ..BackupContents::default() };
            assert_eq!(last_backup(&volume, &contents, false).is_err(), has_lost_catalog);
        }
    }

    #[test]
    fn volumes_without_a_backup_or_with_data_elsewhere_are_refused() {
        for (phase, expected) in [("Switching", "still on a"), ("Copying", "no backup")] {
            let state = json!({"from": "a", "to": "b", "phase": phase}).to_string();
            let volume =
                PersistentVolume::read(&json!({"metadata": {"annotations": {MOVE: state}}}));
            let error = last_backup(&volume.unwrap(), &BackupContents::default(), false)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
