//! A seeded history of claims, backups, failures and restores, in three clusters with one destination.
//!
//! Whenever a command exits with 0, the data must match the backup that the command names. A
//! complete backup must be restorable for as long as it is kept.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context, Result, ensure};
use kontiki_tests::{eventually, server::Server};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    node::Fault,
    site::{Folder, Site},
};

const CLAIMS: [&str; 2] = ["a", "b"];
const FLAGS: [&str; 2] = ["--backup-retention=2", "--backup-keep-deleted=20s"];

/// Volumes by the names of their claims.
type Claims = BTreeMap<&'static str, Volume>;

#[derive(Clone, Debug)]
struct Volume {
    name: String,
    data: String,
}

#[derive(Clone, Debug)]
struct Backup {
    name: String,
    claims: Claims,
    /// Whether the backup is complete. An incomplete backup may contain any data that its volumes
    /// ever had.
    is_complete: bool,
}

/// The expected state of a cluster.
#[derive(Clone, Default)]
struct Model {
    claims: Claims,
    /// The backups in this cluster's lineage, oldest first.
    backups: Vec<Backup>,
    /// Every pair of volume and data that has been written in this cluster's lineage.
    written: BTreeSet<(String, String)>,
}

struct Cluster {
    site: Site,
    /// A second voter, so that the leader can change.
    peer: Option<Server>,
    model: Model,
}

