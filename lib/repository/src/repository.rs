//! One repository, as a server uses it.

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
    protocol::Job,
    session::{Access, Session},
};

/// How long new packs are left alone, and marked ones are kept. Repositories have no locks, and a
/// restore or another leader may be at work.
const GRACE_HOURS: i64 = 2;

/// Deriving a key from the passphrase takes 128 MiB.
static DERIVATIONS: Semaphore = Semaphore::const_new(1);

/// The error of a check that could read the repository, and found it damaged.
#[derive(Debug)]
pub struct Damaged(String);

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
    /// `capacity` is that of the volume, and decides the size of chunks.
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

    /// `None` if it is missing, or has another passphrase.
    pub async fn open(
        objects: Arc<dyn Objects>,
        path: &str,
        passphrase: &str,
    ) -> Result<Option<Repository>> {
        check_path(path)?;
        if objects.get(&format!("{path}/config"), None).await?.is_none() {
            return Ok(None);
        }
        let job = Job::Unlock { passphrase: passphrase.to_owned() };
        let opened = Repository::with_key_from(job, objects, path).await;
        opened.with_context(|| format!("cannot open the repository {path}"))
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

    /// Answers a node until its task is done. The outcome names the snapshot and the bytes that
    /// were stored, whatever the node says.
    pub async fn serve(
        &self,
        link: &mut Link,
        access: Access,
        report: Report<'_>,
    ) -> Result<Outcome> {
        Session::new(&*self.objects, &self.path, Some(access)).run(link, report).await
    }

    /// Marks the data that no snapshot needs, and deletes what was marked long enough ago.
    pub async fn prune(&self) -> Result<()> {
        let job = Job::Prune { key: self.key(), grace_hours: GRACE_HOURS };
        let pruned = run(job, &*self.objects, &self.path, &|_| {}).await;
        pruned.map(drop).with_context(|| format!("cannot prune the repository {}", self.path))
    }

    /// Any error other than [`Damaged`] says nothing about the repository.
    pub async fn check(&self, read_data: bool, report: Report<'_>) -> Result<()> {
        let (job, path) = (Job::Check { key: self.key(), read_data }, &self.path);
        let checked = run(job, &*self.objects, path, report).await;
        match checked.with_context(|| format!("cannot check the repository {path}"))? {
            Some(damage) => {
                Err(Damaged(format!("the repository {path} is damaged: {damage}")).into())
            }
            None => Ok(()),
        }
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
