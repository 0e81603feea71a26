//! Backups to a directory: the schedule, retention, and a disk that is full.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_tests::{
    command::{run, run_kontiki},
    eventually,
    server::{Server, mode},
};

use super::{FAILURES, Helper, LAST_SUCCESS, create, files, metric, problems, rises, text, until};

async fn restart(server: &mut Server) -> Result<()> {
    server.signal("TERM")?;
    server.ended().await?;
    server.start_ready().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_has_one_backup_per_interval_and_it_can_be_restored() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name);
    fs::write(path("passphrase"), "correct horse\n")?;
    let passphrase = text(&path("passphrase"));
    // Each server has its own directory, so only the store can tell it of the other's backup.
    let server = |name: &str| {
        let flags = ["--backup-dir", &text(&path(name)), "--backup-passphrase-file", &passphrase];
        anyhow::Ok(Server::new(name)?.with(&flags))
    };
    let mut one = server("one")?;
    one.start_ready().await?;
    let taken = rises(&one, LAST_SUCCESS, 0.0).await?;
    let [name] = files(&path("one"))?.try_into().ok().context("not one file")?;
    let file = path("one").join(&name);
    assert_eq!((mode(&path("one"))?, mode(&file)?), (0o700, 0o600));
    assert_eq!(metric(&one, "kontiki_backup_size_bytes").await?, file.metadata()?.len() as f64);
    ensure!(metric(&one, "kontiki_backup_duration_seconds").await? > 0.0);
    ensure!(metric(&one, "kontiki_backup_age_seconds").await? < 3_600.0);
    let listed = one.kontiki(&["snapshot", "list"])?.success()?;
    ensure!(listed.lines().count() == 2 && listed.contains(&name), "{listed}");

    let token = one.token("server").await?;
    restart(&mut one).await?;
    assert_eq!(metric(&one, LAST_SUCCESS).await?, taken);
    let mut two = server("two")?.with(&["--join", &one.address(), "--token", &token]);
    two.start_ready().await?;
    for verb in ["promote", "move-leader"] {
        eventually(verb, || async { one.kontiki(&["member", verb, "two"])?.success() }).await?;
    }
    create(&two, "after-the-move", 100).await?;
    assert_eq!(rises(&two, LAST_SUCCESS, 0.0).await?, taken);

    let (file, data) = (text(&file), text(&path("restored")));
    let restore = ["snapshot", "restore", &file, "--data-dir", &data, "--node-name", "one"];
    run_kontiki(&[&restore[..], &["--passphrase-file", &passphrase]].concat())?.success()?;
    assert_eq!(
        fs::read(path("restored/pki/ca.key"))?,
        fs::read(one.data_dir().join("pki/ca.key"))?
    );
    // An unwanted second backup would have had time to appear during the restore.
    ensure!(files(&path("one"))? == [name] && !path("two").exists());
    assert_eq!([problems(&one), problems(&two)].concat(), Vec::<String>::new());
    Ok(())
}

/// A tmpfs in the mount namespace of a helper, and its path from outside.
fn small_disk(point: &Path) -> Result<(Helper, PathBuf)> {
    let mut command = Command::new("unshare");
    if point.metadata()?.uid() != 0 {
        command.args(["--user", "--map-root-user"]);
    }
    let script = "mount -t tmpfs -o size=200m none \"$0\" && echo && read _";
    command.args(["--mount", "--propagation", "private", "sh", "-c", script]).arg(point);
    let (helper, _) =
        Helper::start(&mut command).context("a tmpfs needs root or user namespaces")?;
    let outside = format!("/proc/{}/root{}", helper.0.id(), point.display());
    Ok((helper, outside.into()))
}

