//! The file that a consistent copy reads: a local volume's image, or the writer's copy of a
//! replicated volume.

use std::{
    io,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::PersistentVolume;

use super::{
    image::{self, Image},
    location,
    mounted::Mounted,
    plan, sync,
};
use crate::{VolumeManager, gate::Tenure, in_background};

pub(super) struct Original {
    pub image: Image,
    /// The time in which this node is the writer, if the volume is replicated.
    tenure: Option<Tenure>,
}

impl Original {
    pub(super) async fn find(manager: &VolumeManager, name: &str) -> io::Result<Original> {
        if let Some(tenure) = manager.copies.tenure(name) {
            let volume = manager.node.client.get::<PersistentVolume>("", name).await;
            let mut image = sync::image_of(&volume.map_err(io::Error::other)?);
            image.file = data_of_copy(manager, name);
            return Ok(Original { image, tenure: Some(tenure) });
        }
        let found = sync::fetch(manager, name).await?.filter(plan::is_usable).ok_or_else(|| {
            io::Error::other(format!(
                "local volume {name:?} is not on this node, or waits for its data"
            ))
        })?;
        if !location::has_own_image(&found).await? {
            plan::check_path(&found, &manager.options.paths.local_volumes())
                .map_err(io::Error::other)?;
        }
        Ok(Original { image: sync::image_of(&found), tenure: None })
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.tenure.is_some()
    }

    /// Returns the device through which the file may be written. Call this with the volume's lock.
    pub(super) async fn device(
        &self,
        manager: &VolumeManager,
        name: &str,
    ) -> io::Result<Option<PathBuf>> {
        let Some(tenure) = &self.tenure else {
            location::refuse_replaced(manager, name, &self.image.file).await?;
            return self.image.device().await.map_err(io::Error::other);
        };
        self.check()?;
        let file = self.image.file.clone();
        let device = tenure.device.clone();
        let is_written = self.image.mount_point.is_none()
            || in_background(move || has_file_system(&file, &device)).await?;
        Ok(is_written.then(|| tenure.device.clone()))
    }

    /// Fails if the peer may have written to the file.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.tenure.as_ref().is_none_or(Tenure::lasts) {
            return Ok(());
        }
        Err(io::Error::other("the other node has taken the volume over during the copy"))
    }

    /// Returns a directory at which the file system is mounted.
    pub(super) async fn root(&self) -> io::Result<Option<PathBuf>> {
        if self.tenure.is_none() {
            return Ok(self.image.mount_point.clone());
        }
        let file = self.image.file.clone();
        Ok(in_background(move || Mounted::find_copy(&file)).await?.map(|(path, _)| path))
    }
}

/// Returns whether a copy is mounted. Fails while a file system that has left the table of mounts
/// still writes to it.
fn has_file_system(data: &Path, device: &Path) -> io::Result<bool> {
    if Mounted::find_copy(data)?.is_some() {
        return Ok(true);
    }
    if image::is_claimed(device)? {
        return Err(io::Error::other("a pod of the volume is ending; try again"));
    }
    Ok(false)
}

pub(super) fn data_of_copy(manager: &VolumeManager, name: &str) -> PathBuf {
    kontiki_kubelet_drbd::Files::new(manager.options.paths.copies().join(name)).data()
}
