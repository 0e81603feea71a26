//! Reads backups: objects and catalogs for commands, and the data of volumes for nodes.

pub(crate) mod fetch;
pub(crate) mod namespace;
mod newest;
mod volumes;

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{Object, Status, cluster_version::Feature, meta, user::UserInfo};
use kontiki_apiserver::{ApiServer, Body};
use kontiki_base::query::Query;
use kontiki_config::Server;
use kontiki_json::Value;
use kontiki_raft::{Store, backup::Unpacked};
use kontiki_repository::{Damaged, Repository};
use kontiki_routes::{
    Handler, HandlerResult, Route, json,
    paths::{BACKUP_CONTENTS_PATH, GENERATION_PATH, VOLUME_FILES_PATH},
    server_state,
};
use kontiki_transfer::{
    File, Report, Task, is_name,
    state::{ACCEPT_DAMAGE, Entry, Saved},
};
use kontiki_volumes::{Backups, Context, Nodes, objects::annotation, progress::PermanentFailure};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use self::volumes::volumes_of;
use super::{
    abandoned, catalog,
    contents::BackupSource,
    destination::Destination,
    inventory::Inventory,
    line::Line,
    local::{self, LocalSnapshots},
    name::{Name, Stored},
    select,
    volumes::DamageReports,
};
use crate::encrypted_state::Locked;

/// The folder in the data directory where backups are unpacked.
const SCRATCH: &str = "backup.reading";

/// One line of the streamed contents of a backup. The last line reports success or failure, because
/// the HTTP status must be sent before the slow read has finished.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Item {
    Name(String),
    Claim(Box<Entry>),
    Object(Value),
    /// Sent only with `?warnings=true`, because clients of 0.3.0 cannot read it.
    Warning(String),
    /// The warning that a catalog is lost or unreadable. It is sent only with `?warnings=true` too.
    LostCatalog(String),
    /// A backup that may have newer data of a volume than later ones. It counts as a warning.
    Rival {
        volume: String,
        backup: String,
    },
    Failed(String),
    End,
}

impl Item {
    /// Returns the item for a client of 0.3.0. That client has to stop at any doubt about a catalog,
    /// because it would go on with older data or none.
    fn without_warnings(self) -> Option<Item> {
        match self {
            Item::Warning(_) => None,
            Item::LostCatalog(_) | Item::Rival { .. } => Some(Item::Failed(
                "the newest data of some volumes is in doubt, as after the loss of a catalog; run \
                 this command with kontiki 0.4.0 or later"
                    .to_owned(),
            )),
            readable => Some(readable),
        }
    }
}

#[derive(Clone)]
struct Reader {
    store: Store,
    data_dir: PathBuf,
    contents: Arc<BackupSource>,
    destination: Option<Arc<Destination>>,
    local: Arc<LocalSnapshots>,
    damage: Arc<DamageReports>,
    /// A lock that lets only one unpacked backup at a time take space on the store's disk.
    unpacking: Arc<Mutex<()>>,
}

pub(super) fn start(
    api: &ApiServer,
    store: &Store,
    config: &Server,
    contents: Arc<BackupSource>,
    destination: Option<Arc<Destination>>,
    local: Arc<LocalSnapshots>,
    damage: Arc<DamageReports>,
) -> Option<Arc<dyn Backups>> {
    let data_dir = config.common.data_dir.clone();
    // A crash may have left an unpacked backup behind.
    let _ = std::fs::remove_dir_all(data_dir.join(SCRATCH));
    let reader = Reader {
        store: store.clone(),
        data_dir,
        contents,
        destination,
        local,
        damage,
        unpacking: Arc::default(),
    };
    kontiki_routes::mount(api, BACKUP_CONTENTS_PATH, reader.clone());
    kontiki_routes::mount(api, VOLUME_FILES_PATH, reader.clone());
    kontiki_routes::mount(api, GENERATION_PATH, Generation(store.clone()));
    if reader.destination.is_some() { Some(Arc::new(reader)) } else { None }
}

struct Generation(Store);

impl Handler for Generation {
    async fn handle(&self, _: Route, _: &UserInfo, _: &Request<Bytes>) -> HandlerResult {
        json(&self.0.generation())
    }
}

