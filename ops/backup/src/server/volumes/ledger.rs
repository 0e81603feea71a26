//! Holds the newest backup's catalog. All of the leader's catalog updates go through this module.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Method;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;
use kontiki_client::{Client, ObjectKey, Patch};
use kontiki_json::{Value, json};
use kontiki_repository::Objects;
use kontiki_transfer::state::{Catalog, Entry, LAST_BACKUP, LAST_VERIFIED};
use kontiki_volumes::{Context, objects::annotation};
use tokio::sync::{Mutex, watch};

use super::plan::{self, ClusterObjects};
use crate::server::{
    catalog,
    contents::BackupSource,
    expiry::Expiry,
    inventory::{Inventory, cataloged_key, pin_key},
    name::Name,
};

pub(super) struct Current {
    pub(super) name: Name,
    pub(super) catalog: Catalog,
}

impl Current {
    pub(super) fn entry(&self, volume: &str) -> Option<&Entry> {
        self.catalog.claims.iter().find(|entry| entry.volume == volume)
    }
}

pub(super) struct Ledger {
    cx: Context,
    contents: Arc<BackupSource>,
    expiry: Expiry,
    /// The current catalog, as written to the destination. Receivers are notified of a new backup,
    /// but not of changes to its catalog.
    current: watch::Sender<Option<Arc<Current>>>,
    writing: Mutex<()>,
}

impl Ledger {
    pub(super) fn new(cx: Context, contents: Arc<BackupSource>, expiry: Expiry) -> Ledger {
        Ledger { cx, contents, expiry, current: watch::Sender::new(None), writing: Mutex::new(()) }
    }

    pub(super) fn current(&self) -> Option<Arc<Current>> {
        self.current.borrow().clone()
    }

    pub(super) fn new_backups(&self) -> watch::Receiver<Option<Arc<Current>>> {
        self.current.subscribe()
    }

    /// Returns the lock that is held while catalogs are written or deleted.
    pub(super) fn writing(&self) -> &Mutex<()> {
        &self.writing
    }

    /// Makes `name` the current backup and reads or creates its catalog, unless a later backup is
    /// already current. Returns the current backup.
    pub(super) async fn open(&self, name: Name) -> Result<Arc<Current>> {
        let writing = self.writing.lock().await;
        if let Some(current) = self.current().filter(|current| current.name >= name) {
            return Ok(current);
        }
        let catalog = Box::pin(self.read_or_begin(name)).await?;
        // Retention runs now, because only the new catalog shows whether the previous backup was a
        // deleted claim's last.
        if catalog.is_some() {
            Box::pin(self.expiry.apply(name)).await;
        }
        let current = Arc::new(Current { name, catalog: catalog.unwrap_or_else(plan::empty) });
        for entry in &current.catalog.claims {
            self.annotate(entry).await;
        }
        self.current.send_replace(Some(current.clone()));
        drop(writing);
        Ok(current)
    }

    /// Reads a backup's catalog, or creates and writes it. Returns `None` if there are no claims
    /// and no earlier catalog.
    async fn read_or_begin(&self, name: Name) -> Result<Option<Catalog>> {
        let destination = &self.expiry.destination;
        let line = self.contents.line().await?;
        let mut previous = None;
        let inventory = Inventory::read(destination).await?;
        // A second catalog would hide the loss, and the data of the first would look unused.
        ensure!(!inventory.has_lost_catalog(name), catalog::Lost(name));
        // A marker is missing if the catalog is of 0.3.0, or its leader was interrupted.
        for &unmarked in inventory.catalogs.difference(&inventory.cataloged) {
            if line.is_own(&unmarked) && inventory.has_backup(unmarked) {
                destination.put(&cataloged_key(unmarked), Bytes::new()).await?;
            }
        }
        // The new catalog inherits nothing from a lost one. So that backup must stay even after its
        // catalog has been put back.
        for lost in inventory.lost_catalogs() {
            if line.is_own(&lost) && !inventory.pins.contains(&lost) {
                destination.put(&pin_key(lost), Bytes::new()).await?;
            }
        }
        let catalogs = inventory.catalogs_to_continue(&line);
        if let Some(newest) = catalogs.into_iter().find(|catalog| *catalog <= name) {
            let found = catalog::read(destination, newest).await;
            let found = found.context("if a catalog is damaged, move it away")?;
            let found =
                found.with_context(|| format!("the catalog of {newest} has disappeared"))?;
            if newest == name {
                return Ok(Some(found));
            }
            previous = Some((newest, found));
        }
        let client = &self.cx.client;
        let objects = ClusterObjects {
            namespaces: list_at(client, "namespaces", name).await?,
            claims: list_at(client, "persistentvolumeclaims", name).await?,
            volumes: list_at(client, "persistentvolumes", name).await?,
        };
        let keep_deleted = self.expiry.retention().deleted_claims;
        let is_kept = |backup| inventory.has_backup(backup);
        let mut new = plan::catalog(name, previous.as_ref(), &objects, keep_deleted, is_kept);
        if previous.is_none() && line.has_lost_origin(&inventory.backups) {
            // The backup that this cluster was restored from has expired. The backups that the
            // volumes' annotations name may be older than that one, so the entries start without
            // data.
            new.claims.iter_mut().for_each(|entry| entry.saved = None);
        }
        let had_catalog =
            previous.is_some() || inventory.cataloged.iter().any(|earlier| line.is_own(earlier));
        if new.claims.is_empty() && !had_catalog {
            return Ok(None);
        }
        catalog::write(destination, name, &new).await?;
        destination.put(&cataloged_key(name), Bytes::new()).await?;
        Ok(Some(new))
    }

