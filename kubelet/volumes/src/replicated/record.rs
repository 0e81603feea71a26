//! Reads and writes the record of a volume on a server.

use std::time::Duration;

use http::Method;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{Object, generation, replicated_volumes::RECORD};
use kontiki_client::{ObjectKey, Patch};
use kontiki_json::json;
use kontiki_replication::{Record, Side, StoredRecord};
use tokio::time::timeout;

use crate::{Error, VolumeManager, local::plan};

/// Writes may be held meanwhile, so a request is soon repeated, perhaps at another server.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// A volume as a server has returned it.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub volume: PersistentVolume,
    pub stored: StoredRecord,
    /// The copy of this node.
    pub side: Side,
}

impl Snapshot {
    /// Reads a record that is at least as new as the start of the call.
    pub(super) async fn read(manager: &VolumeManager, name: &str) -> Result<Snapshot, Error> {
        let volume = in_time(manager.node.client.get::<PersistentVolume>("", name)).await?;
        let side = Side::on_node(&volume, &manager.node.name);
        let side = side.ok_or_else(|| Error::NoCopy { name: name.to_owned() })?;
        let found = StoredRecord::read(&volume);
        let found = found.ok_or_else(|| Error::UnreadableRecord { name: name.to_owned() })?;
        // In this order, a restore between the two requests is noticed.
        let stored = found.clone().checked(read_generation(manager).await?, volume.uid());
        let snapshot = Snapshot { volume, stored: stored.clone(), side };
        // The leader and the scheduler have to learn that the record is from a backup.
        if stored.record == found.record {
            Ok(snapshot)
        } else {
            snapshot.write(manager, stored).await
        }
    }

    /// Returns the bytes that the copy needs.
    pub(super) fn size(&self) -> Result<u64, Error> {
        Ok(self.stored.size(plan::image_size(&self.volume)?))
    }

    pub(super) async fn write_record(
        &self,
        manager: &VolumeManager,
        record: Record,
    ) -> Result<Snapshot, Error> {
        self.write(manager, self.stored.clone().with_record(record)).await
    }

    /// Replaces the record, unless the volume has changed since it was read.
    pub(super) async fn write(
        &self,
        manager: &VolumeManager,
        stored: StoredRecord,
    ) -> Result<Snapshot, Error> {
        let patch = Patch::Merge(json!({"metadata": {
            "uid": self.volume.uid(),
            "resourceVersion": self.volume.metadata.resource_version,
            "annotations": {RECORD: stored.encode_next()},
        }}));
        let key = ObjectKey::from_object(&self.volume);
        let volume =
            in_time(manager.node.client.patch::<PersistentVolume>(&key, patch)).await?.object;
        // A restored cluster may have the very version that was read before the restore.
        let written = StoredRecord::read(&volume);
        match written {
            Some(stored) if stored.generation == read_generation(manager).await? => {
                Ok(Snapshot { volume, stored, side: self.side })
            }
            _ => Err(Error::NoAnswer),
        }
    }
}

/// Reads a volume of which the node has no copy. Returns `None` if its record is from a backup.
pub(super) async fn read_unless_restored(
    manager: &VolumeManager,
    name: &str,
) -> Result<Option<PersistentVolume>, Error> {
    let volume = in_time(manager.node.client.get::<PersistentVolume>("", name)).await?;
    let generation = read_generation(manager).await?;
    let checked = StoredRecord::read(&volume).map(|found| found.checked(generation, volume.uid()));
    Ok(checked.is_some_and(|stored| !stored.record.is_restored).then_some(volume))
}

async fn read_generation(manager: &VolumeManager) -> Result<u64, Error> {
    let reply = in_time(manager.node.client.call(Method::GET, generation::PATH, None)).await?;
    Ok(serde_json::from_slice(&reply.body).map_err(std::io::Error::other)?)
}

pub(super) async fn in_time<T>(
    request: impl Future<Output = Result<T, kontiki_client::Error>>,
) -> Result<T, Error> {
    Ok(timeout(ANSWER_MAX, request).await.map_err(|_| Error::NoAnswer)??)
}