#[tokio::test(flavor = "multi_thread")]
async fn what_exits_with_zero_has_the_data_of_the_backup_that_it_names() -> Result<()> {
    for seed in kontiki_testkit::fuzz::Plan::from_environment().seeds(1) {
        Box::pin(history(seed)).await.with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}

async fn history(seed: u64) -> Result<()> {
    let random = &mut StdRng::seed_from_u64(seed);
    let folder = Folder::new()?;
    let site = Site::start(folder.server("original", &FLAGS)?).await?;
    let token = site.server.token("server").await?;
    let join = ["--join", &site.server.address(), "--token", &token];
    let mut peer = folder.server("peer", &FLAGS)?.with(&join);
    peer.start_ready().await?;
    eventually("a second voter", || async { site.run("member promote peer")?.success() }).await?;
    let mut original = Cluster { site, peer: Some(peer), model: Model::default() };
    for claim in CLAIMS {
        original.write(claim, random).await?;
    }
    for _ in 0..12 {
        Box::pin(original.step(&folder, random)).await?;
    }
    original.back_up(None).await?;

    let mut clusters = Vec::new();
    for name in ["first-sister", "second-sister"] {
        let server = folder.server(name, &FLAGS)?;
        let mut model = original.model.clone();
        let backup = model.backups.last().context("no backup")?.clone();
        let site = if backup.claims.is_empty() {
            folder.restore_into(&server, &backup.name)?.success()?;
            Site::start(server).await?
        } else {
            Site::restore(&folder, server, &backup.name, "original").await?
        };
        model.claims = backup.claims;
        let mut sister = Cluster { site, peer: None, model };
        sister.verify().await?;
        sister.back_up(None).await?;
        clusters.push(sister);
    }
    let refusal = folder.restore_into(&folder.server("new", &[])?, "latest")?.failure()?;
    ensure!(refusal.contains("several lines"), "{refusal}");
    clusters.push(original);
    for _ in 0..24 {
        let index = random.random_range(0..clusters.len());
        Box::pin(clusters[index].step(&folder, random)).await?;
    }
    for cluster in &mut clusters {
        cluster.restore(&folder, None, true).await?;
    }
    Ok(())
}

impl Cluster {
    async fn step(&mut self, folder: &Folder, random: &mut StdRng) -> Result<()> {
        let claim = CLAIMS[random.random_range(0..CLAIMS.len())];
        let choice = random.random_range(0..12);
        let outcome = Box::pin(self.act(choice, claim, folder, random)).await;
        outcome.with_context(|| format!("{}: step {choice} with {claim}", self.site.server.name()))
    }

    async fn act(
        &mut self,
        choice: u8,
        claim: &'static str,
        folder: &Folder,
        random: &mut StdRng,
    ) -> Result<()> {
        match choice {
            0..=2 => self.write(claim, random).await?,
            3 => {
                if self.model.claims.remove(claim).is_some() {
                    self.site.delete_claim(claim).await?;
                }
                if random.random() {
                    self.write(claim, random).await?;
                }
            }
            4..=6 => self.back_up(None).await?,
            7 => self.back_up(Some(claim)).await?,
            8 => self.change_leader().await?,
            _ => {
                let names = self.model.backups.iter().map(|backup| backup.name.clone());
                let name = names.rev().take(3).choose(random).filter(|_| random.random());
                self.restore(folder, name, choice != 9).await?;
            }
        }
        self.verify().await
    }

    /// Writes to a claim's volume, after creating the claim if it is missing.
    async fn write(&mut self, claim: &'static str, random: &mut StdRng) -> Result<()> {
        let data = format!("{claim} of {}: {}", self.site.server.name(), random.random::<u64>());
        let name = match self.model.claims.get(claim) {
            Some(volume) => volume.name.clone(),
            None => self.site.claim(claim, data.as_bytes()).await?,
        };
        fs::write(self.site.node.image(&name), &data)?;
        self.model.written.insert((name.clone(), data.clone()));
        self.model.claims.insert(claim, Volume { name, data });
        Ok(())
    }

    async fn back_up(&mut self, failing: Option<&str>) -> Result<()> {
        let failing = failing.and_then(|claim| self.model.claims.get(claim)).cloned();
        let set_fault =
            |fault| failing.iter().for_each(|volume| self.site.node.set_fault(&volume.name, fault));
        set_fault(Some(Fault::Fails));
        let finished = self.site.run("backup now")?;
        set_fault(None);
        let is_complete = finished.code == Some(0);
        ensure!(is_complete == failing.is_none(), "{}{}", finished.stdout, finished.stderr);
        let name = self.site.last_backup().await?;
        self.model.backups.push(Backup { name, claims: self.model.claims.clone(), is_complete });
        Ok(())
    }

    async fn change_leader(&mut self) -> Result<()> {
        self.site.server.kill()?;
        self.site.server.start_ready().await?;
        if let Some(peer) = &self.peer {
            let line = format!("member move-leader {}", peer.name());
            eventually("another leader", || async { self.site.run(&line)?.success() }).await?;
        }
        // A new leader may take an automatic backup that the model does not know, so a known backup
        // is taken after it.
        self.back_up(None).await
    }

    /// Restores the backup of this name, or `latest`, over the present claims.
    async fn restore(
        &mut self,
        folder: &Folder,
        name: Option<String>,
        overwrites: bool,
    ) -> Result<()> {
        let mut backups = self.model.backups.iter().rev();
        let backup = backups.find(|backup| name.as_ref().is_none_or(|name| *name == backup.name));
        let Some(backup) = backup.cloned() else { return Ok(()) };
        let flag = if overwrites { " --overwrite" } else { "" };
        let line = format!("restore {} -n default{flag}", name.as_deref().unwrap_or("latest"));
        let mut finished = self.site.run(&line)?;
        if finished.stderr.contains("in place of `latest`") {
            ensure!(finished.stderr.contains(&backup.name), "{}", finished.stderr);
            finished = self.site.run(&line.replace("latest", &backup.name))?;
        }
        let printed = format!("{line}\n{}{}", finished.stdout, finished.stderr);
        let is_kept = folder.backups().join(&backup.name).exists();
        let succeeds = finished.code == Some(0);
        ensure!(succeeds || !(is_kept && backup.is_complete && overwrites), "{printed}");
        ensure!(!is_kept || finished.stdout.contains(&backup.name), "{printed}");
        for (claim, saved) in &backup.claims {
            let path = format!("/api/v1/namespaces/default/persistentvolumeclaims/{claim}");
            if self.site.server.get(&path).await.is_err() {
                ensure!(!succeeds, "{claim} is missing after {printed}");
                continue;
            }
            let name = self.site.volume("default", claim).await?;
            let data = eventually("the data is there", || self.site.data("default", claim)).await?;
            let data = String::from_utf8(data)?;
            let is_saved = data == saved.data
                || (!backup.is_complete
                    && self.model.written.contains(&(saved.name.clone(), data.clone())));
            let former =
                self.model.claims.insert(claim, Volume { name: name.clone(), data: data.clone() });
            match former {
                Some(former) if former.name == name => {
                    ensure!(data == former.data, "{claim} has changed in {printed}");
                    let is_named = finished.stdout.contains("keep their present data");
                    let descends = name == saved.name
                        || self.model.written.iter().any(|(volume, earlier)| {
                            *volume == name
                                && self
                                    .model
                                    .written
                                    .contains(&(saved.name.clone(), earlier.clone()))
                        });
                    ensure!(!succeeds || (is_named && descends), "{claim} has {data:?}: {printed}");
                }
                former => {
                    ensure!(is_saved, "{claim} has {data:?} in place of {saved:?} after {printed}");
                    self.model.written.insert((name, data));
                    if let Some(former) = former {
                        self.site.remove_volume(&former.name).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn verify(&self) -> Result<()> {
        for (claim, volume) in &self.model.claims {
            let data = self.site.data("default", claim).await?;
            ensure!(
                data == volume.data.as_bytes(),
                "{claim} has {:?}",
                String::from_utf8_lossy(&data)
            );
        }
        Ok(())
    }
}
