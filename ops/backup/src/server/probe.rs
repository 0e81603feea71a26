//! `/kontiki/v1/backup-probe`: tests this server's access to its destination, for `kontiki doctor`.
//!
//! A folder is shared if every server reads a file that one of them has written.

use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use http::Request;
use kontiki_api::user::UserInfo;
use kontiki_repository::Objects;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};
use serde::{Deserialize, Serialize};

use super::destination::Destination;

pub(super) struct Probe {
    pub(super) destination: Option<Arc<Destination>>,
    pub(super) has_volumes: bool,
}

/// Each has a token, which names the file.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Step {
    Write(u32),
    Read(u32),
    Remove(u32),
}

#[derive(Default, Serialize)]
struct Reply {
    destination: Option<String>,
    volumes: bool,
    /// Whether the file is there; `None` for a bucket, which needs no such test.
    found: Option<bool>,
    error: Option<String>,
}

impl Handler for Probe {
    async fn handle(&self, _: Route, _: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let step = decode(request)?;
        let mut reply = Reply { volumes: self.has_volumes, ..Reply::default() };
        if let Some(destination) = &self.destination {
            reply.destination = Some(destination.to_string());
            match probe(destination, step).await {
                Ok(found) => reply.found = found,
                Err(error) => reply.error = Some(format!("{error:#}")),
            }
        }
        json(&reply)
    }
}

async fn probe(destination: &Destination, step: Step) -> Result<Option<bool>> {
    let (Step::Write(token) | Step::Read(token) | Step::Remove(token)) = step;
    let key = format!("probe-{token:08x}");
    let is_folder = matches!(destination, Destination::Directory(_));
    match step {
        Step::Write(_) if is_folder => destination.put(&key, Bytes::new()).await?,
        Step::Remove(_) if is_folder => destination.remove(&key).await?,
        Step::Write(_) | Step::Remove(_) => {}
        Step::Read(_) => {
            let newest = destination.list().await?.into_iter().max_by_key(|one| one.name.time);
            if let Some(name) = newest.map(|one| one.name.to_string()) {
                destination.get(&name, Some(0..1)).await.context("cannot read a backup")?;
            }
        }
    }
    Ok(if is_folder { Some(destination.get(&key, None).await?.is_some()) } else { None })
}

#[cfg(test)]
mod tests {
    use kontiki_config::backups::Location;

    use super::*;

    #[tokio::test]
    async fn a_token_is_found_only_in_the_same_folder() {
        let root = tempfile::tempdir().unwrap();
        for (folder, step, expected) in [
            ("a", Step::Write(1), true),
            ("a", Step::Read(1), true),
            ("b", Step::Read(1), false),
            ("a", Step::Read(2), false),
            ("a", Step::Remove(1), false),
        ] {
            let location = Location::Directory(root.path().join(folder));
            let found = probe(&Destination::new(&location).unwrap(), step).await.unwrap();
            assert_eq!(found, Some(expected));
        }
    }
}