    /// Changes the entry of a volume in the current catalog.
    pub(super) async fn update(
        &self,
        volume: &str,
        change: impl Fn(&mut Entry) + Sync,
    ) -> Result<()> {
        self.update_since(None, volume, |_, entry| change(entry)).await
    }

    /// Changes a volume's entry in every catalog from the backup `first` up to the current one.
    pub(super) async fn update_since(
        &self,
        first: Option<Name>,
        volume: &str,
        change: impl Fn(Name, &mut Entry) + Sync,
    ) -> Result<()> {
        let _writing = self.writing.lock().await;
        let destination = &self.expiry.destination;
        let current = self.current().context("no backup is current")?;
        let changed = |name: Name, former: &Catalog| {
            let mut catalog = former.clone();
            let deleted = catalog.deleted.iter_mut().map(|deleted| &mut deleted.entry);
            let mut entries = catalog.claims.iter_mut().chain(deleted);
            change(name, entries.find(|entry| entry.volume == volume)?);
            catalog.complete = catalog.claims.iter().all(|entry| entry.error.is_none());
            (catalog != *former).then_some(catalog)
        };
        if let Some(first) = first.filter(|first| *first < current.name) {
            for &name in Inventory::read(destination).await?.catalogs.range(first..current.name) {
                let former = catalog::read(destination, name).await?;
                if let Some(catalog) = former.and_then(|former| changed(name, &former)) {
                    catalog::write(destination, name, &catalog).await?;
                }
            }
        }
        let name = current.name;
        let Some(catalog) = changed(name, &current.catalog) else { return Ok(()) };
        catalog::write(destination, name, &catalog).await?;
        let updated = Arc::new(Current { name, catalog });
        self.current.send_if_modified(|current| {
            *current = Some(updated.clone());
            false
        });
        if let Some(entry) = updated.entry(volume) {
            self.annotate(entry).await;
        }
        Ok(())
    }

    /// Copies the last backup and the time of its verification from a catalog entry to the volume's
    /// annotations. The catalog is written first, so the volume never names a backup that a restore
    /// would not find. A failure is retried with the next catalog.
    async fn annotate(&self, entry: &Entry) {
        let key = ObjectKey::new("", &entry.volume);
        let Some(volume) = self.cx.volumes.get(&key) else { return };
        let saved = entry.saved.as_ref().and_then(|saved| serde_json::to_string(saved).ok());
        let verified = entry.verification.completed.map(|time| format!("{time:.0}"));
        if annotation(&*volume, LAST_BACKUP) == saved.as_deref()
            && annotation(&*volume, LAST_VERIFIED) == verified.as_deref()
        {
            return;
        }
        let patch = json!({"metadata": {
            "uid": volume.uid(), "annotations": {LAST_BACKUP: saved, LAST_VERIFIED: verified},
        }});
        match self.cx.client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await {
            Err(error) if !error.is_not_found() => {
                tracing::warn!("cannot note the last backup in volume {}: {error}", entry.volume);
            }
            _ => {}
        }
    }
}

/// Lists a resource at the backup's revision, or at the latest revision if that one is compacted.
async fn list_at<T: Object>(client: &Client, resource: &str, backup: Name) -> Result<Vec<T>> {
    let path = format!("/api/v1/{resource}");
    let exact = format!("{path}?resourceVersion={}&resourceVersionMatch=Exact", backup.revision);
    let reply = match client.call(Method::GET, &exact, None).await {
        Err(error) if error.is_expired() => client.call(Method::GET, &path, None).await?,
        reply => reply?,
    };
    let list = Value::parse(&reply.body)?;
    let items = list["items"].as_array().into_iter().flatten();
    Ok(items.map(T::read).collect::<Result<_, _>>()?)
}
