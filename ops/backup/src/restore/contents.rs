//! The contents of a backup, as read by a server.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use kontiki_api::meta;
use kontiki_command::{
    output::Output,
    render::printable,
    session::{Accept, Session},
};
use kontiki_json::Value;
use kontiki_routes::paths::BACKUP_CONTENTS_PATH;
use kontiki_transfer::state::{Entry, RESTORED_FROM, Saved, Source};
use url::form_urlencoded::Serializer;

use super::plan;
use crate::server::reader::Item;

#[derive(Default)]
pub(super) struct BackupContents {
    pub(super) name: String,
    /// Whether the user has asked for `latest`, and so has not chosen this backup.
    pub(super) is_latest: bool,
    pub(super) has_lost_catalog: bool,
    pub(super) claims: Vec<Entry>,
    /// The backup that may have newer data than later ones, by volume.
    pub(super) rivals: BTreeMap<String, String>,
    pub(super) objects: Vec<Value>,
}

impl BackupContents {
    /// Fetches the contents from a server, and prints its warnings. An empty query asks for the
    /// newest backup of each volume.
    pub(super) async fn read(session: &Session, query: &[(&str, &str)]) -> Result<BackupContents> {
        let query = Serializer::new(String::new())
            .extend_pairs(query)
            .append_pair("warnings", "true")
            .finish();
        let uri = format!("{BACKUP_CONTENTS_PATH}?{query}");
        let mut lines = match session.lines(&uri, Accept::Json).await {
            Err(error) if error.is_not_found() => {
                bail!("the server is too old to read backups: run `kontiki upgrade`")
            }
            lines => lines?,
        };
        let mut contents = BackupContents::default();
        while let Some(line) = lines.next().await? {
            let item = serde_json::from_slice(&line)?;
            contents.has_lost_catalog |= matches!(item, Item::LostCatalog(_));
            match item {
                Item::Name(name) => contents.name = name,
                Item::Claim(entry) => contents.claims.push(*entry),
                Item::Object(object) => contents.objects.push(object),
                Item::Warning(text) | Item::LostCatalog(text) => {
                    Output.note(&printable(&format!("Warning: {text}.")));
                }
                Item::Rival { volume, backup } => contents.rivals.extend([(volume, backup)]),
                Item::Failed(why) => bail!("{why}"),
                Item::End => return Ok(contents),
            }
        }
        bail!("the server stopped while it read the backup; try again")
    }

    /// Has a server read the session's namespace from the backup that a selector names.
    pub(super) async fn of_namespace(
        session: &Session,
        backup: &str,
        takes_single_objects: bool,
    ) -> Result<BackupContents> {
        let only = takes_single_objects.to_string();
        let query = [("backup", backup), ("namespace", &session.namespace), ("only", &only)];
        Ok(BackupContents {
            is_latest: backup == "latest",
            ..BackupContents::read(session, &query).await?
        })
    }

    pub(super) fn objects_of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(move |object| plan::kind(object) == kind)
    }

    /// Returns the volume that a claim was bound to. The volume's `claimRef` must match too,
    /// because a claim can name any volume.
    pub(super) fn volume_of(&self, claim: &Value) -> Option<&Value> {
        self.objects_of_kind("PersistentVolume").find(|volume| {
            claim["spec"]["volumeName"] == meta::name(volume)
                && volume["spec"]["claimRef"]["uid"] == meta::uid(claim)
        })
    }

    /// Returns the backup of a claim's data. It is matched by volume, because an earlier claim with
    /// the same name had different data.
    pub(super) fn data_of(&self, claim: &Value) -> Option<&Saved> {
        let is_own = |entry: &&Entry| claim["spec"]["volumeName"] == entry.volume.as_str();
        let own =
            self.entries_named_like(claim).find(is_own).and_then(|entry| entry.saved.as_ref());
        own.or_else(|| {
            // Catalogs of 0.3.0 name the former volume until a restored one has been saved.
            let origin = meta::annotation(self.volume_of(claim)?, RESTORED_FROM)?;
            let Source::Backup(origin) = serde_json::from_str(origin).ok()? else { return None };
            let mut all = self.entries_named_like(claim).filter_map(|entry| entry.saved.as_ref());
            all.find(|saved| **saved == origin)
        })
    }

    /// Returns the data of the previous claim with this name. Users need that data if the claim was
    /// deleted by accident and the backup has its empty replacement. Returns `None` if there is no
    /// such data, or if this claim's volume was itself restored from a backup.
    pub(super) fn predecessor_of(&self, claim: &Value) -> Option<&Saved> {
        let was_restored = |volume| meta::annotation(volume, RESTORED_FROM).is_some();
        if self.volume_of(claim).is_some_and(was_restored) {
            return None;
        }
        let entries = self.entries_named_like(claim);
        let others = entries.filter(|entry| claim["spec"]["volumeName"] != entry.volume.as_str());
        others.filter_map(|entry| entry.saved.as_ref()).last()
    }

    fn entries_named_like(&self, claim: &Value) -> impl Iterator<Item = &Entry> {
        self.claims.iter().filter(move |entry| {
            entry.namespace == meta::namespace(claim) && entry.claim == meta::name(claim)
        })
    }
}
