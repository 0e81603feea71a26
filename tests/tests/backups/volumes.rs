//! Volume backups in unusual situations: damage, slow claims, accidents and rehearsals.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_json::json;
use kontiki_tests::{command::run_kontiki, eventually};
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    create, doctor, metric,
    node::Fault,
    problems, rises,
    site::{Folder, Site, tree},
    text, until,
};

const NO_TURNS: &str = "--backup-verify-budget=0";
const NO_DELETED: &str = "--backup-keep-deleted=0s";

fn noise() -> Vec<u8> {
    let mut bytes = vec![0; 200_000];
    StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    bytes
}

async fn annotation(site: &Site, volume: &str, key: &str) -> Result<String> {
    let volume = site.server.get(&format!("/api/v1/persistentvolumes/{volume}")).await?;
    Ok(volume["metadata"]["annotations"][key].as_str().context("no annotation")?.to_owned())
}

/// Returns the folder of the repository that has the last backup of a volume.
async fn repository(folder: &Folder, site: &Site, volume: &str) -> Result<PathBuf> {
    let saved = annotation(site, volume, "kontiki.dev/last-backup").await?;
    let saved: serde_json::Value = serde_json::from_str(&saved)?;
    Ok(folder.backups().join(saved["repository"].as_str().context("no repository")?))
}

/// Waits until a volume has a backup in a repository other than the damaged one.
async fn replacement(
    folder: &Folder,
    site: &Site,
    volume: &str,
    damaged: &Path,
) -> Result<PathBuf> {
    eventually("another repository, without an order", || async {
        let path = repository(folder, site, volume).await?;
        ensure!(path != damaged);
        Ok(path)
    })
    .await
}

fn largest_pack(repository: &Path) -> Result<PathBuf> {
    let packs = tree(&repository.join("data"))?.into_iter();
    packs.max_by_key(|pack| pack.metadata().map_or(0, |found| found.len())).context("no pack")
}

