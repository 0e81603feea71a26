//! Deletes the volume data of expired backups: first the catalogs, then the data that no catalog
//! names. So every remaining catalog can be restored after an interruption.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_base::tasks::OnDrop;
use kontiki_repository::{Objects, Reading};
use kontiki_transfer::state::{Catalog, SOURCE, Saved, Source};
use kontiki_volumes::objects::stored;
use tokio::{sync::Mutex, time::Instant};

use super::{check, ledger::Current, saves::Saves, worker::Worker};
use crate::server::{
    catalog, claims,
    destination::Destination,
    directory::PARTIAL,
    inventory::{Inventory, cataloged_key, pin_key},
    metrics,
    name::Name,
};

/// The time between prunes. A prune reads the chunk list of every restic snapshot, which is too
/// expensive to do for each backup.
const PRUNE_INTERVAL: Duration = Duration::from_hours(6);

/// The ids of restic snapshots, by repository.
type Snapshots = BTreeMap<String, BTreeSet<String>>;

/// Runs one clean-up per backup, as soon as its volumes are saved or the next backup is taken.
pub(super) async fn run(worker: &Worker, saves: &Saves<'_>) {
    // Only the leader keeps the gauge current.
    let _clear = OnDrop(|| metrics::LOST_CATALOGS.set(0));
    let mut new_backups = worker.ledger.new_backups();
    let mut pruned = BTreeMap::new();
    new_backups.mark_changed();
    while new_backups.changed().await.is_ok() {
        let Some(current) = worker.ledger.current() else { continue };
        let mut next_backup = new_backups.clone();
        tokio::select! { biased;
            _ = saves.settled(&current) => {}
            _ = next_backup.changed() => {}
        }
        if let Err(error) = Box::pin(clean_up(worker, &mut pruned)).await {
            metrics::VOLUME_FAILURES.inc();
            tracing::warn!("cannot delete old backups of volumes: {error:#}");
        }
    }
}

async fn clean_up(worker: &Worker, pruned: &mut BTreeMap<String, Instant>) -> Result<()> {
    let _turn = worker.maintenance.lock().await;
    let newest = worker.ledger.current().context("no backup is current")?.name;
    // The files are listed first. A backup that wrote a listed file then either still has its
    // repository locked, or appears in the catalogs that are read next, so the file cannot look
    // unused.
    let files = Objects::list(&*worker.destination, &catalog::repositories(newest)).await?;
    let in_use = worker.repositories.in_use();
    let current = worker.ledger.current().context("no backup is current")?;
    let mut restoring = Vec::new();
    for volume in worker.cx.client.list::<PersistentVolume>(&claims::local_volumes()).await?.items {
        if let Some(Source::Backup(saved)) = stored(&volume, SOURCE) {
            restoring.push(saved);
        }
    }
    let files: BTreeSet<String> = files.into_iter().map(|(key, _)| key).collect();
    let writing = worker.ledger.writing();
    let needed =
        delete_unused(&worker.destination, writing, &current, &files, &in_use, &restoring).await?;

    pruned.retain(|_, time| time.elapsed() < PRUNE_INTERVAL);
    // Pruning continues after an error, so that one damaged repository does not block the others.
    let mut outcome = Ok(());
    for (path, snapshots) in &needed {
        if !snapshots.is_empty()
            && !pruned.contains_key(path)
            && !worker.repositories.is_damaged(path)
        {
            pruned.insert(path.clone(), Instant::now());
            let is_whole =
                snapshots.iter().all(|id| files.contains(&format!("{path}/snapshots/{id}")));
            outcome =
                outcome.and(Box::pin(prune(worker, &current, path, snapshots, is_whole)).await);
        }
    }
    outcome
}

