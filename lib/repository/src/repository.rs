//! A server's operations on a repository: creating, opening, pruning and checking it, and serving
//! the backups and restores of nodes.

#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use anyhow::{Context, Result, ensure};
#[cfg(not(test))]
use kontiki_transfer::child::spawn;
use kontiki_transfer::{Key, Link, Outcome, Report, is_name};
use tokio::sync::Semaphore;

#[cfg(test)]
use self::tests::spawn;
use crate::{
    objects::Objects,
    passphrase::spellings,
    protocol::{Job, Reading},
    session::{Access, Session},
};

/// The grace period before a prune marks a new pack or deletes a marked pack. It is needed because
/// repositories have no locks, and a restore or another leader may be using them.
const GRACE_HOURS: i64 = 2;

/// Allows one key derivation at a time, because each takes 128 MiB.
static DERIVATIONS: Semaphore = Semaphore::const_new(1);

/// The error of a check that could read the repository, and found it damaged.
#[derive(Debug)]
pub struct Damaged(String);

impl Damaged {
    pub fn new(path: &str, damage: &str) -> Damaged {
        Damaged(format!("the repository {path} is damaged: {damage}"))
    }
}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Damaged {}

pub struct Repository {
    objects: Arc<dyn Objects>,
    path: String,
    key: Key,
}

impl Repository {
    /// Creates a repository. The volume's `capacity` determines the chunk size.
    pub async fn create(
        objects: Arc<dyn Objects>,
        path: &str,
        passphrase: &str,
        capacity: u64,
    ) -> Result<Repository> {
        check_path(path)?;
        let job = Job::Create { passphrase: passphrase.to_owned(), capacity };
        let created = Repository::with_key_from(job, objects, path).await;
        created
            .with_context(|| format!("cannot create the repository {path}"))?
            .context("the new repository has no key")
    }

    /// Opens a repository. Returns `None` if it is missing, has another passphrase, or has lost its
    /// keys.
    pub async fn open(
        objects: Arc<dyn Objects>,
        path: &str,
        passphrase: &str,
    ) -> Result<Option<Repository>> {
        check_path(path)?;
        if objects.get(&format!("{path}/config"), None).await?.is_none() {
            return Ok(None);
        }
        for passphrase in spellings(passphrase) {
            let job = Job::Unlock { passphrase };
            let opened = Repository::with_key_from(job, objects.clone(), path).await;
            let opened = opened.with_context(|| format!("cannot open the repository {path}"))?;
            if opened.is_some() {
                return Ok(opened);
            }
        }
        Ok(None)
    }

    async fn with_key_from(
        job: Job,
        objects: Arc<dyn Objects>,
        path: &str,
    ) -> Result<Option<Repository>> {
        let _permit = DERIVATIONS.acquire().await?;
        let key = run(job, &*objects, path, &|_| {}).await?;
        Ok(key.map(|key| Repository { objects, path: path.to_owned(), key: Key(key) }))
    }

    pub fn key(&self) -> Key {
        self.key.clone()
    }

    /// Serves a node's backup of a volume, then checks the structure of the new restic snapshot.
    /// The outcome's snapshot ID and added bytes are the server's own observations, not the node's
    /// report.
    pub async fn serve_backup(
        &self,
        link: &mut Link,
        capacity: u64,
        report: Report<'_>,
    ) -> Result<Outcome> {
        let outcome = self.serve(link, Access::Append { capacity }, &[], report).await?;
        // A successful backup can still be incomplete: the node skips chunks that the index lists,
        // even if their packs are lost.
        self.check(outcome.snapshot.as_slice(), Reading::Nothing, &|_| {}).await?;
        Ok(outcome)
    }

    /// Answers a node that restores `snapshot`.
    pub async fn serve_restore(
        &self,
        link: &mut Link,
        snapshot: &str,
        report: Report<'_>,
    ) -> Result<Outcome> {
        self.serve(link, Access::Read, &[snapshot.to_owned()], report).await
    }

    /// Serves a node's session. If the node fails, checks the repository, and returns [`Damaged`]
    /// only if that check finds damage.
    async fn serve(
        &self,
        link: &mut Link,
        access: Access,
        snapshots: &[String],
        report: Report<'_>,
    ) -> Result<Outcome> {
        let mut session = Session::new(&*self.objects, &self.path, Some(access));
        let error = match session.run(link, report).await {
            Err(error) if !session.is_answering => error,
            outcome => return outcome,
        };
        // With `u32::MAX` parts, the check reads just the pack at which the node failed.
        let suspect = session.pack.map(|id| Reading::Part { index: id.as_u32(), parts: u32::MAX });
        match self.check(snapshots, suspect.unwrap_or(Reading::Nothing), &|_| {}).await {
            Err(damage) if damage.is::<Damaged>() => Err(damage),
            _ => Err(error),
        }
    }

    /// The bytes of all packs.
    pub async fn size(&self) -> Result<u64> {
        let packs = self.objects.list(&format!("{}/data/", self.path)).await?;
        Ok(packs.iter().map(|(_, bytes)| bytes).sum())
    }

    /// Marks the data that no snapshot needs, and deletes what was marked long enough ago.
    pub async fn prune(&self) -> Result<()> {
        let job = Job::Prune { key: self.key(), grace_hours: GRACE_HOURS };
        let pruned = run(job, &*self.objects, &self.path, &|_| {}).await;
        pruned.map(drop).with_context(|| format!("cannot prune the repository {}", self.path))
    }

    /// Checks that these snapshots can be restored. Any error other than [`Damaged`] says nothing
    /// about the repository.
    pub async fn check(
        &self,
        snapshots: &[String],
        reading: Reading,
        report: Report<'_>,
    ) -> Result<()> {
        let path = &self.path;
        let find_damage = async || {
            let job = Job::Check { key: self.key(), snapshots: snapshots.to_vec(), reading };
            let damage = run(job, &*self.objects, path, report).await;
            damage.with_context(|| format!("cannot check the repository {path}"))
        };
        // A concurrent prune can look like damage, so damage is reported only if it is found twice.
        if find_damage().await?.is_some()
            && let Some(damage) = find_damage().await?
        {
            return Err(Damaged::new(path, &damage).into());
        }
        Ok(())
    }
}

fn check_path(path: &str) -> Result<()> {
    ensure!(path.split('/').all(is_name), "{path:?} is not the path of a repository");
    Ok(())
}

async fn run(
    job: Job,
    objects: &dyn Objects,
    path: &str,
    report: Report<'_>,
) -> Result<Option<String>> {
    let (_child, mut link) = spawn(None)?;
    link.sender.data(&serde_json::to_vec(&job)?).await?;
    let mut session = Session::new(objects, path, None);
    session.run(&mut link, report).await?;
    Ok(session.result)
}
