//! Keeps pods from a folder that an adopted volume has replaced.
//!
//! A store that is restored from an earlier backup names that folder again. So the node remembers it
//! by an empty file among its volumes, which stays if the volume moves or is deleted.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;
use kontiki_base::{digest::sha256_hex, fs::sync_directory};
use kontiki_transfer::state::{ADOPTED_FROM, Folder};

use crate::{Error, in_background};

/// Notes the former folder of an adopted volume of this node. Call this once pods may use its image.
pub(crate) async fn remember(
    directory: &Path,
    node: &str,
    volume: &PersistentVolume,
) -> io::Result<()> {
    let folder = volume.annotation(ADOPTED_FROM).and_then(|text| serde_json::from_str(text).ok());
    let Some(Folder { path, .. }) = folder.filter(|folder: &Folder| folder.node == node) else {
        return Ok(());
    };
    let mark = mark(directory, volume.name(), Path::new(&path));
    let directory = directory.to_owned();
    in_background(move || {
        if mark.try_exists()? {
            return Ok(());
        }
        let marks = mark.with_file_name("");
        fs::create_dir_all(&marks)?;
        File::create(&mark)?.sync_all()?;
        sync_directory(&marks)?;
        sync_directory(&directory)
    })
    .await
}

/// Fails if a volume names the folder that it had before its adoption.
pub(crate) async fn refuse(directory: &Path, volume: &PersistentVolume) -> Result<(), Error> {
    let spec = volume.spec.as_ref();
    let host_path = spec.and_then(|spec| Some(&spec.host_path.as_ref()?.path));
    let Some(folder) = host_path.or(spec.and_then(|spec| Some(&spec.local.as_ref()?.path))) else {
        return Ok(());
    };
    refuse_folder(directory, volume.name(), Path::new(folder)).await
}

/// Fails if the volume of this name was adopted from the folder.
pub(crate) async fn refuse_folder(
    directory: &Path,
    volume: &str,
    folder: &Path,
) -> Result<(), Error> {
    let mark = mark(directory, volume, folder);
    // A disk of volumes that cannot be read must not stop the pods of other folders.
    if !tokio::fs::try_exists(&mark).await.unwrap_or(false) {
        return Ok(());
    }
    let image = directory.join(format!("{volume}.img"));
    Err(Error::OutdatedFolder { folder: folder.into(), image, mark })
}

fn mark(directory: &Path, volume: &str, folder: &Path) -> PathBuf {
    directory.join("adopted").join(sha256_hex(format!("{volume} {}", folder.display())))
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    fn volume(name: &str, annotations: &Value, spec: &Value) -> PersistentVolume {
        let metadata = json!({"name": name, "annotations": annotations.clone()});
        PersistentVolume::from_value(json!({"metadata": metadata, "spec": spec.clone()})).unwrap()
    }

    #[tokio::test]
    async fn only_the_former_folder_of_the_same_volume_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let from = json!({ADOPTED_FROM: r#"{"node": "n1", "path": "/old"}"#});
        let adopted = volume("v", &from, &json!({"local": {"path": "/volumes/v"}}));
        let restored =
            |name: &str, kind: &str| volume(name, &json!({}), &json!({kind: {"path": "/old"}}));
        remember(directory, "n2", &adopted).await.unwrap();
        refuse(directory, &restored("v", "local")).await.unwrap();

        remember(directory, "n1", &adopted).await.unwrap();
        refuse(directory, &adopted).await.unwrap();
        refuse(directory, &restored("other", "local")).await.unwrap();
        refuse(directory, &restored("v", "hostPath")).await.unwrap_err();
        let refusal = refuse(directory, &restored("v", "local")).await;
        let Err(Error::OutdatedFolder { mark, .. }) = refusal else { panic!("{refusal:?}") };
        fs::remove_file(mark).unwrap();
        refuse(directory, &restored("v", "local")).await.unwrap();
    }
}