#[async_trait]
impl Backups for Reader {
    async fn restore(
        &self,
        cx: &Context,
        node: &str,
        volume: &PersistentVolume,
        from: &Saved,
        report: Report<'_>,
    ) -> Result<u64> {
        let destination = self.destination()?;
        let path = &from.repository;
        let passphrase = self.contents.passphrase()?.ok_or_else(|| {
            PermanentFailure("the leading server needs --backup-passphrase-file".to_owned())
        })?;
        let repository = Repository::open(destination.clone(), path, &passphrase).await?;
        let repository = repository.ok_or_else(|| {
            PermanentFailure(format!(
                "{path} is not in {destination}, or --backup-passphrase-file does not open it"
            ))
        })?;
        let task = Task::Restore {
            volume: volume.name().to_owned(),
            key: repository.key(),
            snapshot: from.snapshot.clone(),
            accepts_damage: annotation(volume, ACCEPT_DAMAGE) == Some("true"),
        };
        let mut link = cx.nodes.open(node, task).await?;
        let damage = match repository.serve_restore(&mut link, &from.snapshot, report).await {
            Err(damage) if damage.is::<Damaged>() => damage,
            outcome => return Ok(outcome?.lost),
        };
        let failure = PermanentFailure(format!(
            "{damage}. Restore a backup in another repository, or take what is left with `kubectl \
             annotate pv {} {ACCEPT_DAMAGE}=true`",
            volume.name()
        ));
        self.damage.add(path, damage);
        Err(failure.into())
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
                let backup = query.get("backup");
                let namespace = query.get("namespace");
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
                let node = name("node")?;
                let image = File::Image(name("volume")?.to_owned());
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
        destination.context(
            "this server has no backups of volumes: give it --backup-dir or --backup-s3-bucket",
        )
    }

    async fn lines(self, query: Query) -> Vec<Item> {
        let items = match query.get("backup") {
            Some(backup) if query.flag("file") => self.volumes_of_file(backup, &query).await,
            Some(backup) => Box::pin(self.read(backup, &query)).await,
            None => self.newest_entries().await,
        };
        let adapt = if query.flag("warnings") { Some } else { Item::without_warnings };
        match items {
            Ok(items) => items.into_iter().filter_map(adapt).chain([Item::End]).collect(),
            Err(error) => vec![Item::Failed(format!("{error:#}"))],
        }
    }

    async fn read(&self, backup: &str, query: &Query) -> Result<Vec<Item>> {
        let Some(destination) = self.destination.clone() else {
            return self.read_local(backup, query).await;
        };
        let inventory = Inventory::read(&destination.impatient()).await?;
        if Name::parse(backup)
            .is_some_and(|name| !inventory.has_backup(name) && self.local.has(name))
        {
            return self.read_local(backup, query).await;
        }
        let own = Line::own(&self.store, &self.data_dir).await?;
        let stored = select::in_line(&inventory.backups, backup, &own)?;
        let name = stored.name;
        let line = if own.is_own(&name) {
            own
        } else {
            Line::read_for_backup(&destination, &name).await?
        };
        let mut items = vec![Item::Name(name.to_string())];
        items.extend(self.warn_if_abandoned(&inventory, name).await?);
        let namespace = query.non_empty("namespace");
        items.extend(volumes_of(&destination, &inventory, &line, name, namespace).await?);
        items.extend(self.namespace(&destination, &inventory.backups, &line, stored, query).await?);
        Ok(items)
    }

    /// Reads one of this server's local snapshots. Its volumes are found like those of a file.
    async fn read_local(&self, backup: &str, query: &Query) -> Result<Vec<Item>> {
        let snapshots = self.local.list().await?;
        let line = Line::own(&self.store, &self.data_dir).await?;
        let stored = select::in_line(&snapshots, backup, &line)
            .context("the server that answers has no destination, only its local snapshots")?;
        let name = stored.name.to_string();
        let volumes = self.volumes_of_file(&name, query).await?;
        let folder = self.local.as_destination();
        let objects = self.namespace(&folder, &snapshots, &line, stored, query).await?;
        Ok([Item::Name(name)].into_iter().chain(volumes).chain(objects).collect())
    }

    /// Returns the objects of the query's namespace in `stored`, which is one of `all`.
    async fn namespace(
        &self,
        destination: &Destination,
        all: &[Stored],
        line: &Line,
        stored: Stored,
        query: &Query,
    ) -> Result<Vec<Item>> {
        let Some(namespace) = query.non_empty("namespace") else { return Ok(Vec::new()) };
        let name = stored.name;
        let objects = self.objects(destination, stored, namespace.to_owned()).await?;
        let Some(saved_namespace) = objects.first() else {
            bail!(
                "{name} has no namespace {namespace:?}; give an earlier time or another name. {}",
                select::overview(all)
            );
        };
        // A terminating namespace may be incomplete. That is acceptable with `--only`, which
        // reports missing objects.
        if meta::is_deleting(saved_namespace) && !query.flag("only") {
            let mut earlier = all.iter().map(|stored| stored.name);
            let earlier = earlier.rfind(|other| *other < name && line.contains(other));
            let remedy = earlier.map_or("no earlier backup is left".to_owned(), |earlier| {
                format!("restore the backup before it, {earlier}")
            });
            bail!(
                "{namespace} was being deleted when {name} was taken, so parts are missing; {remedy}"
            );
        }
        Ok(objects.into_iter().map(Item::Object).collect())
    }

