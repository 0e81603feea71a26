//! Backups, and the ways to restore them.

use std::fs;

use anyhow::{Context, Result, ensure};
use kontiki_chaos::volume_data::{Bucket, Database, Disks, Stage, text};
use kontiki_json::json;
use kontiki_lab::{busybox, cluster::product};

use super::{only_image_remains, with_database};

pub(super) struct Backup {
    pub(super) time: String,
    /// The rows that were acknowledged before the backup began.
    pub(super) rows: u64,
}

#[test]
fn large_database_outlives_its_namespace_its_node_and_its_cluster() -> Result<()> {
    with_database(1, 1024, |database| {
        let backup = take(database)?;
        restic_reads(database)?;
        namespace_is_deleted(database, &backup)?;
        node_is_destroyed(database, &take(database)?)?;
        cluster_is_destroyed(database, &take(database)?)
    })
}

#[test]
fn restores_overwrite_nothing_and_backups_obey_hooks_and_claims() -> Result<()> {
    with_database(1, 1, |database| {
        let stage = database.stage;
        let backup = take(database)?;
        stage.until("the metric has the backup's time", || {
            let series = "kontiki_volume_backup_last_success_timestamp_seconds{";
            let metrics = stage.kontiki("get --raw /metrics")?;
            let line = metrics.lines().find(|line| line.starts_with(series)).context(series)?;
            let seconds: f64 = line.rsplit(' ').next().unwrap_or_default().parse()?;
            ensure!(line.contains("data-db-0") && seconds > 0.0, "{line}");
            Ok(())
        })?;
        let line = format!("restore {}", backup.time);
        let plan = database.kontiki(&format!("{line} --to copy --dry-run"))?;
        ensure!(plan.contains("data-db-0"), "{plan}");
        stage.refuses("get namespace copy", "not found")?;
        database.kontiki(&line)?;
        opens_as_copy(database, &backup)?;
        database.verify(database.acknowledged())?;

        let saved = database.annotation("last-backup")?;
        database.shell("touch /tmp/refuse")?;
        stage.refuses("backup now", "data-db-0")?;
        // The hook kept the volume from being saved, so restoring the latest backup uses the
        // volume's data from the previous one.
        opens_as_copy(database, &Backup { time: "latest".to_owned(), rows: backup.rows })?;
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": "data-db-0", "namespace": "shop",
                "annotations": {"kontiki.dev/backup": "false"},
            },
        });
        stage.cluster.apply(&claim.to_string())?;
        stage.back_up()?;
        ensure!(database.annotation("last-backup")? == saved, "a claim that opted out was saved");
        Ok(())
    })
}

#[test]
fn check_finds_damage_and_the_next_backup_is_whole() -> Result<()> {
    with_database(1, 1, |database| {
        let stage = database.stage;
        take(database)?;
        stage.kontiki("backup check --read-data")?;
        let packs = format!("{}/data", repository(database)?);
        let packs =
            stage.cluster.lab().lan().run(&["find", &packs, "-type", "f", "-size", "+500k"])?;
        let pack = packs.lines().next().context("no pack")?;
        let mut bytes = fs::read(pack)?;
        bytes[1000] ^= 1;
        fs::write(pack, bytes)?;
        stage.refuses("backup check --read-data", "data-db-0")?;
        opens_as_copy(database, &take(database)?)
    })
}

#[test]
fn a_folder_keeps_the_last_backups_and_one_claim_goes_back_in_time() -> Result<()> {
    let flags = |bucket: &Bucket| {
        format!(
            "--backup-dir={} --backup-retention=2 --backup-keep-hourly=0 --backup-keep-daily=0 \
             --backup-keep-weekly=0 --backup-keep-monthly=0 --backup-keep-deleted=0s",
            bucket.path("objects")
        )
    };
    Stage::start_with(&product()?, 3, Disks::Own, flags)?.run(|stage| {
        let database = &Database::create(stage, "shop", 1)?;
        let [expired, kept, last] = [take(database)?, take(database)?, take(database)?];
        stage.until("the oldest snapshot is deleted", || {
            let snapshots = fs::read_dir(repository(database)? + "/snapshots")?.count();
            ensure!(snapshots == 2, "the repository has {snapshots} snapshots");
            Ok(())
        })?;
        restic_reads(database)?;
        stage.refuses(&format!("restore {} -n shop", expired.time), "there is no backup")?;

        let line = format!("restore {} -n shop --only pvc/data-db-0 --overwrite", kept.time);
        stage.refuses(&line, "the pod db-0 uses it")?;
        database.kontiki("delete statefulset db")?;
        stage.until("the pod is gone", || database.get("pod db-0").is_err())?;
        refused_claim_keeps_its_volume(database, &line)?;
        stage.kontiki(&line)?;
        stage.refuses("get statefulset db -n shop", "not found")?;
        database.kontiki("restore latest --only statefulset/db")?;
        database.verify(kept.rows)?;
        ensure!(database.acknowledged() < last.rows, "the claim has kept its newer data");
        only_image_remains(database)
    })
}