/// Deletes expired catalogs and unreferenced files in the generation of `current`, and returns the
/// remaining restic snapshots. Deletes nothing if an unexpired catalog of that generation is
/// unreadable. While a backup has lost its catalog, all data stays.
async fn delete_unused(
    destination: &Destination,
    writing: &Mutex<()>,
    current: &Current,
    files: &BTreeSet<String>,
    in_use: &BTreeSet<String>,
    restoring: &[Saved],
) -> Result<Snapshots> {
    let newest = current.name;
    let inventory = Inventory::read(destination).await?;
    let mut needed = Snapshots::new();
    let mut outdated = Snapshots::new();
    add(&mut needed, restoring.iter().chain(saved_in(&current.catalog)));
    for unfinished in current.catalog.claims.iter().filter_map(|entry| entry.unfinished.clone()) {
        needed.entry(unfinished).or_default();
    }
    let mut expired = Vec::new();
    let lost_catalogs =
        inventory.lost_catalogs().filter(|name| name.has_origin_of(&newest)).count();
    metrics::LOST_CATALOGS.set(i64::try_from(lost_catalogs)?);
    // Later generations are included, because a restored cluster uses this cluster's restic
    // snapshots until it has its own.
    for &name in inventory.catalogs.iter().filter(|name| name.cluster == newest.cluster) {
        if name.generation < newest.generation {
            continue;
        }
        let is_expired = name.precedes(&newest) && !describes_a_backup(&inventory, name);
        match catalog::read(destination, name).await {
            Ok(Some(catalog)) if is_expired => add(&mut outdated, saved_in(&catalog)),
            Ok(Some(catalog)) => add(&mut needed, saved_in(&catalog)),
            Ok(None) => {}
            Err(error)
                if error.is::<catalog::Invalid>()
                    && (is_expired || !name.has_origin_of(&newest)) => {}
            Err(error) => return Err(error),
        }
        expired.extend(is_expired.then_some(name));
    }
    // An incomplete list must not make all data look unused.
    anyhow::ensure!(
        files.is_empty() || inventory.catalogs.contains(&newest),
        "the catalog of {newest} is missing"
    );
    let own = catalog::repositories(newest);
    needed.retain(|path, _| path.starts_with(&own));

    for &name in &inventory.cataloged {
        if name.precedes(&newest) && !inventory.has_backup(name) {
            if inventory.pins.contains(&name) {
                destination.remove(&pin_key(name)).await?;
            }
            destination.remove(&cataloged_key(name)).await?;
        }
    }
    for name in expired {
        // An upload that began with this backup may just be recording its result in the catalog.
        let _writing = writing.lock().await;
        // The leftovers of interrupted writes of the catalog are deleted too.
        let key = catalog::key(name);
        for (found, _) in Objects::list(destination, &key).await? {
            if found == key || found.ends_with(PARTIAL) {
                destination.remove(&found).await?;
            }
        }
    }
    // A lost catalog may have named any snapshot: catalogs inherit earlier ones, and overlapping
    // backups share a later one.
    if lost_catalogs > 0 {
        return Ok(needed);
    }
    for key in files.iter().filter(|key| is_unused(key, &needed, &outdated, in_use)) {
        destination.remove(key).await?;
    }
    Ok(needed)
}

fn saved_in(catalog: &Catalog) -> impl Iterator<Item = &Saved> {
    catalog.entries().filter_map(|entry| entry.saved.as_ref())
}

fn add<'a>(snapshots: &mut Snapshots, all: impl Iterator<Item = &'a Saved>) {
    for saved in all {
        snapshots.entry(saved.repository.clone()).or_default().insert(saved.snapshot.clone());
    }
}

/// Whether a remaining backup uses this catalog. A backup without its own catalog uses the nearest
/// earlier one.
fn describes_a_backup(inventory: &Inventory, catalog: Name) -> bool {
    let first = inventory.backups.iter().map(|stored| stored.name).find(|name| *name >= catalog);
    first.is_some_and(|backup| {
        backup.has_origin_of(&catalog)
            && inventory.catalogs.range(..=backup).next_back() == Some(&catalog)
    })
}

fn is_unused(
    key: &str,
    needed: &Snapshots,
    outdated: &Snapshots,
    in_use: &BTreeSet<String>,
) -> bool {
    // Some tools make empty objects that stand for folders.
    let Some((repository, file)) = catalog::split(key).filter(|_| !key.ends_with('/')) else {
        return false;
    };
    let snapshot = file.strip_prefix("snapshots/");
    let is_in = |snapshots: &Snapshots| {
        snapshots.get(repository).zip(snapshot).is_some_and(|(ids, id)| ids.contains(id))
    };
    if in_use.contains(repository) {
        return is_in(outdated) && !is_in(needed);
    }
    !needed.contains_key(repository)
        || file.ends_with(PARTIAL)
        || (snapshot.is_some() && !is_in(needed))
}