    /// Returns the volume backups that belong to a local backup file. `name` is the name that the
    /// file would have as a scheduled backup.
    async fn volumes_of_file(&self, name: &str, query: &Query) -> Result<Vec<Item>> {
        let name = Name::parse(name).with_context(|| format!("{name:?} is no name of a backup"))?;
        let Some(destination) = &self.destination else { return Ok(Vec::new()) };
        let own = Line::own(&self.store, &self.data_dir).await?;
        let line =
            if own.is_own(&name) { own } else { Line::read_for_backup(destination, &name).await? };
        let inventory = Inventory::read(&destination.impatient()).await?;
        volumes_of(destination, &inventory, &line, name, query.non_empty("namespace")).await
    }

    async fn warn_if_abandoned(&self, inventory: &Inventory, backup: Name) -> Result<Option<Item>> {
        let abandoned = abandoned::find(&self.store, &inventory.backups).await?;
        Ok(abandoned.contains(&backup).then(|| {
            Item::Warning(format!(
                "{backup} is from a history that this cluster abandoned when its store was set \
                 back to an older disk"
            ))
        }))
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
        let passphrase = self.contents.passphrase()?;
        let file = fetch::download(destination, stored, &scratch, passphrase.clone()).await;
        let file = file.map_err(|error| {
            if error.is::<Locked>() {
                error.context("servers use their --backup-passphrase-file")
            } else {
                error
            }
        })?;
        let own = kontiki_pki::Directory::new(&self.data_dir).load()?;
        let local_file = self.local.path(stored.name);
        let read = move || -> Result<Vec<Value>> {
            let _lock = lock;
            let directory = tempfile::tempdir_in(scratch)?;
            let backup = Unpacked::new(file.path(), directory.path())?;
            drop(file);
            let keys = if local::is_local(&backup.inspection) {
                local::keys::data_keys(&backup, &local_file)?
            } else {
                namespace::data_keys(&backup, own.as_ref(), passphrase.as_deref())?
            };
            namespace::objects(&backup, &keys, &name)
        };
        let objects = tokio::task::spawn_blocking(read).await?;
        objects.with_context(|| format!("cannot read {}", stored.name))
    }

    /// The newest backup of each volume in this cluster's line, or an entry that says it has none.
    async fn newest_entries(&self) -> Result<Vec<Item>> {
        let destination = self.destination()?;
        let line = Line::own(&self.store, &self.data_dir).await?;
        let mut search = newest::NewestData::default();
        let inventory = Inventory::read(&destination.impatient()).await?;
        let catalogs = inventory.catalogs_to_continue(&line);
        if catalogs.is_empty() && line.has_lost_origin(&inventory.backups) {
            bail!(
                "the backup that this cluster was restored from has expired; name one of `kontiki \
                 backup list` with --backup"
            );
        }
        let mut items = Vec::new();
        let newest_catalog = catalogs.first().copied();
        if let Some(name) = newest_catalog {
            items.extend(self.warn_if_abandoned(&inventory, name).await?);
        }
        for name in catalogs {
            let catalog = match catalog::read(&destination, name).await {
                Ok(catalog) => catalog,
                Err(error) if !search.has_data() => {
                    return Err(error.context("if a catalog is damaged, move it away"));
                }
                // Skipping an unreadable catalog could restore outdated data.
                Err(error) => {
                    search.add_unknown(name);
                    items.push(Item::LostCatalog(format!(
                        "{error:#}. Try again; if this lasts, volumes that were not saved since \
                         need --backup"
                    )));
                    break;
                }
            };
            let Some(catalog) = catalog else { continue };
            search.add(name, &catalog);
        }
        if let Some(lost) = inventory.lost_catalogs().find(|name| line.contains(name)) {
            search.add_unknown(lost);
            items.push(Item::LostCatalog(catalog::Lost(lost).to_string()));
        }
        items.extend(search.into_items());
        Ok(items)
    }
}
