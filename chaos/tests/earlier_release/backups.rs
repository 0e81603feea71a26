//! The backups that the earlier release takes, and their restores.

use std::{fs, ops::RangeInclusive, path::Path};

use anyhow::{Context, Result};

use super::{
    VERSION_OF_0_3, requests,
    shop::{self, Shop},
    stage::Stage,
};

pub(super) struct Backups<'a> {
    stage: &'a Stage,
    /// The cluster version of the earlier release.
    version: u64,
    /// The file of `kontiki snapshot save`.
    file: String,
    /// The time of a backup with volumes at the destination, if the release takes such backups.
    with_volumes: Option<String>,
    /// How many records the first pod of the StatefulSet had on its volume during the backups.
    /// Later backups have more.
    records: RangeInclusive<u64>,
}

impl<'a> Backups<'a> {
    pub(super) fn take(stage: &'a Stage, shop: &Shop<'_>, version: u64) -> Result<Backups<'a>> {
        let before = shop.first_journal()?.written;
        let with_volumes = (version >= VERSION_OF_0_3).then(|| back_up(stage)).transpose()?;
        let file = stage.file("old.backup");
        let passphrase = stage.file("passphrase");
        stage.administer(&format!("snapshot save {file} --passphrase-file={passphrase}"))?;
        // A record is on the disk before it is counted.
        let after = shop.first_journal()?.written + 1;
        Ok(Backups { stage, version, file, with_volumes, records: before..=after })
    }

    /// Lets the running release add to the repositories that the other one has written, and read
    /// all of them.
    pub(super) fn take_another(&self) -> Result<()> {
        if self.with_volumes.is_some() {
            back_up(self.stage)?;
            self.stage.administer("backup check --read-data")?;
        }
        self.stage.administer("snapshot list").map(drop)
    }

    pub(super) fn restore_namespace(&self) -> Result<()> {
        let stage = self.stage;
        stage.progress.heading("A namespace is restored from a backup of the earlier release");
        let passphrase = stage.file("passphrase");
        let mut line =
            format!("restore {} -n books --to copy --passphrase-file={passphrase}", self.file);
        let mut records = self.records.clone();
        if self.with_volumes.is_none() {
            line += " --allow-empty";
            records = 0..=0;
        }
        stage.administer(&line)?;
        shop::has_secret(stage, "copy")?;
        shop::finds_records(stage, "copy", "journal-0", &records)
    }

    /// Loses the first server, and restores the cluster on an empty machine at its address. The
    /// other hosts have to be off.
    pub(super) fn restore_cluster(&self, binary: &Path) -> Result<()> {
        let stage = self.stage;
        let lab = stage.cluster.lab();
        stage.progress.heading(&format!("{} restores the earlier cluster", binary.display()));
        lab.power_off("s1")?;
        fs::remove_dir_all(stage.host("s1")?.disk())?;
        lab.power_on("s1")?;
        stage.install(&["s1"], binary)?;
        let backup = match &self.with_volumes {
            Some(time) => format!("{time} --backup-dir={}", stage.file("backups")),
            None => self.file.clone(),
        };
        let passphrase = stage.file("passphrase");
        stage.administer(&format!("snapshot restore {backup} --passphrase-file={passphrase}"))?;
        stage.start("s1")?;
        stage.until("the Secret is back", || shop::has_secret(stage, "books"))?;
        for lost in ["s2", "s3", "w1"] {
            stage.administer(&format!("delete node {lost}"))?;
        }
        stage.until("the Ingress answers", || requests::ask_ingress(stage, "s1"))?;
        if self.with_volumes.is_some() {
            stage.administer("volume recover w1")?;
            // Release 0.3.0 takes the newest backup of each volume, whichever state was restored.
            let newer = self.records.end() + 1..=u64::MAX;
            let takes_newest = binary == stage.old && self.version == VERSION_OF_0_3;
            let records = if takes_newest { &newer } else { &self.records };
            shop::finds_records(stage, "books", "journal-0", records)?;
        }
        Ok(())
    }
}

/// Takes a backup, and returns its time, which is also its name.
fn back_up(stage: &Stage) -> Result<String> {
    let printed = stage.administer("backup now")?;
    let mut lines = printed.lines();
    let time = lines.find_map(|line| line.strip_prefix("Backup ")?.strip_suffix(" is complete."));
    time.map(str::to_owned).with_context(|| format!("no backup is named in {printed}"))
}
