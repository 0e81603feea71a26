//! Deletes the data of volumes whose backups of the cluster are gone: first catalogs, then what none
//! names. After an interruption, every remaining catalog can therefore be restored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::{Context, Result};
use kontiki_repository::{Objects, Repository};
use kontiki_transfer::state::Saved;

use super::{catalog, destination::Destination, directory::PARTIAL, name::Name};

/// The snapshots to keep, by repository.
type Needed = BTreeMap<String, BTreeSet<String>>;

/// Deletes only in the cluster and generation of `newest`, and nothing if a catalog is unreadable.
/// `pinned` are being restored. No backup of a volume may run meanwhile.
pub(crate) async fn apply(
    destination: &Arc<Destination>,
    newest: Name,
    passphrase: &str,
    pinned: &[Saved],
) -> Result<()> {
    // Before the catalogs are read, so that nothing is deleted that another leader adds later.
    let own = catalog::repositories(newest);
    let files = Objects::list(&**destination, &own).await?;
    let backups: BTreeSet<Name> = destination.list().await?.iter().map(|one| one.name).collect();
    let mut catalogs: BTreeSet<Name> = catalog::list(destination).await?.into_iter().collect();
    catalogs.retain(|name| name.cluster == newest.cluster);
    // An incomplete list must not make all data look unused.
    catalogs.insert(newest);
    let (expired, kept): (Vec<Name>, Vec<Name>) =
        catalogs.into_iter().partition(|name| name.precedes(&newest) && !backups.contains(name));

    let mut saved = pinned.to_vec();
    for name in kept {
        let found = catalog::read(destination, name).await?;
        let found = found.with_context(|| format!("the catalog of {name} is missing"))?;
        saved.extend(found.claims.into_iter().filter_map(|entry| entry.saved));
    }
    let mut needed = Needed::new();
    for one in saved.into_iter().filter(|one| one.repository.starts_with(&own)) {
        needed.entry(one.repository).or_default().insert(one.snapshot);
    }

    for name in expired {
        // With what interrupted writes of it have left.
        let key = catalog::key(name);
        for (found, _) in Objects::list(&**destination, &key).await? {
            if found == key || found.ends_with(PARTIAL) {
                destination.remove(&found).await?;
            }
        }
    }
    for (key, _) in files {
        if is_unused(&key, &needed) {
            destination.remove(&key).await?;
        }
    }
    // A damaged repository must not keep the others from shrinking.
    let mut outcome = Ok(());
    for path in needed.keys() {
        outcome = outcome.and(prune(destination, path, passphrase).await);
    }
    outcome
}

fn is_unused(key: &str, needed: &Needed) -> bool {
    let Some((repository, file)) = catalog::split(key) else { return false };
    // Some tools make empty objects that stand for folders.
    !key.ends_with('/')
        && needed.get(repository).is_none_or(|snapshots| {
            file.ends_with(PARTIAL)
                || file.strip_prefix("snapshots/").is_some_and(|id| !snapshots.contains(id))
        })
}

async fn prune(destination: &Arc<Destination>, path: &str, passphrase: &str) -> Result<()> {
    match Repository::open(destination.clone(), path, passphrase).await? {
        Some(repository) => repository.prune().await,
        // It has an earlier passphrase, and goes as a whole with its last catalog.
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kontiki_config::backups::Location;
    use kontiki_transfer::state::{Catalog, Entry};

    use super::*;

    fn name(generation: u64, revision: u64) -> Name {
        Name { cluster: 1, generation, time: Timestamp::UNIX_EPOCH, revision }
    }

    fn saved(number: u64) -> Saved {
        let repository = format!("{}shop/data-1", catalog::repositories(name(1, 0)));
        Saved {
            repository,
            snapshot: format!("{number:064}"),
            time: Timestamp::UNIX_EPOCH,
            size: 1,
        }
    }

    #[tokio::test]
    async fn only_what_no_catalog_and_no_restore_needs_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::Directory(directory.path().to_owned());
        let destination = Arc::new(Destination::new(&location).unwrap());
        let (expired, retained, newest, restored) =
            (name(1, 1), name(1, 2), name(1, 3), name(2, 4));
        let repository = saved(0).repository;
        let mut files = vec![
            (retained.to_string(), true),
            (format!("{repository}/data/00/pack"), true),
            (format!("{repository}/data/00/pack.1{PARTIAL}"), false),
            (format!("{}/config", catalog::new_repository(newest, "shop", "deleted")), false),
            (format!("{}/config", catalog::new_repository(restored, "shop", "data")), true),
        ];
        for (number, stays) in [(1, false), (2, true), (3, true), (4, true), (5, true), (6, false)]
        {
            files.push((format!("{repository}/snapshots/{}", saved(number).snapshot), stays));
        }
        for (key, _) in &files {
            destination.put(key, "x".into()).await.unwrap();
        }
        assert!(apply(&destination, newest, "p", &[]).await.is_err());

        for backup in [expired, retained, newest, restored] {
            let [namespace, claim, volume] = ["shop", "data", "v"].map(str::to_owned);
            let saved = Some(saved(backup.revision));
            let claims =
                vec![Entry { namespace, claim, volume, saved, checked: None, error: None }];
            let contents = Catalog { format: Catalog::FORMAT, complete: true, claims };
            catalog::write(&destination, backup, &contents).await.unwrap();
            files.push((catalog::key(backup), backup != expired));
        }
        let unreadable = catalog::key(name(3, 1));
        destination.put(&unreadable, "{".into()).await.unwrap();
        assert!(apply(&destination, newest, "p", &[]).await.is_err());
        assert!(files.iter().all(|(key, _)| directory.path().join(key).exists()));

        destination.remove(&unreadable).await.unwrap();
        apply(&destination, newest, "p", &[saved(5)]).await.unwrap();
        for (key, stays) in files {
            assert_eq!(directory.path().join(&key).exists(), stays, "{key}");
        }
    }
}