/// Prunes a repository, unless a needed restic snapshot is missing (`is_whole` is false). In that
/// case, or if the prune fails, a repository that still receives backups is checked for damage.
async fn prune(
    worker: &Worker,
    current: &Current,
    path: &str,
    snapshots: &BTreeSet<String>,
    is_whole: bool,
) -> Result<()> {
    // A repository with an earlier passphrase is deleted as a whole, with its last catalog.
    let Some(repository) = worker.open(path).await? else { return Ok(()) };
    let mut outcome = Ok(());
    if is_whole && let Some(_in_use) = worker.repositories.lock_or_defer_prune(path) {
        outcome = repository.prune().await;
    }
    let entry = current.catalog.claims.iter().find(|entry| check::is_continued(entry, path));
    if let Some(entry) = entry.filter(|_| !is_whole || outcome.is_err()) {
        let snapshots = Vec::from_iter(snapshots.iter().cloned());
        let checked = repository.check(&snapshots, Reading::Nothing, &|_| {}).await;
        Box::pin(check::react(worker, entry, path, checked)).await?;
    }
    outcome
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kontiki_config::backups::Location;
    use kontiki_transfer::state::Entry;

    use super::{super::plan, *};

    fn name(generation: u64, revision: u64) -> Name {
        Name { cluster: 1, generation, time: Timestamp::UNIX_EPOCH, revision }
    }

    fn repository(claim: &str) -> String {
        format!("{}shop/{claim}", catalog::repositories(name(1, 0)))
    }

    fn saved(claim: &str, number: u64) -> Saved {
        let snapshot = format!("{number:064}");
        Saved { repository: repository(claim), snapshot, time: Timestamp::UNIX_EPOCH, size: 1 }
    }

    fn catalog_of(backup: Name) -> Catalog {
        let entry =
            |claim| Entry { saved: Some(saved(claim, backup.revision)), ..Entry::default() };
        let new = Entry { unfinished: Some(repository("new")), ..Entry::default() };
        Catalog { claims: vec![entry("idle"), entry("busy"), new], ..plan::empty() }
    }

    #[tokio::test]
    async fn the_data_of_a_lost_catalog_stays_as_long_as_its_backup() {
        let directory = tempfile::tempdir().unwrap();
        let destination = Destination::new(&Location::Directory(directory.path().into())).unwrap();
        let [lost, expired, newest] = [1, 2, 3].map(|revision| name(1, revision));
        let snapshots = [("deleted", 1), ("idle", 1), ("idle", 2), ("idle", 3)]
            .map(|(claim, number)| format!("{}/snapshots/{number:064}", repository(claim)));
        for key in snapshots.iter().chain(&[lost.to_string(), cataloged_key(lost)]) {
            destination.put(key, "x".into()).await.unwrap();
        }
        for backup in [expired, newest] {
            catalog::write(&destination, backup, &catalog_of(backup)).await.unwrap();
        }
        let current = Current { name: newest, catalog: catalog_of(newest) };
        let exists = |key: &String| directory.path().join(key).exists();
        let clean_up = async || {
            let listed = snapshots.iter().filter(|key| exists(key)).cloned().collect();
            let writing = Mutex::default();
            let in_use = BTreeSet::new();
            delete_unused(&destination, &writing, &current, &listed, &in_use, &[]).await.unwrap();
            snapshots.each_ref().map(exists)
        };
        assert_eq!(clean_up().await, [true; 4]);
        destination.delete(lost).await.unwrap();
        assert_eq!(clean_up().await, [false, false, false, true]);
        assert!(!exists(&cataloged_key(lost)));
    }

    #[tokio::test]
    async fn only_what_no_backup_no_restore_and_no_upload_needs_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let destination = Destination::new(&Location::Directory(directory.path().into())).unwrap();
        // The backup 4 has no catalog of its own, and relies on that of 3.
        let [expired, retained, inherited, newest] = [1, 2, 3, 5].map(|revision| name(1, revision));
        let descendant = name(2, 6);
        let mut files = vec![
            (retained.to_string(), true),
            (name(1, 4).to_string(), true),
            (catalog::key(name(3, 1)), true),
            (format!("{}/data/00/pack", repository("idle")), true),
            (format!("{}/data/00/pack.1{PARTIAL}", repository("idle")), false),
            (format!("{}/data/00/pack.1{PARTIAL}", repository("busy")), true),
            (format!("{}/data/00/pack", repository("new")), true),
            (format!("{}/config", repository("deleted")), false),
        ];
        // The snapshot 7 is being restored, and no catalog names 8.
        for number in [1, 2, 3, 5, 6, 7, 8] {
            for claim in ["idle", "busy"] {
                let key =
                    format!("{}/snapshots/{}", repository(claim), saved(claim, number).snapshot);
                files.push((key, number != 1 && (number, claim) != (8, "idle")));
            }
        }
        for (key, _) in &files {
            destination.put(key, "x".into()).await.unwrap();
        }
        let listed = files.iter().map(|(key, _)| key.clone()).collect();
        let current = Current { name: newest, catalog: catalog_of(newest) };
        let in_use = BTreeSet::from([repository("busy")]);
        let restoring = [saved("idle", 7)];
        let writing = Mutex::default();
        let clean_up =
            || delete_unused(&destination, &writing, &current, &listed, &in_use, &restoring);
        assert!(clean_up().await.is_err(), "the newest catalog is not listed");

        for backup in [expired, retained, inherited, newest, descendant] {
            catalog::write(&destination, backup, &catalog_of(backup)).await.unwrap();
            files.push((catalog::key(backup), backup != expired));
        }
        destination.put(&catalog::key(retained), "{".into()).await.unwrap();
        assert!(clean_up().await.is_err(), "a catalog that is kept is unreadable");
        assert!(files.iter().all(|(key, _)| directory.path().join(key).exists()));

        catalog::write(&destination, retained, &catalog_of(retained)).await.unwrap();
        let unfinished_write = format!("{}.1{PARTIAL}", catalog::key(expired));
        destination.put(&unfinished_write, "x".into()).await.unwrap();
        let ledger_writes = writing.lock().await;
        let waiting = tokio::time::timeout(Duration::from_millis(300), clean_up()).await;
        assert!(waiting.is_err() && directory.path().join(&unfinished_write).exists());

        drop(ledger_writes);
        files.push((unfinished_write, false));
        clean_up().await.unwrap();
        for (key, stays) in files {
            assert_eq!(directory.path().join(&key).exists(), stays, "{key}");
        }
    }
}
