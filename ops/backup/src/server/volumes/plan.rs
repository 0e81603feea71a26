//! Pure functions that build a new catalog and decide whether a repository is reused.
//!
//! An entry has an `error` until its claim is saved, so a catalog also says what remains to be done.
//! Entries belong to volumes: a claim that is deleted and made again inherits nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use kontiki_api::Object;
use kontiki_transfer::state::{
    Catalog, DeletedClaim, Entry, LAST_BACKUP, RESTORED_FROM, SOURCE, Saved, Source,
};
use kontiki_volumes::objects::{annotation, stored};

use crate::server::{catalog, claims, name::Name};

const NOT_ATTEMPTED: &str = "it was not saved for this backup";
/// The error of an entry whose volume still waits for data in the backup's state. It is stored in
/// catalogs, so the text must not change.
const BEING_FILLED: &str = "its volume was being filled";
const MESSAGE_CHARS_MAX: usize = 600;

/// Formats an error for storage. Parts of the text come from nodes and hooks.
pub(super) fn message(error: &anyhow::Error) -> String {
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    format!("{error:#}").chars().take(MESSAGE_CHARS_MAX).map(printable).collect()
}

/// The API objects from which a backup's catalog is built.
pub(super) struct ClusterObjects {
    pub(super) namespaces: Vec<Namespace>,
    pub(super) claims: Vec<PersistentVolumeClaim>,
    pub(super) volumes: Vec<PersistentVolume>,
}

pub(super) fn empty() -> Catalog {
    Catalog { format: Catalog::FORMAT, complete: true, claims: Vec::new(), deleted: Vec::new() }
}

/// Builds the catalog of a new backup. Each claim's entry initially refers to its previous backup,
/// even if its volume is gone.
pub(super) fn catalog(
    backup: Name,
    previous: Option<&(Name, Catalog)>,
    objects: &ClusterObjects,
    keep_deleted: Duration,
    is_kept: impl Fn(Name) -> bool,
) -> Catalog {
    let earlier = previous.iter().flat_map(|(_, catalog)| catalog.entries());
    let earlier: BTreeMap<&str, &Entry> = earlier.map(|entry| (&*entry.volume, entry)).collect();
    let volumes: BTreeMap<_, _> =
        objects.volumes.iter().map(|volume| (volume.name(), volume)).collect();
    // A namespace that is being deleted cannot be restored from this backup.
    let leaving = objects.namespaces.iter().filter(|namespace| namespace.is_deleting());
    let leaving: BTreeSet<&str> = leaving.map(Object::name).collect();
    let mut entries = Vec::new();
    let mut claimed = BTreeSet::new();
    for claim in objects.claims.iter().filter(|claim| !leaving.contains(claim.namespace())) {
        let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else {
            continue;
        };
        let is_same_claim =
            |entry: &Entry| entry.namespace == claim.namespace() && entry.claim == claim.name();
        let own_volume = volumes.get(name).filter(|volume| claims::has_data_of(volume, claim));
        let start = match (earlier.get(name), own_volume) {
            (Some(&entry), Some(_)) => entry.clone(),
            (Some(&entry), None) if !volumes.contains_key(name) && is_same_claim(entry) => {
                entry.clone()
            }
            (None, Some(volume)) => Entry { saved: origin(volume), ..Entry::default() },
            (_, None) => continue,
        };
        if claimed.insert(name) && claims::wanted_volume(claim).is_some() {
            let mut owners = claim.metadata.owner_references.iter().flatten();
            let has_source = own_volume.is_some_and(|volume| annotation(*volume, SOURCE).is_some());
            entries.push(Entry {
                namespace: claim.namespace().to_owned(),
                claim: claim.name().to_owned(),
                volume: name.to_owned(),
                error: Some(if has_source { BEING_FILLED } else { NOT_ATTEMPTED }.to_owned()),
                ephemeral: owners.any(|owner| owner.kind == "Pod"),
                ..start
            });
        }
    }
    let mut deleted = previous.map(|previous| former_claims(backup, previous)).unwrap_or_default();
    // The earlier of the two times is used, so that a single clock jump cannot expire all deleted
    // claims.
    let now = previous.map_or(backup.time, |(name, _)| name.time.min(backup.time));
    deleted.retain_mut(|deleted| {
        let volume = deleted.entry.volume.as_str();
        if volumes.contains_key(volume) {
            deleted.seen = backup.time;
        }
        let age = Duration::try_from(now.duration_since(deleted.seen)).unwrap_or_default();
        deleted.keeps_backup = age < keep_deleted;
        // The entry stays while its backup exists, so that a restore can point the user to the
        // deleted claim.
        let is_needed = deleted.keeps_backup
            || volumes.contains_key(volume)
            || Name::parse(&deleted.backup).is_some_and(&is_kept);
        is_needed && !claimed.contains(volume)
    });
    Catalog { complete: entries.is_empty(), claims: entries, deleted, ..empty() }
}

