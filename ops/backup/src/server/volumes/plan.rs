//! What a new catalog starts with, and when a repository is continued or checked. Pure.
//!
//! An entry has an `error` until its claim is saved, so a catalog also says what remains to be done.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::Object;
use kontiki_transfer::state::Entry;

use crate::server::{catalog, claims, name::Name};

const NOT_ATTEMPTED: &str = "it was not saved for this backup";
const CHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(7 * 24);
const MESSAGE_CHARS_MAX: usize = 600;

/// Nodes and hooks choose parts of errors, which are stored.
pub(super) fn message(error: &anyhow::Error) -> String {
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    format!("{error:#}").chars().take(MESSAGE_CHARS_MAX).map(printable).collect()
}

/// The claims of a new backup, each with its earlier backup, also if its volume is gone.
pub(super) fn entries(
    previous: &[Entry],
    claims: &[PersistentVolumeClaim],
    volumes: &[PersistentVolume],
) -> Vec<Entry> {
    let previous: BTreeMap<_, _> =
        previous.iter().map(|one| ((one.namespace.as_str(), one.claim.as_str()), one)).collect();
    let volumes: BTreeMap<_, _> = volumes.iter().map(|one| (one.name(), one)).collect();
    let mut entries = Vec::new();
    for claim in claims {
        let Some(volume) = claims::wanted_volume(claim) else { continue };
        let has_data = volumes.get(volume).is_some_and(|one| claims::has_data_of(one, claim));
        let error = Some(NOT_ATTEMPTED.to_owned());
        match previous.get(&(claim.namespace(), claim.name())).copied() {
            Some(earlier) if has_data || earlier.volume == volume => {
                entries.push(Entry { error, ..earlier.clone() });
            }
            None if has_data => entries.push(Entry {
                namespace: claim.namespace().to_owned(),
                claim: claim.name().to_owned(),
                volume: volume.to_owned(),
                saved: None,
                checked: None,
                error,
            }),
            _ => {}
        }
    }
    entries
}

/// The repository to which an image of `size` bytes is added.
///
/// That of another generation may still be pruned by its cluster, and that of another volume has
/// data that this node may not read. The size of chunks is fixed, so a volume gets a new repository
/// at each power of four. One that has failed its check has no `checked`.
pub(super) fn reusable<'a>(
    entry: &'a Entry,
    backup: Name,
    volume: &str,
    size: u64,
) -> Option<&'a str> {
    let saved = entry.saved.as_ref()?;
    let own = catalog::repositories(backup);
    let class = |size: u64| size.max(1 << 30).ilog(4);
    let fits = entry.volume == volume && class(size) <= class(saved.size);
    (fits && entry.checked.is_some() && saved.repository.starts_with(&own))
        .then_some(saved.repository.as_str())
}

pub(super) fn is_check_due(entry: &Entry, now: Timestamp) -> bool {
    entry.checked.is_some_and(|checked| now.duration_since(checked).abs() >= CHECK_INTERVAL)
}

#[cfg(test)]
mod tests {
    use kontiki_api::local_volumes::{NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY_ANNOTATION};
    use kontiki_transfer::state::{OPT_OUT, Saved};
    use serde_json::{from_value, json};

    use super::*;

    const TIME: Timestamp = Timestamp::UNIX_EPOCH;
    const BACKUP: Name = Name { cluster: 7, generation: 1, time: TIME, revision: 1 };

    fn entry() -> Entry {
        let repository = catalog::new_repository(BACKUP, "shop", "db");
        Entry {
            namespace: "shop".into(),
            claim: "db".into(),
            volume: "old".into(),
            saved: Some(Saved { repository, snapshot: "1".into(), time: TIME, size: 1 << 30 }),
            checked: Some(TIME),
            error: None,
        }
    }

    #[test]
    fn claims_that_exist_keep_their_last_backup() {
        let volumes: [PersistentVolume; 1] = [from_value(json!({
            "metadata": {
                "name": "local",
                "labels": {NODE_LABEL: "n1"},
                "annotations": {PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: "true"},
            },
            "spec": {"claimRef": {"uid": "own"}},
        }))
        .unwrap()];
        for (case, name, uid, volume, wanted, expected) in [
            ("new", "web", "own", "local", "true", Some(("local", false))),
            ("made again", "db", "own", "local", "true", Some(("old", true))),
            ("volume lost", "db", "own", "old", "true", Some(("old", true))),
            ("opted out", "db", "own", "local", "false", None),
            ("now of a driver", "db", "own", "csi", "true", None),
            ("volume of another claim", "web", "other", "local", "true", None),
        ] {
            let claim = json!({
                "metadata": {
                    "namespace": "shop", "name": name, "uid": uid, "annotations": {OPT_OUT: wanted},
                },
                "spec": {"volumeName": volume},
            });
            let all = entries(&[entry()], &[from_value(claim).unwrap()], &volumes);
            assert!(all.iter().all(|one| one.error.is_some()), "{case}");
            let found = all.iter().map(|one| (one.volume.as_str(), one.saved.is_some()));
            assert!(found.eq(expected), "{case}: {all:?}");
        }
    }

    #[test]
    fn a_repository_is_continued_only_while_it_fits() {
        for (case, generation, volume, gibibytes, checked, expected) in [
            ("grown a little", 1, "old", 3_u64, Some(TIME), true),
            ("grown fourfold", 1, "old", 4, Some(TIME), false),
            ("restored cluster", 2, "old", 1, Some(TIME), false),
            ("other volume", 1, "new", 1, Some(TIME), false),
            ("damaged", 1, "old", 1, None, false),
        ] {
            let (entry, backup) = (Entry { checked, ..entry() }, Name { generation, ..BACKUP });
            let found = reusable(&entry, backup, volume, gibibytes << 30);
            assert_eq!(found.is_some(), expected, "{case}");
        }
    }

    #[test]
    fn checks_are_weekly() {
        for (days, expected) in [(6, false), (7, true), (-30, true)] {
            let now = TIME + SignedDuration::from_hours(24 * days);
            assert_eq!(is_check_due(&entry(), now), expected, "{days}");
        }
    }
}
