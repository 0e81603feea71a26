//! Reads backups: objects and catalogs for commands, and the data of volumes for nodes.

pub(crate) mod fetch;
mod namespace;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use kontiki_api::{Status, cluster_version::Feature, user::UserInfo};
use kontiki_apiserver::{ApiServer, Body};
use kontiki_base::query::Query;
use kontiki_config::Server;
use kontiki_json::Value;
use kontiki_raft::{Store, backup::Unpacked};
use kontiki_repository::{Access, Repository};
use kontiki_routes::{
    Handler, HandlerResult, Route, json,
    paths::{BACKUP_CONTENTS_PATH, VOLUME_FILES_PATH},
    server_state,
};
use kontiki_transfer::{
    File, Report, Task, is_name,
    state::{Entry, Saved},
};
use kontiki_volumes::{Backups, Context, Nodes};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::{catalog, contents::Contents, destination::Destination, name::Stored};

/// The folder in the data directory where backups are unpacked.
const SCRATCH: &str = "backup.reading";

/// A line of the contents of a backup. Reading can take longer than a request may wait for its status
/// code, so the outcome is the last line.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Line {
    Name(String),
    Claim(Box<Entry>),
    Object(Value),
    Failed(String),
    End,
}

#[derive(Clone)]
struct Reader {
    store: Store,
    data_dir: PathBuf,
    contents: Arc<Contents>,
    destination: Option<Arc<Destination>>,
    /// Only one backup at a time takes room on the store's disk.
    unpacking: Arc<Mutex<()>>,
}

pub(super) fn start(
    api: &ApiServer,
    store: &Store,
    config: &Server,
    contents: Arc<Contents>,
    destination: Option<Arc<Destination>>,
) -> Option<Arc<dyn Backups>> {
    let data_dir = config.common.data_dir.clone();
    // A crash may have left a backup there.
    let _ = std::fs::remove_dir_all(data_dir.join(SCRATCH));
    let reader =
        Reader { store: store.clone(), data_dir, contents, destination, unpacking: Arc::default() };
    kontiki_routes::mount(api, BACKUP_CONTENTS_PATH, reader.clone());
    kontiki_routes::mount(api, VOLUME_FILES_PATH, reader.clone());
    if reader.destination.is_some() { Some(Arc::new(reader)) } else { None }
}

#[async_trait]
impl Backups for Reader {
    async fn restore(
        &self,
        cx: &Context,
        node: &str,
        volume: &str,
        from: &Saved,
        report: Report<'_>,
    ) -> Result<()> {
        let (destination, path) = (self.destination()?, &from.repository);
        let passphrase = self.contents.passphrase()?;
        let passphrase = passphrase.context("the leading server needs --backup-passphrase-file")?;
        let repository = Repository::open(destination.clone(), path, &passphrase).await?;
        let repository = repository.with_context(|| {
            format!("{path} is not in {destination}, or --backup-passphrase-file does not open it")
        })?;
        let (volume, snapshot) = (volume.to_owned(), from.snapshot.clone());
        let task = Task::Restore { volume, key: repository.key(), snapshot };
        let mut link = cx.nodes.open(node, task).await?;
        repository.serve(&mut link, Access::Read, report).await.map(drop)
    }
}

impl Handler for Reader {
    async fn handle(
        &self,
        route: Route,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> HandlerResult {
        if !Feature::VolumeData.is_allowed_by(self.store.cluster_version()) {
            return Err(Status::bad_request(format!(
                "restores into a running cluster need cluster version {}: run `kontiki upgrade`",
                Feature::VolumeData.since()
            )));
        }
        let query = Query::parse(request.uri().query().unwrap_or_default());
        match route {
            Route::BackupContents => {
                let (backup, namespace) = (query.get("backup"), query.get("namespace"));
                tracing::info!(backup, namespace, "reading a backup for {}", user.name);
                let lines = stream::once(self.clone().lines(query)).flat_map(stream::iter);
                Ok(Response::new(Body::stream(lines.map(|line| {
                    let text = serde_json::to_string(&line);
                    text.map(|text| Bytes::from(text + "\n")).map_err(Into::into)
                }))))
            }
            Route::VolumeFiles => {
                let name = |key: &str| {
                    let name = query.get(key).filter(|name| is_name(name));
                    name.ok_or_else(|| Status::bad_request(format!("{key} must be a name")))
                };
                let (node, image) = (name("node")?, File::Image(name("volume")?.to_owned()));
                let nodes = Nodes::new(server_state(request)?.clone());
                let outcome = nodes.run(node, Task::Inspect(image), &|_| {}).await;
                json(&outcome.map_err(|error| Status::service_unavailable(format!("{error:#}")))?)
            }
            _ => Err(Status::no_such_resource()),
        }
    }
}

impl Reader {
    fn destination(&self) -> Result<Arc<Destination>> {
        let destination = self.destination.clone();
        destination
            .context("this server has no backups: give it --backup-dir or --backup-s3-bucket")
    }

