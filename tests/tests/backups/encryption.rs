//! Backups of the state that are encrypted as a whole.

use std::fs;

use anyhow::{Result, ensure};
use kontiki_json::json;
use kontiki_tests::{command::run_kontiki, server::Server};

use super::{
    problems,
    site::{Folder, Site},
    text,
};

/// A value without repetitions, so that the store's compression leaves it unchanged.
const SETTING: &str = "q7Zk2xWm9vLp4Rt8";
const NOTE: &str = "/api/v1/namespaces/default/configmaps/note";

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_state_shows_nothing_and_comes_back_in_every_way() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[])?).await?;
    site.claim("data", b"saved").await?;
    let note = json!({"metadata": {"name": "note"}, "data": {"text": SETTING}});
    site.create("/api/v1/namespaces/default/configmaps", &note).await?;
    let file = folder.backups().join(site.back_up().await?);
    let has_setting = |contents: Vec<u8>| String::from_utf8_lossy(&contents).contains(SETTING);
    ensure!(!has_setting(fs::read(&file)?));
    site.run(&format!("snapshot save {}", text(&folder.path("plain"))))?.success()?;
    ensure!(has_setting(fs::read(folder.path("plain"))?), "the search finds nothing anywhere");

    let file = text(&file);
    let passphrase = format!("--passphrase-file={}", text(&folder.passphrase()));
    let refusal = run_kontiki(&["snapshot", "status", &file])?.failure()?;
    ensure!(refusal.contains("is encrypted") && refusal.contains("--passphrase-file"), "{refusal}");
    let status = run_kontiki(&["snapshot", "status", &file, &passphrase])?.success()?;
    ensure!(status.contains("Revision:"), "{status}");

    site.run("restore latest -n default --to first")?.success()?;
    site.run(&format!("restore {file} -n default --to second {passphrase}"))?.success()?;
    for namespace in ["first", "second"] {
        ensure!(site.data(namespace, "data").await? == b"saved");
        ensure!(
            site.server.get(&NOTE.replace("default", namespace)).await?["data"]["text"] == SETTING
        );
    }
    ensure!(problems(&site.server).is_empty(), "{:#?}", problems(&site.server));
    site.server.kill()?;

    for (name, backup) in [("two", "latest"), ("three", &file)] {
        let mut server = folder.server(name, &["--backup-read-only"])?;
        folder.restore_into(&server, backup)?.success()?;
        server.start_ready().await?;
        ensure!(server.get(NOTE).await?["data"]["text"] == SETTING);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_passphrase_that_comes_later_takes_volumes_and_closes_all_files() -> Result<()> {
    let folder = Folder::new()?;
    let server = Server::new("one")?.with(&["--node-monitor-grace-period=1h"]);
    let site = Site::start(server.with(&["--backup-dir", &text(&folder.backups())])).await?;
    site.claim("data", b"saved").await?;
    let note = json!({"metadata": {"name": "note"}, "data": {"text": SETTING}});
    site.create("/api/v1/namespaces/default/configmaps", &note).await?;
    let refusal = site.run("backup now")?.failure()?;
    ensure!(refusal.contains("default/data is saved only if"), "{refusal}");

    let Site { mut server, node } = site;
    server.kill()?;
    let passphrase = format!("--passphrase-file={}", text(&folder.passphrase()));
    let offline = folder.path("offline");
    let data = format!("--data-dir={}", text(&server.data_dir()));
    run_kontiki(&["snapshot", "save", &text(&offline), "--offline", &data, &passphrase])?
        .success()?;
    let mut server = server.with(&["--backup-passphrase-file", &text(&folder.passphrase())]);
    server.start_ready().await?;
    let site = Site { server, node };
    let printed = site.run("backup now")?.success()?;
    ensure!(printed.contains("state and 1 volume"), "{printed}");
    let online = folder.path("online");
    site.run(&format!("snapshot save {} {passphrase}", text(&online)))?.success()?;
    for file in [folder.backups().join(site.last_backup().await?), online, offline] {
        ensure!(!String::from_utf8_lossy(&fs::read(&file)?).contains(SETTING));
        let data = format!("--data-dir={}", text(&folder.path("copy")));
        let refusal =
            run_kontiki(&["snapshot", "restore", &text(&file), &data, "--new-keys"])?.failure()?;
        ensure!(refusal.contains("the backup is encrypted"), "{refusal}");
    }
    Ok(())
}