/// Whether a cluster that is restored from this entry's backup fills the volume from its source
/// again. Newer data in that backup would then be ignored.
pub(super) fn was_being_filled(entry: &Entry) -> bool {
    entry.error.as_deref() == Some(BEING_FILLED)
}

/// Returns the candidates for deleted claims: the previous catalog's deleted claims, plus its
/// saved, non-ephemeral claims.
fn former_claims(backup: Name, (name, previous): &(Name, Catalog)) -> Vec<DeletedClaim> {
    let saved = previous.claims.iter().filter(|entry| entry.saved.is_some() && !entry.ephemeral);
    let just_deleted = saved.map(|entry| DeletedClaim {
        entry: entry.clone(),
        backup: name.to_string(),
        seen: backup.time,
        keeps_backup: true,
    });
    previous.deleted.iter().cloned().chain(just_deleted).collect()
}

/// Returns the backup that a volume was restored from. It serves as the volume's last backup until
/// the volume is saved.
fn origin(volume: &PersistentVolume) -> Option<Saved> {
    let key = if annotation(volume, LAST_BACKUP).is_some() { SOURCE } else { RESTORED_FROM };
    match stored(volume, key)? {
        Source::Backup(saved) if catalog::check(&saved).is_ok() => Some(saved),
        _ => None,
    }
}