    async fn lines(self, query: Query) -> Vec<Line> {
        let lines = match query.get("backup") {
            Some(backup) => self.read(backup, query.non_empty("namespace")).await,
            None => self.newest_entries().await,
        };
        match lines {
            Ok(lines) => lines.into_iter().chain([Line::End]).collect(),
            Err(error) => vec![Line::Failed(format!("{error:#}"))],
        }
    }

    async fn read(&self, backup: &str, namespace: Option<&str>) -> Result<Vec<Line>> {
        let destination = self.destination()?;
        let all = destination.list().await?;
        let stored = fetch::select(&all, backup, Some(self.store.cluster_id()))?;
        let name = stored.name;
        let mut lines = vec![Line::Name(name.to_string())];
        // A backup has no catalog if it is new, or the volumes of an earlier one were still being saved.
        let mut catalogs = catalog::list(&destination).await?;
        catalogs.retain(|one| one.cluster == name.cluster && *one <= name);
        if let Some(newest) = catalogs.into_iter().max() {
            let catalog = catalog::read(&destination, newest).await?;
            let catalog = catalog.with_context(|| format!("{newest} has just expired"))?;
            lines.extend(catalog.claims.into_iter().map(Box::new).map(Line::Claim));
        }
        let Some(namespace) = namespace else { return Ok(lines) };
        let objects = self.objects(&destination, stored, namespace.to_owned()).await?;
        if objects.is_empty() {
            bail!(
                "{name} has no namespace {namespace:?}; give an earlier time or another name. {}",
                fetch::overview(&all)
            );
        }
        lines.extend(objects.into_iter().map(Line::Object));
        Ok(lines)
    }

    async fn objects(
        &self,
        destination: &Destination,
        stored: Stored,
        name: String,
    ) -> Result<Vec<Value>> {
        let lock = self.unpacking.clone().lock_owned().await;
        let scratch = self.data_dir.join(SCRATCH);
        kontiki_files::create_private_directory(&scratch)?;
        let file = fetch::download(destination, stored, &scratch).await?;
        let own = kontiki_pki::Directory::new(&self.data_dir).load()?;
        let passphrase = self.contents.passphrase()?;
        let read = move || -> Result<Vec<Value>> {
            let _lock = lock;
            let directory = tempfile::tempdir_in(scratch)?;
            let backup = Unpacked::new(file.path(), directory.path())?;
            drop(file);
            let keys = namespace::data_keys(&backup, own.as_ref(), passphrase.as_deref())?;
            namespace::objects(&backup, &keys, &name)
        };
        let objects = tokio::task::spawn_blocking(read).await?;
        objects.with_context(|| format!("cannot read {}", stored.name))
    }

    /// The newest backup of each volume, in any generation of this cluster.
    async fn newest_entries(&self) -> Result<Vec<Line>> {
        let destination = self.destination()?;
        let mut names = catalog::list(&destination).await?;
        names.retain(|name| name.cluster == self.store.cluster_id());
        let mut newest = BTreeMap::<String, Entry>::new();
        for name in names {
            // Leaving one out could restore older data than there is.
            let catalog = catalog::read(&destination, name).await.with_context(|| {
                format!("cannot read the catalog of {name}; if it is damaged, move it away")
            })?;
            let time = |entry: &Entry| entry.saved.as_ref().map(|saved| saved.time);
            for entry in catalog.into_iter().flat_map(|catalog| catalog.claims) {
                if time(&entry) > newest.get(&entry.volume).and_then(time) {
                    newest.insert(entry.volume.clone(), entry);
                }
            }
        }
        Ok(newest.into_values().map(Box::new).map(Line::Claim).collect())
    }
}
