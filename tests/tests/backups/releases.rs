//! The backups that the last release has written, with a real volume.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_tests::{
    command::{kontiki, run},
    server::Server,
};

use super::{
    site::{Folder, Site, tree},
    text,
};

fn kept(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../raft/tests/data/0.4.0").join(name)
}

async fn check_secret(server: &Server) -> Result<()> {
    let secret = server.get("/api/v1/namespaces/shop/secrets/db").await?;
    ensure!(secret["data"]["password"] == STANDARD.encode("kept-by-0.4.0").as_str(), "{secret}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_gives_back_its_objects_and_its_volume() -> Result<()> {
    let folder = Folder::new()?;
    for file in tree(&kept("backups"))? {
        let copy = folder.backups().join(file.strip_prefix(kept("backups"))?);
        fs::create_dir_all(copy.parent().context("no folder")?)?;
        fs::copy(file, copy)?;
    }
    fs::copy(kept("passphrase"), folder.passphrase())?;
    let site = Site::restore(&folder, folder.server("new", &[])?, "latest", "a").await?;
    check_secret(&site.server).await?;
    let image = site.data("shop", "v").await?;
    let written = b"written by 0.4.0\n";
    ensure!(image.chunks(1024).any(|block| block.starts_with(written)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_is_encrypted_as_a_whole_opens() -> Result<()> {
    let mut server = Server::new("new")?;
    let arguments = [
        "snapshot".to_owned(),
        "restore".to_owned(),
        text(&kept("encrypted.backup")),
        format!("--passphrase-file={}", text(&kept("passphrase"))),
        format!("--data-dir={}", text(&server.data_dir())),
        format!("--node-name={}", server.name()),
    ];
    run(kontiki(&arguments)?, None)?.success()?;
    server.start_ready().await?;
    check_secret(&server).await
}