/// Returns the existing repository that can take the next image of `size` bytes, if any.
///
/// A repository of another generation is not reused, because its cluster may still prune it. A
/// repository's chunk size is fixed, so a volume gets a new repository whenever its size reaches
/// the next of 4, 16, 64, ... GiB. The last backup's repository is not reused if `entry.checked` is
/// unset: it is then damaged, or holds another volume's data that this node may not read.
pub(super) fn reusable(entry: &Entry, backup: Name, size: u64) -> Option<&str> {
    let class = |size: u64| size.max(1 << 30).ilog(4);
    let saved = entry.saved.as_ref();
    let sound = saved.filter(|saved| entry.checked.is_some() && class(size) <= class(saved.size));
    let candidates = entry.unfinished.iter().chain(sound.map(|saved| &saved.repository));
    let own = catalog::repositories(backup);
    candidates.map(String::as_str).find(|path| path.starts_with(&own))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use kontiki_api::local_volumes::{NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY_ANNOTATION};
    use kontiki_json::{Value, json};
    use kontiki_transfer::state::OPT_OUT;

    use super::*;

    const TIME: Timestamp = Timestamp::UNIX_EPOCH;
    const BACKUP: Name = Name { cluster: 7, generation: 1, time: TIME, revision: 1 };
    const MONTH: Duration = Duration::from_hours(30 * 24);

    fn entry() -> Entry {
        let repository = catalog::new_repository(BACKUP, "shop", "db");
        Entry {
            namespace: "shop".into(),
            claim: "db".into(),
            volume: "old".into(),
            saved: Some(Saved { repository, snapshot: "1".into(), time: TIME, size: 1 << 30 }),
            checked: Some(TIME),
            ..Entry::default()
        }
    }

    fn previous() -> (Name, Catalog) {
        (BACKUP, Catalog { claims: vec![entry()], ..empty() })
    }

    fn volume(name: &str, claim_uid: &str) -> PersistentVolume {
        let volume = json!({
            "metadata": {
                "name": name,
                "labels": {NODE_LABEL: "n1"},
                "annotations": {PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: "true"},
            },
            "spec": {"claimRef": {"uid": claim_uid}},
        });
        PersistentVolume::read(&volume).unwrap()
    }

    fn objects(claims: &[Value], volumes: Vec<PersistentVolume>) -> ClusterObjects {
        let namespace = json!({"metadata": {"name": "leaving", "deletionTimestamp": TIME}});
        ClusterObjects {
            namespaces: vec![Namespace::read(&namespace).unwrap()],
            claims: claims
                .iter()
                .map(|claim| PersistentVolumeClaim::read(claim).unwrap())
                .collect(),
            volumes,
        }
    }

    #[test]
    fn backups_follow_volumes_and_not_the_names_of_claims() {
        for (case, namespace, name, volume_name, present, wanted, expected) in [
            ("unchanged", "shop", "db", "old", ("old", "own"), "true", "old saved"),
            ("made again", "shop", "db", "new", ("new", "own"), "true", "new empty, deleted"),
            ("volume lost", "shop", "db", "old", ("new", "other"), "true", "old saved"),
            ("bound again", "shop", "web", "old", ("old", "own"), "true", "old saved"),
            ("opted out", "shop", "db", "old", ("old", "own"), "false", ""),
            ("now of a driver", "shop", "db", "csi", ("new", "other"), "true", "deleted"),
            ("names a foreign volume", "shop", "web", "old", ("old", "other"), "true", "deleted"),
            ("namespace leaves", "leaving", "db", "old", ("old", "own"), "true", "deleted"),
        ] {
            let claim = json!({
                "metadata": {
                    "namespace": namespace, "name": name, "uid": "own",
                    "annotations": {OPT_OUT: wanted},
                },
                "spec": {"volumeName": volume_name},
            });
            let objects = objects(&[claim], vec![volume(present.0, present.1)]);
            let new = catalog(BACKUP, Some(&previous()), &objects, MONTH, |_| false);
            assert!(new.claims.iter().all(|entry| entry.error.is_some()), "{case}");
            let claims = new.claims.iter().map(|entry| {
                format!(
                    "{} {}",
                    entry.volume,
                    if entry.saved.is_some() { "saved" } else { "empty" }
                )
            });
            let deleted = new.deleted.iter().map(|_| "deleted".to_owned());
            assert_eq!(claims.chain(deleted).collect::<Vec<_>>().join(", "), expected, "{case}");
        }
    }

    #[test]
    fn only_the_backup_that_sees_a_source_is_marked_as_being_filled() {
        let claim = json!({
            "metadata": {"namespace": "shop", "name": "db", "uid": "own"},
            "spec": {"volumeName": "old"},
        });
        let mut last = previous();
        for has_source in [false, true, false] {
            let mut volume = volume("old", "own");
            let source = has_source.then(|| (SOURCE.to_owned(), String::new()));
            volume.metadata.annotations.get_or_insert_default().extend(source);
            let objects = objects(std::slice::from_ref(&claim), vec![volume]);
            last.1 = catalog(BACKUP, Some(&last), &objects, MONTH, |_| false);
            assert_eq!(was_being_filled(&last.1.claims[0]), has_source);
        }
    }

    #[test]
    fn a_deleted_claim_is_kept_for_its_time_after_its_volume_is_gone() {
        for (case, retained_days, is_ephemeral, expected) in
            [("deleted", 0, false, 31), ("retained", 100, false, 130), ("of a pod", 0, true, 0)]
        {
            let mut last = previous();
            last.1.claims[0].ephemeral = is_ephemeral;
            let mut kept_days = 0;
            for day in 1..200 {
                let name = Name { time: TIME + SignedDuration::from_hours(24 * day), ..BACKUP };
                // On one day the clock is a year ahead.
                let ahead = SignedDuration::from_hours(if day == 5 { 365 * 24 } else { 0 });
                let name = Name { time: name.time + ahead, ..name };
                let volumes = Vec::from_iter((day <= retained_days).then(|| volume("old", "own")));
                last = (name, catalog(name, Some(&last), &objects(&[], volumes), MONTH, |_| false));
                assert!(last.1.deleted.iter().all(|deleted| deleted.backup == BACKUP.to_string()));
                kept_days += last.1.deleted.len();
            }
            assert_eq!(kept_days, expected, "{case}");
        }
    }

    #[test]
    fn a_deleted_claim_stays_known_while_its_volume_or_its_backup_does() {
        for (is_retained, is_kept) in [(false, false), (true, false), (false, true)] {
            let objects = objects(&[], Vec::from_iter(is_retained.then(|| volume("old", "own"))));
            let new = catalog(BACKUP, Some(&previous()), &objects, Duration::ZERO, |_| is_kept);
            assert_eq!(new.deleted.len(), usize::from(is_retained || is_kept));
            assert!(new.deleted.iter().all(|deleted| !deleted.keeps_backup));
        }
    }

    #[test]
    fn a_repository_is_continued_only_while_it_fits() {
        let unfinished = Some(catalog::new_repository(BACKUP, "shop", "db"));
        for (case, generation, gibibytes, checked, unfinished, expected) in [
            ("grown a little", 1, 3_u64, Some(TIME), None, true),
            ("grown fourfold", 1, 4, Some(TIME), None, false),
            ("restored cluster", 2, 1, Some(TIME), unfinished.clone(), false),
            ("damaged", 1, 1, None, None, false),
            ("interrupted", 1, 1, None, unfinished, true),
        ] {
            let entry = Entry { checked, unfinished, ..entry() };
            let found = reusable(&entry, Name { generation, ..BACKUP }, gibibytes << 30);
            assert_eq!(found.is_some(), expected, "{case}");
        }
    }
}
