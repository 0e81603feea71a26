//! Copies the images of the old runtime into the folder from which a node imports archives, so that
//! its pods start without a pull. An image that cannot be copied is pulled as usual.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use k8s_cri::v1 as cri;
use kontiki_base::{digest::sha256_hex, fs::rename};
use kontiki_command::output::Output;
use kontiki_kubelet::runtime::{Runtime, ctr};

use crate::{
    old::{Installation, kubelet_folder, runtime},
    steps,
};

const PREFIX: &str = "old-runtime-";
/// The beginnings of the names of images that only the old distribution needs, unless a pod has them.
const OF_THE_DISTRIBUTION: [&str; 4] = [
    "docker.io/rancher/mirrored-pause",
    "registry.k8s.io/etcd",
    "registry.k8s.io/kube-",
    "registry.k8s.io/pause",
];
/// The label by which the pods of the control plane and of kube-proxy are known.
const OLD_PODS: [(&str, &str); 2] = [("tier", "control-plane"), ("k8s-app", "kube-proxy")];
/// An image takes room as an archive, as layers, and unpacked.
const ROOM_PER_BYTE: u64 = 5;
/// The part of the disk that stays free, well above the threshold of eviction.
const FREE_PERCENT_MIN: u64 = 20;
const IMPORT_MAX: Duration = Duration::from_secs(300);

/// Writes an archive for each image that has none yet. Returns those that are left out although a
/// pod has them, each with the reason.
pub(crate) async fn save(old: &Installation, data_dir: &Path) -> Result<Vec<String>> {
    let folder = data_dir.join("images");
    kontiki_files::create_private_directory(&folder)?;
    let runtime = runtime::connect(old).await?;
    let used = references_in_use(&runtime).await?;
    let is_among = |image: &cri::Image, references: &[String]| {
        references
            .iter()
            .any(|reference| *reference == image.id || image.repo_digests.contains(reference))
    };
    let mut images = runtime.list_images(cri::ListImagesRequest::default()).await?.images;
    // Any pod could use a copy, so these are pulled again with their pods' credentials.
    let private = kubelet_folder::private_images();
    images.retain(|image| !is_among(image, &private));
    // If room runs out, the images in use have come first.
    images.sort_by_key(|image| !is_among(image, &used));
    let disk = rustix::fs::statvfs(&folder)?;
    let reserved = disk.f_blocks * FREE_PERCENT_MIN / 100;
    let mut room = disk.f_bavail.saturating_sub(reserved) * disk.f_frsize;
    let mut left_out = Vec::new();
    for image in &images {
        let is_used = is_among(image, &used);
        let names: Vec<&String> = image.repo_tags.iter().chain(&image.repo_digests).collect();
        let Some(name) = names.first() else { continue };
        if !is_used && OF_THE_DISTRIBUTION.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        let archive = folder.join(format!("{PREFIX}{}.tar", &sha256_hex(&image.id)[..16]));
        if archive.exists() {
            // An earlier run has taken the room for the archive.
            room = room.saturating_sub(image.size * (ROOM_PER_BYTE - 1));
            continue;
        }
        let needed = image.size * ROOM_PER_BYTE;
        let saved = match room.checked_sub(needed) {
            Some(remaining) => export(&runtime, &names, &archive).await.map(|()| room = remaining),
            None => Err(anyhow!(
                "it needs {} MB in {}, besides {FREE_PERCENT_MIN} % of that disk",
                needed.div_ceil(1_000_000),
                folder.display()
            )),
        };
        if is_used && let Err(error) = saved {
            left_out.push(format!("{name} ({error:#})"));
        }
    }
    Ok(left_out)
}

/// Returns the ids or digests of the images of the pods that move.
async fn references_in_use(runtime: &Runtime) -> Result<Vec<String>> {
    let mut moving = runtime.sandboxes(None).await?;
    moving.retain(|sandbox| {
        let has_label =
            |(key, value): &(&str, &str)| sandbox.labels.get(*key).is_some_and(|own| own == value);
        !OLD_PODS.iter().any(has_label)
    });
    let mut containers = runtime.containers(None).await?;
    containers
        .retain(|container| moving.iter().any(|sandbox| sandbox.id == container.pod_sandbox_id));
    Ok(containers.into_iter().map(|container| container.image_ref).collect())
}

/// Fails if the runtime is no containerd, or has discarded the layers after unpacking them.
async fn export(runtime: &Runtime, names: &[&String], archive: &Path) -> Result<()> {
    let partial = archive.with_added_extension("partial");
    let exported = ctr::export(runtime, names, &partial).await;
    if exported.is_err() {
        kontiki_files::remove_if_exists(&partial)?;
    }
    exported?;
    fs::File::open(&partial)?.sync_all()?;
    Ok(rename(&partial, archive)?)
}

/// Deletes the archives once the node has imported them, so that unused images can be collected.
pub(crate) async fn remove_when_imported(data_dir: &Path) -> Result<()> {
    let imported = steps::until(IMPORT_MAX, "the node has not imported all images", || async {
        let records = fs::read_to_string(data_dir.join("kubelet/image-archives.json"));
        let records = records.unwrap_or_default();
        for archive in archives(data_dir) {
            let name = archive.file_name().unwrap_or_default().to_string_lossy();
            ensure!(
                records.contains(&*name),
                "see its Events, and then delete {}",
                archive.display()
            );
        }
        Ok(())
    });
    match imported.await {
        Ok(()) => remove(data_dir),
        Err(error) => {
            Output.note(&format!("Warning: {error:#}."));
            Ok(())
        }
    }
}

pub(crate) fn remove(data_dir: &Path) -> Result<()> {
    archives(data_dir).try_for_each(|archive| kontiki_files::remove_if_exists(&archive))
}

fn archives(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(data_dir.join("images")).into_iter().flatten().flatten();
    let own = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    own.map(|entry| entry.path())
}
