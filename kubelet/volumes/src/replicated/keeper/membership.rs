//! How a copy begins, and how it ends: with its volume, or because another node has its place.

use std::{num::NonZeroU64, time::Duration};

use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{Object, replicated_volumes::copy_key};
use kontiki_base::digest::sha256;
use kontiki_client::ObjectKey;
use kontiki_kubelet_drbd::{Files, History};
use kontiki_replication::{Copies, Side};
use tokio::time::{Instant, sleep};

use super::{Keeper, READ_INTERVAL, TICK, actions::on_files, blocking};
use crate::{
    Error,
    local::{image::Image, location, plan, space, sync},
    replicated::{
        link,
        record::{self, Snapshot},
    },
};

/// How often a converted volume looks whether the pods of the local one have ended.
const IMAGE_INTERVAL: Duration = Duration::from_secs(1);

impl Keeper<'_> {
    /// Prepares the files of a new copy, and then names its port. Files that are missing later are
    /// lost ones, and must not claim to have the volume's data.
    pub(super) async fn register(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let record = snapshot.stored.record;
        if record.pair == 0 {
            let size = plan::new_image_size(&snapshot.volume)?;
            let [a, b, c, d, e, f, g, h, ..] = sha256(&self.name);
            let number = NonZeroU64::new(u64::from_le_bytes([a, b, c, d, e, f, g, h]));
            let history = History::Begins(number.unwrap_or(NonZeroU64::MIN));
            let files = self.files.clone();
            blocking(move || files.ensure(size, history, space::check)).await?;
        } else if record.is_standby(snapshot.side) {
            // Until a converted volume has its data, an administrator may need this node's files.
            if snapshot.stored.ports[record.writer as usize].is_none() {
                self.paused_until = Instant::now() + IMAGE_INTERVAL;
                return Ok(());
            }
            // The node may have had a copy before, whose history DRBD could refuse as unrelated.
            self.calls.refuse();
            self.close().await?;
            if self.running.is_some() {
                return Ok(());
            }
            self.forget_history().await?;
        } else if !self.take_local_image(snapshot).await? {
            self.paused_until = Instant::now() + IMAGE_INTERVAL;
            return Ok(());
        }
        // The files may be new, or those of an earlier copy.
        self.mark = on_files(self.folder(), Files::mark).await?;
        let mut stored = snapshot.stored.clone();
        let port = link::choose_port(self.manager, self.store, &self.name)?;
        stored.ports[snapshot.side as usize] = Some(port);
        self.store_record(snapshot, stored).await
    }

    /// Makes the copy one that gets all its data from the writer.
    pub(super) async fn forget_history(&mut self) -> Result<(), Error> {
        self.remove_device().await?;
        on_files(self.folder(), Files::forget_history).await
    }

    /// Does the same for a disk that was set back. It gets the record's mark only afterwards, so that
    /// an interrupted call is repeated.
    pub(super) async fn start_over(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let size = snapshot.size()?;
        let mark = snapshot.stored.marks[snapshot.side as usize];
        self.forget_history().await?;
        on_files(self.folder(), move |files| {
            files.ensure(size, History::Unknown, space::check)?;
            files.set_mark(mark)
        })
        .await?;
        self.mark = mark;
        Ok(())
    }

    /// Makes the image of a former local volume this node's copy. Returns `false` while pods of the
    /// local volume are left.
    async fn take_local_image(&mut self, snapshot: &Snapshot) -> Result<bool, Error> {
        let manager = self.manager;
        let _lock = manager.local_volumes.lock(&self.name).lock_owned().await;
        let uses = manager.storage.list();
        let mut used = uses.iter().filter_map(|one| one.record.volume.persistent_volume());
        if used.any(|one| one.name() == self.name && plan::is_made_here(one, &manager.node.name)) {
            return Ok(false);
        }
        let image = self.local_image(&snapshot.volume);
        let size = plan::image_size(&snapshot.volume)?;
        let pair = snapshot.stored.record.pair;
        if tokio::fs::try_exists(&image.file).await? {
            location::refuse_replaced(manager, &self.name, &image.file).await?;
            if image.is_smaller_than(size).await? {
                Box::pin(image.grow(size, false)).await?;
            }
            image.detach().await?;
            // A device that is open stays attached, and could be written behind DRBD's back.
            if image.device().await?.is_some() {
                return Ok(false);
            }
            let number = NonZeroU64::new(pair).unwrap_or(NonZeroU64::MIN);
            let files = self.files.clone();
            blocking(move || files.take_image(&image.file, number, space::check)).await?;
        } else if snapshot.stored.record.is_writer(snapshot.side) {
            let file = image.file.display().to_string();
            if !tokio::fs::try_exists(self.files.data()).await? {
                return Err(Error::DataMissing { name: self.name.clone(), file });
            }
            let files = self.files.clone();
            if blocking(move || Ok(files.pair())).await? != pair {
                return Err(Error::CopyBeforeRestore { copy: self.folder(), file });
            }
        }
        Ok(true)
    }

    fn local_image(&self, volume: &PersistentVolume) -> Image {
        let path = self.manager.options.paths.local_volumes().join(&self.name);
        let usual = sync::image_of(volume);
        let file = path.with_extension("img");
        Image { file, mount_point: usual.mount_point.and(Some(path)), options: usual.options }
    }

    /// Removes the device of a copy that has been replaced. Its files are the only fallback until
    /// the new copy is ready.
    pub(super) async fn leave(&mut self, cached: &PersistentVolume) -> Result<(), Error> {
        self.latest = None;
        if self.minor.is_some() {
            self.remove_device().await?;
        }
        let node = &self.manager.node.name;
        let finalizer = copy_key(node);
        let is_needless = |volume: &PersistentVolume| {
            plan::has_finalizer(volume, &finalizer)
                && Side::on_node(volume, node).is_none()
                && Copies::of(volume).is_some_and(|copies| copies.risk().is_none())
        };
        if !is_needless(cached) {
            return Ok(());
        }
        let volume = record::read_unless_restored(self.manager, &self.name).await?;
        if let Some(volume) = volume.filter(is_needless) {
            self.remove_device().await?;
            on_files(self.folder(), Files::remove).await?;
            self.mark = 0;
            self.drop_finalizer(&volume, &finalizer).await?;
        }
        Ok(())
    }

    /// Removes the device. The files are removed only if the volume says so.
    pub(super) async fn retire(&mut self, volume: Option<&PersistentVolume>) -> Result<(), Error> {
        self.remove_device().await?;
        let finalizer = copy_key(&self.manager.node.name);
        if let Some(volume) = volume.filter(|volume| plan::has_finalizer(volume, &finalizer)) {
            if plan::deletes_data(volume) {
                let files = self.files.clone();
                blocking(move || files.remove().and_then(|()| files.forget_pair())).await?;
                // A converted volume may end before its image was taken.
                let image = self.local_image(volume);
                image.detach().await?;
                image.remove().await?;
            }
            self.drop_finalizer(volume, &finalizer).await?;
        }
        self.manager.copies.ports.lock().remove(&self.name);
        Ok(())
    }

    /// Also waits for the cache to show it. Otherwise the work would be repeated, and a node is
    /// forbidden to ask for a volume that is no longer its own.
    async fn drop_finalizer(&mut self, volume: &PersistentVolume, own: &str) -> Result<(), Error> {
        sync::drop_finalizer(self.manager, volume, own).await?;
        let key = ObjectKey::from_object(volume);
        let deadline = Instant::now() + READ_INTERVAL;
        while Instant::now() < deadline
            && self.store.get(&key).is_some_and(|cached| plan::has_finalizer(&cached, own))
        {
            sleep(TICK).await;
        }
        Ok(())
    }

    async fn remove_device(&mut self) -> Result<(), Error> {
        self.gate.close();
        self.calls.refuse();
        self.minor = None;
        let resource = self.resource.clone();
        blocking(move || resource.remove()).await
    }
}
