//! What a server has read from a backup.

use anyhow::{Result, bail};
use kontiki_api::{local_volumes::NODE_LABEL, meta};
use kontiki_command::session::{Accept, Session};
use kontiki_json::Value;
use kontiki_routes::paths::BACKUP_CONTENTS_PATH;
use kontiki_transfer::state::{Entry, Saved};
use url::form_urlencoded::Serializer;

use super::plan;
use crate::server::reader::Line;

#[derive(Default)]
pub(super) struct Contents {
    pub(super) name: String,
    pub(super) claims: Vec<Entry>,
    pub(super) objects: Vec<Value>,
}

impl Contents {
    /// An empty query asks for the newest backup of each volume.
    pub(super) async fn read(session: &Session, query: &[(&str, &str)]) -> Result<Contents> {
        let query = Serializer::new(String::new()).extend_pairs(query).finish();
        let uri = format!("{BACKUP_CONTENTS_PATH}?{query}");
        let mut lines = match session.lines(&uri, Accept::Json).await {
            Err(error) if error.is_not_found() => {
                bail!("the server is too old to read backups: run `kontiki upgrade`")
            }
            lines => lines?,
        };
        let mut contents = Contents::default();
        while let Some(line) = lines.next().await? {
            match serde_json::from_slice(&line)? {
                Line::Name(name) => contents.name = name,
                Line::Claim(entry) => contents.claims.push(*entry),
                Line::Object(object) => contents.objects.push(object),
                Line::Failed(why) => bail!("{why}"),
                Line::End => return Ok(contents),
            }
        }
        bail!("the server stopped while it read the backup; try again")
    }

    pub(super) fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(move |object| plan::kind(object) == kind)
    }

    /// The volume that a claim was bound to. A claim can name any volume, so both have to agree.
    pub(super) fn volume_of(&self, claim: &Value) -> Option<&Value> {
        self.of_kind("PersistentVolume").find(|volume| {
            claim["spec"]["volumeName"] == meta::name(volume)
                && volume["spec"]["claimRef"]["uid"] == meta::uid(claim)
        })
    }

    pub(super) fn data_of(&self, claim: &Value) -> Option<&Saved> {
        let (namespace, name) = (meta::namespace(claim), meta::name(claim));
        let entry = self.claims.iter().find(|one| one.namespace == namespace && one.claim == name);
        // An older catalog may have an earlier claim of this name.
        let is_local =
            self.volume_of(claim).is_none_or(|one| meta::label(one, NODE_LABEL).is_some());
        entry?.saved.as_ref().filter(|_| is_local)
    }
}