fn refused_claim_keeps_its_volume(database: &Database<'_>, overwrite: &str) -> Result<()> {
    let stage = database.stage;
    let former = database.volume()?;
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"name": "none", "namespace": "shop"},
        "spec": {"hard": {"persistentvolumeclaims": "0"}},
    });
    stage.cluster.apply(&quota.to_string())?;
    stage.refuses(overwrite, &format!("{former} is retained"))?;
    database.kontiki("delete resourcequota none")?;
    stage.kontiki(overwrite)?;
    let files = [stage.files("w1")?, stage.files("w2")?].concat();
    ensure!(files.contains(&format!("{former}.img")), "{files:?}");
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": former},
        "spec": {"persistentVolumeReclaimPolicy": "Delete"},
    });
    stage.cluster.apply(&volume.to_string()).map(drop)
}

#[test]
fn a_backup_never_gets_later_data() -> Result<()> {
    let flags = |bucket: &Bucket| {
        fs::write(bucket.path("config.yaml"), "backup-volumes: false").unwrap();
        format!("{} --config={}", bucket.flags(), bucket.path("config.yaml"))
    };
    Stage::start_with(&product()?, 1, Disks::Own, flags)?.run(|stage| {
        let database = &Database::create(stage, "shop", 1)?;
        let plan = |time: &str| format!("restore {time} -n shop --to copy --dry-run");
        let without = take(database)?;
        stage.cluster.lab().power_off("s1")?;
        stage.cluster.lab().power_on("s1")?;
        fs::write(stage.bucket.path("config.yaml"), "backup-volumes: true")?;
        // Backup timestamps have a resolution of one second.
        std::thread::sleep(std::time::Duration::from_secs(1));
        stage.cluster.start_again("s1")?;
        let saved = || text(&database.annotation("last-backup")?["snapshot"]);
        let first = stage.until("the volume is saved", saved)?;
        stage.refuses(&plan(&without.time), "the backup has no data")?;

        fs::write(stage.bucket.path("passphrase"), "another passphrase of some length")?;
        // The check is repeated, because each command waits for any work that the previous command
        // has triggered.
        for _ in 0..3 {
            stage.refuses("backup check", "another passphrase")?;
        }
        ensure!(saved()? == first, "a check has replaced a backup");
        Ok(())
    })
}

/// Takes a backup while the client writes, and checks that its hook ran and that it is listed.
pub(super) fn take(database: &Database<'_>) -> Result<Backup> {
    let stage = database.stage;
    let (backup, _) = database
        .under_writes(|| Ok(Backup { rows: database.acknowledged(), time: stage.back_up()? }))?;
    database.shell("test ! -e /data/in-backup").context("no hook ran after the backup")?;
    let listed = stage.kontiki("backup list")?;
    ensure!(listed.contains(&backup.time), "{listed}");
    Ok(backup)
}

fn repository(database: &Database<'_>) -> Result<String> {
    let path = text(&database.annotation("last-backup")?["repository"])?;
    Ok(database.stage.bucket.path(&format!("objects/{path}")))
}