fn flip_a_bit(file: &Path) -> Result<()> {
    let mut bytes = fs::read(file)?;
    bytes[1_000] ^= 1;
    Ok(fs::write(file, bytes)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_begins_a_new_repository_and_a_damaged_restore_ends() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", &noise()).await?;
    site.back_up().await?;
    fs::remove_file(largest_pack(&repository(&folder, &site, &volume).await?)?)?;
    let whole = site.back_up().await?;
    site.run("restore latest -n default --only pvc/data --to whole")?.success()?;
    ensure!(site.data("whole", "data").await? == noise());
    site.run("delete namespace whole")?.success()?;

    let second = repository(&folder, &site, &volume).await?;
    flip_a_bit(&largest_pack(&second)?)?;
    let line = format!("restore {whole} -n default --only pvc/data --to rest");
    let refusal = site.run(&line)?.failure()?;
    ensure!(refusal.contains("is damaged") && refusal.contains("accept-damage"), "{refusal}");
    site.annotate_volume(&site.volume("rest", "data").await?, "kontiki.dev/accept-damage").await?;
    let rest = eventually("the rest is restored", || site.data("rest", "data")).await?;
    let differing = rest.iter().zip(noise()).filter(|(rest, original)| *rest != original).count();
    ensure!((1..=16 << 10).contains(&differing), "{differing} bytes differ");
    let notes = site.run(&line)?.stderr;
    ensure!(notes.contains("16384 bytes") && !notes.contains("error"), "{notes}");

    // The restore has found the repository damaged, so the original volume gets a new one.
    let third = replacement(&folder, &site, &volume, &second).await?;
    fs::remove_dir_all(third.join("snapshots"))?;
    let refusal = site.run("backup check")?.failure()?;
    ensure!(refusal.contains("is missing or corrupt"), "{refusal}");
    replacement(&folder, &site, &volume, &third).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn finding_damage_costs_no_backup() -> Result<()> {
    let folder = Folder::new()?;
    let site =
        Site::start(folder.server("one", &["--backup-retention=2", NO_DELETED, NO_TURNS])?).await?;
    let volumes = [site.claim("a", &noise()).await?, site.claim("b", &noise()).await?];
    let history = [site.back_up().await?, site.back_up().await?];
    let kept = || history.each_ref().map(|name| folder.backups().join(name).exists());
    let mut damaged = Vec::new();
    for volume in &volumes {
        let path = repository(&folder, &site, volume).await?;
        flip_a_bit(&largest_pack(&path)?)?;
        damaged.push((volume, path));
    }
    site.run("backup check --read-data")?.failure()?;
    for (volume, path) in damaged {
        replacement(&folder, &site, volume, &path).await?;
    }
    assert_eq!(kept(), [true, true]);
    let extra = site.last_backup().await?;
    site.back_up().await?;
    assert_eq!(kept(), [false, true]);
    site.back_up().await?;
    for file in [format!("{extra}.extra"), extra] {
        ensure!(!folder.backups().join(&file).exists(), "{file} is left");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_volumes_keeps_deleted_claims_for_their_time() -> Result<()> {
    const KEEP: &str = "--backup-keep-deleted=1h";
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &["--backup-retention=1", KEEP])?).await?;
    site.claim("data", b"last").await?;
    let last = site.back_up().await?;
    site.delete_claim("data").await?;
    site.back_up().await?;
    site.server = site.server.with(&["--backup-volumes=false"]);
    for (flag, is_kept) in [(KEEP, true), ("--backup-keep-deleted=1s", false)] {
        site.server.kill()?;
        site.server.remove_flag(KEEP);
        site.server = site.server.with(&[flag]);
        site.server.start_ready().await?;
        site.back_up().await?;
        assert_eq!(folder.backups().join(&last).exists(), is_kept, "{flag}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_that_a_volume_began_with_replaces_no_expired_backup() -> Result<()> {
    let folder = Folder::new()?;
    let original = Site::start(folder.server("one", &[])?).await?;
    original.claim("data", b"january").await?;
    original.back_up().await?;
    original.run("restore latest -n default --only pvc/data --to copy")?.success()?;
    let volume = original.volume("copy", "data").await?;
    fs::write(original.node.image(&volume), "june")?;
    let june = original.back_up().await?;
    let server = folder.server("standby", &["--backup-read-only"])?;
    folder.restore_into(&server, &june)?.success()?;
    drop(original);
    fs::remove_file(folder.backups().join(june))?;

    let mut standby = Site::start(server).await?;
    standby.run("delete node one")?.success()?;
    ensure!(standby.run("volume recover one -n copy")?.failure()?.contains("--backup"));
    // The standby's first catalog must not adopt the old data either.
    standby.server.kill()?;
    standby.server.remove_flag("--backup-read-only");
    standby.server.start_ready().await?;
    standby.run("backup now")?;
    ensure!(annotation(&standby, &volume, "kontiki.dev/last-backup").await.is_err());
    ensure!(standby.run("volume recover one -n copy")?.failure()?.contains("--backup"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_finds_damage_in_an_older_backup_of_the_state() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[])?).await?;
    let older = site.back_up().await?;
    site.back_up().await?;
    site.run("backup check --read-data")?.success()?;
    flip_a_bit(&folder.backups().join(&older))?;
    let refusal = site.run("backup check --read-data")?.failure()?;
    ensure!(refusal.contains(&older), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_is_read_back_without_an_order() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", &noise()).await?;
    site.back_up().await?;
    let first = repository(&folder, &site, &volume).await?;
    flip_a_bit(&largest_pack(&first)?)?;
    site.server.kill()?;
    site.server.remove_flag(NO_TURNS);
    site.server.start_ready().await?;
    replacement(&folder, &site, &volume, &first).await?;

    site.server.kill()?;
    site.server.start_ready().await?;
    eventually("it is verified", || annotation(&site, &volume, "kontiki.dev/last-verified"))
        .await?;
    eventually("the list says so", || async {
        let listed = site.run("backup list")?.success()?;
        ensure!(listed.contains("LAST VERIFIED") && !listed.contains("never"), "{listed}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_catalog_is_reported_and_no_other_takes_its_place() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", b"earlier").await?;
    site.claim("kept", b"kept").await?;
    site.back_up().await?;
    fs::write(site.node.image(&volume), "later")?;
    let backup = site.back_up().await?;
    site.delete_claim("data").await?;
    site.server.kill()?;
    let catalog = folder.backups().join(format!("{backup}.volumes"));
    fs::rename(&catalog, folder.path("away"))?;
    site.server.start_ready().await?;
    site.back_up().await?;
    let restore = format!("restore {backup} -n default --only pvc/data");
    let overwrite = format!("restore {backup} -n default --only pvc/kept --overwrite");
    for line in ["backup check", &restore, &overwrite] {
        let refusal = site.run(line)?.failure()?;
        ensure!(refusal.contains(&format!("{backup}.volumes is lost")), "{refusal}");
    }
    ensure!(site.run("backup list")?.success()?.contains(" lost "));
    ensure!(doctor::report(&site.server)?.contains(&format!("{backup}.volumes is lost")));
    let gauge = "kontiki_volume_backup_lost_catalogs";
    assert_eq!(rises(&site.server, gauge, 0.0).await?, 1.0);
    fs::rename(folder.path("away"), &catalog)?;
    ensure!(folder.backups().join(format!("{backup}.pin")).exists());
    site.run(&restore)?.success()?;
    ensure!(site.data("default", "data").await? == b"later");
    site.back_up().await?;
    eventually(gauge, || async {
        ensure!(metric(&site.server, gauge).await? == 0.0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_a_lost_catalog_stays_until_a_person_deletes_it() -> Result<()> {
    let folder = Folder::new()?;
    let mut site =
        Site::start(folder.server("one", &[NO_TURNS, NO_DELETED, "--backup-retention=2"])?).await?;
    let volume = site.claim("data", b"earlier").await?;
    site.back_up().await?;
    fs::write(site.node.image(&volume), "newest")?;
    let lost = site.back_up().await?;
    site.server.kill()?;
    fs::remove_file(folder.backups().join(format!("{lost}.volumes")))?;
    fs::remove_file(site.node.image(&volume))?;
    site.server.start_ready().await?;
    for _ in 0..3 {
        site.run("backup now")?.failure()?;
    }
    ensure!(folder.backups().join(&lost).exists());

    fs::write(site.node.image(&volume), "again")?;
    site.back_up().await?;
    site.back_up().await?;
    site.run("backup check")?.failure()?;
    fs::remove_file(folder.backups().join(&lost))?;
    site.back_up().await?;
    site.run("backup check")?.success()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_that_was_never_saved_is_not_reported_as_overwritten() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    // The first scheduled backup must be over before the claim exists.
    site.back_up().await?;
    let volume = site.claim("data", b"unsaved").await?;
    fs::remove_file(site.node.image(&volume))?;
    site.run("backup now")?.failure()?;
    let refusal = site.run("restore latest -n default --only pvc/data --overwrite")?.failure()?;
    ensure!(refusal.contains("its data cannot be replaced"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_from_before_a_lost_catalog_is_recovered_only_by_its_name() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", b"earlier").await?;
    let earlier = site.back_up().await?;
    let lost = site.back_up().await?;
    site.server.kill()?;
    fs::remove_file(folder.backups().join(format!("{lost}.volumes")))?;
    let server = folder.server("standby", &[NO_TURNS])?;
    folder.restore_into(&server, &lost)?.success()?;
    let standby = Site::start(server).await?;
    standby.run("delete node one")?.success()?;
    // This backup cannot save the volume, so its catalog inherits the earlier data.
    standby.run("backup now")?.failure()?;
    let refusal = standby.run("volume recover one")?.failure()?;
    ensure!(refusal.contains(&format!("{lost}.volumes is lost")), "{refusal}");
    standby.run(&format!("volume recover one --backup {earlier}"))?.success()?;
    ensure!(fs::read(standby.node.image(&volume))? == b"earlier");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lost_key_of_a_deleted_claim_is_found() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", b"last").await?;
    site.back_up().await?;
    let keys = repository(&folder, &site, &volume).await?.join("keys");
    site.delete_claim("data").await?;
    site.back_up().await?;
    site.server.kill()?;
    for key in fs::read_dir(&keys)? {
        let path = key?.path();
        let mut key = kontiki_json::Value::parse(&fs::read(&path)?)?;
        key["salt"] = "AAAA".into();
        fs::write(path, key.to_string())?;
    }
    site.server.remove_flag(NO_TURNS);
    site.server.start_ready().await?;
    let damage = "is damaged: it has lost its key";
    until(&site.server, "a turn", || Ok(site.server.log().contains(damage))).await?;
    ensure!(site.run("backup check")?.failure()?.contains(damage));
    fs::remove_dir_all(keys)?;
    ensure!(site.run("backup check")?.failure()?.contains(damage));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_an_earlier_backup_and_a_retained_volume() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[NO_TURNS])?).await?;
    let volume = site.claim("data", b"earlier").await?;
    let earlier = site.back_up().await?;
    let notes = || anyhow::Ok(site.run("restore latest -n default --to copy --dry-run")?.stderr);
    ensure!(!notes()?.contains("Warning"));
    site.node.set_fault(&volume, Some(Fault::Fails));
    site.run("backup now")?.failure()?;
    ensure!(notes()?.contains(&format!("its data is that of {earlier}")));

    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    site.patch(&format!("/api/v1/persistentvolumes/{volume}"), &retain).await?;
    site.run("delete pvc data")?.success()?;
    let warning = format!("retained volume {volume}");
    until(&site.server, &warning, || Ok(notes()?.contains(&warning))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_that_hang_delay_no_other() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &["--backup-interval=3s", NO_TURNS])?).await?;
    let mut slow = Vec::new();
    for name in ["slow-1", "slow-2"] {
        let volume = site.claim(name, b"slow").await?;
        site.node.set_fault(&volume, Some(Fault::Hangs));
        slow.push(volume);
    }
    let small = site.claim("small", b"small").await?;
    let mut last = String::new();
    for _ in 0..3 {
        last = eventually("the small claim is saved again", || async {
            let saved = annotation(&site, &small, "kontiki.dev/last-backup").await?;
            ensure!(saved != last);
            Ok(saved)
        })
        .await?;
    }
    site.run("backup check")?.success()?;
    slow.iter().for_each(|volume| site.node.set_fault(volume, None));
    let backup = site.back_up().await?;
    site.run(&format!("restore {backup} -n default --only pvc/slow-1 --to copy"))?.success()?;
    ensure!(site.data("copy", "slow-1").await? == b"slow");
    assert_eq!(problems(&site.server), Vec::<String>::new());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_order_repeats_a_pause_that_was_too_long() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &["--backup-interval=2s", NO_TURNS])?).await?;
    let volume = site.claim("large", b"large").await?;
    site.node.set_fault(&volume, Some(Fault::NeedsTooLongAPause));
    until(&site.server, "a refusal", || Ok(!problems(&site.server).is_empty())).await?;
    let backups = || site.server.log().matches(" written to ").count();
    let before = backups();
    until(&site.server, "further backups", || Ok(backups() >= before + 3)).await?;
    assert_eq!(problems(&site.server).len(), 1);
    site.node.set_fault(&volume, None);
    ensure!(site.run("backup now")?.success()?.contains("and 1 volume"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_line_in_the_passphrase_file_is_refused_only_for_a_new_destination() -> Result<()>
{
    let folder = Folder::new()?;
    let two_lines = "# the passphrase of backups\nsome long words\n";
    fs::write(folder.passphrase(), two_lines)?;
    let site = Site::start(folder.server("one", &[])?).await?;
    ensure!(site.run("backup now")?.failure()?.contains("more than one line"));
    ensure!(site.run("doctor")?.stdout.contains("more than one line"));
    fs::write(folder.passphrase(), "# the passphrase of backups\n")?;
    site.back_up().await?;
    fs::write(folder.passphrase(), two_lines)?;
    site.back_up().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_and_deleted_claims_outlast_the_count() -> Result<()> {
    let folder = Folder::new()?;
    let site =
        Site::start(folder.server("one", &["--backup-retention=1", "--backup-keep-deleted=1h"])?)
            .await?;
    let volume = site.claim("data", b"pinned").await?;
    site.run("backup now --pin")?.success()?;
    let pinned = site.last_backup().await?;
    fs::write(site.node.image(&volume), "expired")?;
    let expired = site.back_up().await?;
    fs::write(site.node.image(&volume), "last")?;
    let last = site.back_up().await?;
    site.delete_claim("data").await?;
    site.claim("data", b"empty").await?;
    site.back_up().await?;
    site.back_up().await?;
    ensure!(!folder.backups().join(&expired).exists());
    let listed = site.run("backup list")?.success()?;
    for (name, note) in [(&pinned, "pinned"), (&last, "last of default/data")] {
        ensure!(listed.lines().any(|line| line.contains(name) && line.ends_with(note)), "{listed}");
    }

    let refusal = site.run(&format!("restore {last} -n default"))?.failure()?;
    ensure!(refusal.contains("--overwrite"), "{refusal}");
    let refusal = site.run("restore latest -n default")?.failure()?;
    ensure!(refusal.contains("deleted and made again"), "{refusal}");
    for (name, expected) in [(&last, "last"), (&pinned, "pinned")] {
        site.run(&format!("restore {name} -n default --only pvc/data --overwrite"))?.success()?;
        ensure!(site.data("default", "data").await? == expected.as_bytes());
    }
    site.run(&format!("backup unpin {pinned}"))?.success()?;
    site.back_up().await?;
    ensure!(!folder.backups().join(&pinned).exists());
    assert_eq!(problems(&site.server), Vec::<String>::new());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_comes_from_a_file_but_not_from_the_time_of_its_deletion() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[])?).await?;
    site.claim("data", b"saved").await?;
    site.create("/api/v1/namespaces", &json!({"metadata": {"name": "shop"}})).await?;
    let stuck = json!({"metadata": {"name": "stuck", "finalizers": ["example.com/stuck"]}});
    site.create("/api/v1/namespaces/shop/configmaps", &stuck).await?;
    let secret = json!({"metadata": {"name": "key"}, "stringData": {"key": "v"}});
    site.create("/api/v1/namespaces/default/secrets", &secret).await?;
    let before = site.back_up().await?;
    let file = text(&folder.path("saved"));
    site.run(&format!("snapshot save {file}"))?.success()?;
    site.run("delete namespace shop --wait=false")?.success()?;
    site.back_up().await?;
    let refusal = site.run("restore latest -n shop --to copy")?.failure()?;
    ensure!(refusal.contains("was being deleted") && refusal.contains(&before), "{refusal}");

    let line = format!("restore {file} -n default --to copy");
    ensure!(site.run(&line)?.failure()?.contains("--passphrase-file"));
    let restored = site.run(&format!("{line} --passphrase-file {}", text(&folder.passphrase())))?;
    ensure!(restored.stderr.contains(&format!("earlier backup {before}")), "{}", restored.stderr);
    restored.success()?;
    ensure!(site.data("copy", "data").await? == b"saved");
    ensure!(site.server.get("/api/v1/namespaces/copy/secrets/key").await?["data"]["key"] == "dg==");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_from_an_older_disk_takes_no_backup_below_its_abandoned_ones() -> Result<()> {
    let folder = Folder::new()?;
    let mut site =
        Site::start(folder.server("one", &["--backup-retention=3", NO_DELETED])?).await?;
    site.claim("data", b"precious").await?;
    site.back_up().await?;
    site.delete_claim("data").await?;
    site.claim("data", b"empty").await?;
    let last = site.back_up().await?;
    // A claim that was deleted and recreated is detected even if backups of deleted claims get no
    // extra retention.
    ensure!(site.run("restore latest -n default")?.failure()?.contains("deleted and made again"));

    let (start, _) = last.rsplit_once('-').context("no revision")?;
    let list = site.server.get("/api/v1/namespaces").await?;
    let revision = list["metadata"]["resourceVersion"].as_str().context("no revision")?;
    let lost_writes = 100;
    let abandoned = format!("{start}-{}.backup", revision.parse::<u64>()? + lost_writes);
    fs::copy(folder.backups().join(&last), folder.backups().join(&abandoned))?;
    site.run("backup now")?.failure()?;
    // The finding stays after the store has passed that revision.
    for number in 0..lost_writes {
        create(&site.server, &format!("later-{number}"), 4).await?;
    }
    let notes = site.run("restore latest -n default --dry-run")?.stderr;
    ensure!(notes.contains(&format!("{abandoned} is from a history")), "{notes}");
    let refusal = site.run("backup now")?.failure()?;
    ensure!(refusal.contains(&abandoned) && refusal.contains("kontiki recover"), "{refusal}");
    let found = doctor::report(&site.server)?;
    ensure!(found.contains(&format!("no backups are taken, since {abandoned}")), "{found}");
    site.server.kill()?;
    run_kontiki(&["recover", "--yes", "--data-dir", &text(&site.server.data_dir())])?.success()?;
    site.server.start_ready().await?;
    site.back_up().await?;
    let generation = site.server.get("/kontiki/v1/generation").await?;
    ensure!(site.run("backup pin latest")?.success()?.contains(&format!("-{generation}-")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_backup_is_recovered_only_by_its_name() -> Result<()> {
    let folder = Folder::new()?;
    let original =
        Site::start(folder.server("one", &["--backup-retention=1", NO_DELETED])?).await?;
    let volume = original.claim("data", b"january").await?;
    original.run("backup now --pin")?.success()?;
    let january = original.last_backup().await?;
    fs::write(original.node.image(&volume), "june")?;
    let june = original.back_up().await?;
    let server = folder.server("standby", &["--backup-read-only"])?;
    folder.restore_into(&server, &june)?.success()?;
    fs::write(folder.passphrase(), "another passphrase")?;
    original.back_up().await?;
    let checked = original.run("backup check")?;
    ensure!(checked.stderr.contains("has another passphrase"), "{}", checked.stderr);
    checked.success()?;
    let catalog = folder.backups().join(format!("{june}.volumes"));
    until(&original.server, "the backup has expired", || Ok(!catalog.exists())).await?;
    drop(original);

    fs::write(folder.passphrase(), "some long words for backups")?;
    let standby = Site::start(server).await?;
    let path = format!("/api/v1/persistentvolumes/{volume}");
    standby.patch(&path, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}})).await?;
    standby.run("delete pvc data")?.success()?;
    standby.patch(&path, &json!({"spec": {"claimRef": null}})).await?;
    standby.run("delete node one")?.success()?;
    ensure!(standby.run("volume recover one")?.failure()?.contains("--backup"));
    standby.run(&format!("volume recover one --backup {january}"))?.success()?;
    ensure!(fs::read(standby.node.image(&volume))? == b"january");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_an_earlier_release_is_rehearsed_without_a_write() -> Result<()> {
    let folder = Folder::new()?;
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("../raft/tests/data/0.3.0/backups");
    for file in tree(&kept)? {
        let copy = folder.backups().join(file.strip_prefix(&kept)?);
        fs::create_dir_all(copy.parent().context("no folder")?)?;
        fs::copy(file, copy)?;
    }
    fs::copy(kept.with_file_name("passphrase"), folder.passphrase())?;
    let before = tree(&folder.backups())?;
    let server = folder.server("rehearsal", &["--backup-read-only"])?;
    let mut site = Site::restore(&folder, server, "latest", "a").await?;
    ensure!(site.data("shop", "v").await? == b"written by 0.3.0\n");
    for line in ["backup now", "backup pin latest"] {
        ensure!(site.run(line)?.failure()?.contains("--backup-read-only"));
    }
    site.run("doctor")?;
    assert_eq!(tree(&folder.backups())?, before);

    site.server.kill()?;
    site.server.remove_flag("--backup-read-only");
    site.server.start_ready().await?;
    site.back_up().await?;
    let generation = site.server.get("/kontiki/v1/generation").await?;
    let notes = folder.restore_into(&folder.server("next", &[])?, "latest")?.stderr;
    ensure!(notes.contains(&format!("-{generation}-")), "{notes}");
    until(&site.server, "the ancestor is whole", || Ok(before.iter().all(|file| file.exists())))
        .await
}