/// Fills a disk until `left` bytes are available.
fn fill(disk: &Path, left: usize) -> Result<()> {
    let mut command = Command::new("stat");
    command.args(["--file-system", "--format=%a %S"]).arg(disk);
    let output = run(command, None)?.success()?;
    let numbers = output.split_whitespace().map(str::parse::<usize>);
    let available: usize = numbers.product::<Result<_, _>>()?;
    Ok(fs::write(disk.join("filler"), vec![0; available - left])?)
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_keeps_the_store_and_earlier_backups() -> Result<()> {
    let point = tempfile::tempdir()?;
    let (_helper, disk) = small_disk(point.path())?;
    let directory = disk.join("backups");
    fs::create_dir(&directory)?;
    let foreign = ["kontiki-0000000000000001-1-20200101T000000Z-1.backup", "notes.txt"];
    for name in foreign {
        fs::write(directory.join(name), "x")?;
    }
    let own = || {
        let mut names = files(&directory)?;
        names.retain(|name| !foreign.contains(&name.as_str()));
        anyhow::Ok(names)
    };
    let flags = ["--backup-dir", &text(&directory), "--backup-interval=2s", "--backup-retention=2"];
    let mut server = Server::new("one")?.with(&flags).with(&super::NO_TIERS);
    fs::create_dir(disk.join("data"))?;
    std::os::unix::fs::symlink(disk.join("data"), server.data_dir())?;
    server.start_ready().await?;
    rises(&server, LAST_SUCCESS, 0.0).await?;
    let oldest = own()?.remove(0);
    until(&server, "retention", || own().map(|now| now.len() == 2 && now[0] != oldest)).await?;

    // The store's reserve is 10 MiB, and backups leave 20 MiB.
    fill(&disk, 18 << 20)?;
    let failures = rises(&server, FAILURES, 0.0).await?;
    let (last, kept) = (metric(&server, LAST_SUCCESS).await?, server_list(&server).await?);
    create(&server, "while-full", 100).await?;
    rises(&server, FAILURES, failures).await?;
    let (kept, times): (Vec<String>, Vec<i64>) = kept.into_iter().unzip();
    ensure!(times.len() == 2 && times[1] - times[0] >= 2, "{kept:?}");
    until(&server, "no partial file", || Ok(own()? == kept)).await?;
    assert_eq!(metric(&server, LAST_SUCCESS).await?, last);
    assert_eq!(metric(&server, "kontiki_store_disk_full").await?, 0.0);

    fs::remove_file(disk.join("filler"))?;
    rises(&server, LAST_SUCCESS, last).await?;
    let mut lines = problems(&server);
    // On a slow machine the first local snapshot is due while the disk is full.
    lines.retain(|line| !line.contains("cannot take a local snapshot"));
    ensure!(lines.iter().all(|line| line.contains("the disk is too full")), "{lines:#?}");
    assert_eq!(lines.len() as f64, metric(&server, FAILURES).await?);
    ensure!(foreign.iter().all(|name| directory.join(name).exists()));

    let other = tempfile::tempdir()?;
    let (_helper, full) = small_disk(other.path())?;
    fill(&full, 4 << 10)?;
    let printed = server.kontiki(&["snapshot", "save", &text(&full.join("saved"))])?.failure()?;
    ensure!(printed.contains("No space left") && files(&full)? == ["filler"], "{printed}");
    Ok(())
}

/// Names and times of the backups that a server lists.
async fn server_list(server: &Server) -> Result<Vec<(String, i64)>> {
    let list = server.get("/kontiki/v1/backups").await?;
    let backups = list["backups"].as_array().context("no backups")?;
    let read = |one: &Value| Some((one["name"].as_str()?.to_owned(), one["time"].as_i64()?));
    Ok(backups.iter().filter_map(read).collect())
}

#[test]
fn server_with_backups_that_cannot_work_does_not_start() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let backups = text(directory.path());
    let missing = text(&directory.path().join("missing"));
    for (flags, expected) in [
        (&["--store-only"][..], "--store-only schedules no backups"),
        (&["--backup-volumes"], "--backup-volumes needs --backup-passphrase-file"),
        (&["--backup-passphrase-file", &missing], "--backup-passphrase-file: cannot read"),
    ] {
        let server = Server::new("one")?.with(&["--backup-dir", &backups]).with(flags);
        let printed = run(server.command()?, None)?.failure()?;
        ensure!(printed.contains(expected), "{printed}");
    }
    Ok(())
}
