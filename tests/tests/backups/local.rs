//! The snapshots that a server keeps on its own disk.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use kontiki_json::json;
use kontiki_tests::{
    command::{run, run_kontiki},
    server::Server,
};

use super::{files, problems, text};

/// Base64 without repetitions, so that the store's compression leaves it unchanged.
const VALUE: &str = "q7Zp2LxW9vKd4RbT8mYc1HsJ6nGf3UeA";
const SECRET: &str = "/api/v1/namespaces/default/secrets/key";

fn snapshots(server: &Server) -> Result<Vec<PathBuf>> {
    let folder = server.data_dir().join("local-snapshots");
    let names = files(&folder)?.into_iter().filter(|name| name.ends_with(".backup"));
    Ok(names.map(|name| folder.join(name)).collect())
}

fn show_the_secret(server: &Server) -> Result<bool> {
    let contents = snapshots(server)?.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?;
    Ok(String::from_utf8_lossy(&contents.concat()).contains(VALUE))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_store_comes_back_by_the_printed_command_after_all_rotations() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "data": {"value": VALUE},
    });
    server.kontiki_with_input(&["apply", "-f", "-"], Some(&secret.to_string()))?.success()?;
    for number in 0..6 {
        super::create(&server, &format!("change-{number}"), 4).await?;
        server.kontiki(&["backup", "now"])?.success()?;
    }
    let listed = server.kontiki(&["backup", "list"])?.success()?;
    ensure!(listed.matches(".backup").count() == 5, "{listed}");
    ensure!(snapshots(&server)?.len() == 5 && show_the_secret(&server)?);

    server.kontiki(&["rotate", "encryption-key", "--compact"])?.success()?;
    let kept = snapshots(&server)?;
    ensure!(kept.len() == 1 && !show_the_secret(&server)?, "{kept:?}");
    server.kontiki(&["rotate", "ca"])?.success()?;
    server.kontiki(&["rotate", "ca", "--retire"])?.success()?;
    let name = text(kept[0].file_name().context("no name")?.as_ref());
    let elsewhere = tempfile::tempdir()?;
    let copy = elsewhere.path().join("copy");
    fs::copy(&kept[0], &copy)?;
    for backup in ["latest", &name, &text(&kept[0]), &text(&copy)] {
        server.kontiki(&["delete", "secret", "key"])?.success()?;
        server.kontiki(&["restore", backup, "-n", "default", "--only", "secret/key"])?.success()?;
        ensure!(server.get(SECRET).await?["data"]["value"] == VALUE, "{backup}");
    }
    ensure!(problems(&server).is_empty(), "{:#?}", problems(&server));

    server.kill()?;
    fs::write(server.data_dir().join("store/state/CURRENT"), "noise")?;
    let error = run(server.command()?, None)?.failure()?;
    let (_, line) = error.rsplit_once("and run: kontiki ").context(error.clone())?;
    ensure!(line.contains(&text(&kept[0])), "{line}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("\"$0\" {line}")]).arg(server.command()?.get_program());
    run(shell, None)?.success()?;
    server.start_ready().await?;
    ensure!(server.get(SECRET).await?["data"]["value"] == VALUE);
    ensure!(snapshots(&server)?.contains(&kept[0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_upgrade_takes_one_which_stays_and_leads_back() -> Result<()> {
    let mut server = Server::new("one")?.with(&["--cluster-version=4"]);
    for _ in 0..2 {
        server.start_ready().await?;
        server.kill()?;
    }
    ensure!(!server.log().contains("taken for an upgrade"), "{}", server.log());

    server.remove_flag("--cluster-version=4");
    let earlier = server.log().matches("cluster version raised").count();
    server.start_ready().await?;
    let has_risen = || Ok(server.log().matches("cluster version raised").count() > earlier);
    super::until(&server, "the cluster version has risen", has_risen).await?;
    for number in 0..6 {
        super::create(&server, &format!("change-{number}"), 4).await?;
        server.kontiki(&["backup", "now"])?.success()?;
    }
    let listed = server.kontiki(&["backup", "list"])?.success()?;
    ensure!(listed.matches(".backup").count() == 6, "{listed}");
    let row = listed.lines().find(|row| row.contains("before an upgrade"));
    let snapshot = row.and_then(|row| row.split(' ').find(|word| word.ends_with(".backup")));
    let snapshot = snapshot.context(listed.clone())?;
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pvc-1"},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Mi"},
            "claimRef": {"namespace": "default", "name": "data"}, "hostPath": {"path": "/unused"},
        },
    });
    server.kontiki_with_input(&["apply", "-f", "-"], Some(&volume.to_string()))?.success()?;
    server.signal("TERM")?;
    server.ended().await?;
    let images = server.data_dir().join("kubelet/local-volumes");
    fs::create_dir_all(&images)?;
    for image in ["pvc-1.img", "pvc-2.img"] {
        fs::File::create(images.join(image))?.set_len(1 << 20)?;
    }

    let data = text(&server.data_dir());
    let restore = ["snapshot", "restore", snapshot, "--data-dir", &data];
    ensure!(run_kontiki(&restore)?.failure()?.contains("give --replace-store"));
    let restored = run_kontiki(&[&restore[..], &["--replace-store"]].concat())?;
    let notes = restored.stderr.clone();
    restored.success()?;
    let mut server = server.with(&["--cluster-version=4"]);
    server.start_ready().await?;
    let status = server.get("/kontiki/v1/members/status").await?;
    ensure!(status["clusterVersion"] == 4, "{status}");

    let manifests = notes.split_once("<<'END'\n").and_then(|(_, rest)| rest.split_once("\nEND\n"));
    let (manifests, _) = manifests.context(notes.clone())?;
    server.kontiki_with_input(&["apply", "-f", "-"], Some(manifests))?.success()?;
    for (name, claim) in [("pvc-1", "data"), ("pvc-2", "CLAIM")] {
        let volume = server.get(&format!("/api/v1/persistentvolumes/{name}")).await?;
        let spec = &volume["spec"];
        ensure!(spec["local"]["path"] == text(&images.join(name)).as_str(), "{volume}");
        ensure!(spec["claimRef"]["name"] == claim, "{volume}");
        ensure!(spec["persistentVolumeReclaimPolicy"] == "Retain", "{volume}");
    }
    Ok(())
}