/// Checks that restic, given only the passphrase, finds an intact repository with an intact file
/// system in it.
pub(super) fn restic_reads(database: &Database<'_>) -> Result<()> {
    let stage = database.stage;
    let lan = database.stage.cluster.lab().lan();
    let script = r#"
        cd "$0"
        export RESTIC_REPOSITORY="$1" RESTIC_PASSWORD_FILE="$2"
        restic --no-cache --no-lock check --read-data >&2
        restic --no-cache --no-lock dump latest /volume.img > volume.img
        e2fsck -fp volume.img >&2 || [ $? = 1 ]
        debugfs -R 'cat /postgres/PG_VERSION' volume.img
        rm volume.img
    "#;
    let directory = lan.disk().to_string_lossy();
    let passphrase = stage.bucket.path("passphrase");
    let version =
        lan.run(&["sh", "-ec", script, &directory, &repository(database)?, &passphrase])?;
    ensure!(version == "15\n", "{version}");
    Ok(())
}

/// Returns the command that restores a backup into the namespace `copy`.
pub(super) fn copy_command(database: &Database<'_>, backup: &Backup) -> Result<String> {
    Ok(format!(
        "restore {} --namespace shop --to copy --node {}",
        backup.time,
        database.other_node()?
    ))
}

pub(super) fn opens_as_copy(database: &Database<'_>, backup: &Backup) -> Result<()> {
    database.stage.kontiki(&copy_command(database, backup)?)?;
    let copy = database.restored_in("copy");
    ensure!(copy.volume()? != database.volume()?, "two claims have one volume");
    copy.verify(backup.rows)?;
    database.stage.kontiki("delete namespace copy")?;
    only_image_remains(database)
}

pub(super) fn namespace_is_deleted(database: &Database<'_>, backup: &Backup) -> Result<()> {
    let former = database.volume()?;
    database.stage.kontiki("delete namespace shop")?;
    database.kontiki(&format!("restore {}", backup.time))?;
    database.verify(backup.rows)?;
    ensure!(database.volume()? != former, "the claim has its former volume");
    database.shell("test -e /data/in-backup").context("no hook ran before the backup")?;
    let pod = database.get("pod db-0")?;
    let owner = database.get("statefulset db")?;
    ensure!(pod["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"], "{pod}");
    Ok(())
}

fn destroy(stage: &Stage, host: &str) -> Result<()> {
    stage.cluster.lab().power_off(host)?;
    Ok(fs::remove_dir_all(stage.host(host)?.disk())?)
}

pub(super) fn node_is_destroyed(database: &Database<'_>, backup: &Backup) -> Result<()> {
    let stage = database.stage;
    let lost = database.node()?;
    destroy(stage, &lost)?;
    stage.kontiki(&format!("delete node {lost}"))?;
    let printed = stage.kontiki(&format!("volume recover {lost}"))?;
    ensure!(printed.contains("data-db-0") && printed.contains(" old"), "{printed}");
    database.verify(backup.rows)
}

/// Restores after the loss of everything but the bucket and the passphrase. The other worker is
/// already destroyed, and comes back empty.
fn cluster_is_destroyed(database: &Database<'_>, backup: &Backup) -> Result<()> {
    let stage = database.stage;
    let lost = database.node()?;
    let new = database.other_node()?;
    let cluster = &stage.cluster;
    let bucket = &stage.bucket;
    destroy(stage, "s1")?;
    destroy(stage, &lost)?;
    cluster.lab().power_on("s1")?;
    let flags = bucket.flags();
    let passphrase = bucket.path("passphrase");
    let line = format!("snapshot restore latest {flags} --passphrase-file={passphrase}");
    let printed = stage.kontiki_on(stage.host("s1")?, &line)?;
    ensure!(printed.contains("volume recover"), "{printed}");
    cluster.start_first_server()?;
    cluster.lab().power_on(new)?;
    stage.add_disk(new)?;
    let token = stage.until("there is a token", || cluster.kontiki(&["token", "create"]))?;
    cluster.join(new, token.trim())?;
    stage.kontiki(&format!("delete node {lost}"))?;
    stage.until("the new node is ready", || {
        stage.kontiki(&format!("get node {new}")).is_ok_and(|table| table.contains(" Ready "))
    })?;
    busybox::import(cluster, &[new])?;
    stage.until("the node takes volumes", || {
        stage.kontiki(&format!("volume recover {lost} --dry-run"))
    })?;
    stage.kontiki(&format!("volume recover {lost}"))?;
    database.verify(backup.rows)
}
