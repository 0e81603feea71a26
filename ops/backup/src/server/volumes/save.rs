//! The backup of one volume: its repository, and the session with its node.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;
use kontiki_repository::{Access, Repository};
use kontiki_transfer::{
    File, Frame, Link, Message, Report, Task,
    state::{Entry, Saved},
};
use kontiki_volumes::objects;
use tokio::time::timeout;

use super::{plan, worker::Worker};
use crate::server::{catalog, name::Name};

/// A node that only keeps its session alive must not stop the backups of others for ever.
const TIME_MIN: Duration = Duration::from_secs(3_600);
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// Returns the entry that replaces `earlier`.
pub(super) async fn run(
    worker: &Worker,
    backup: Name,
    earlier: &Entry,
    volume: &PersistentVolume,
    report: Report<'_>,
) -> Result<Entry> {
    let node = objects::node_of(volume).context("its volume has no node")?;
    let capacity = objects::image_size(volume);
    let (nodes, name) = (&worker.cx.nodes, volume.name());
    let work = Box::pin(async {
        // Asked first, so that attempts for a lost node leave no empty repositories.
        let image = nodes.run(node, Task::Inspect(File::Image(name.to_owned())), report).await?;
        let size = image.size.context("the image is missing: see `kontiki volume recover`")?;
        let former = match plan::reusable(earlier, backup, name, size) {
            Some(path) => worker.open(path).await?.map(|repository| (repository, path)),
            None => None,
        };
        let (repository, path, checked) = match former {
            Some((repository, path)) => (repository, path.to_owned(), earlier.checked),
            None => {
                let path = catalog::new_repository(backup, &earlier.namespace, &earlier.claim);
                let (objects, passphrase) = (worker.destination.clone(), worker.passphrase()?);
                let new = Repository::create(objects, &path, &passphrase, capacity).await?;
                (new, path, Some(Timestamp::now()))
            }
        };
        let task = Task::Backup { volume: name.to_owned(), key: repository.key() };
        let mut link = nodes.open(node, task).await?;
        let time = Box::pin(copy(worker, earlier, node, &mut link, report)).await?;
        let outcome = repository.serve(&mut link, Access::Append { capacity }, report).await?;
        let snapshot = outcome.snapshot.context("the node has named no snapshot")?;
        tracing::info!(added = outcome.added, "volume {name} is saved in {path}");
        let saved = Saved { repository: path, snapshot, time, size: outcome.size.unwrap_or(size) };
        let (volume, saved) = (name.to_owned(), Some(saved));
        anyhow::Ok(Entry { volume, saved, checked, error: None, ..earlier.clone() })
    });
    let limit = TIME_MIN + Duration::from_secs(capacity / BYTES_PER_SECOND_MIN);
    timeout(limit, work).await.with_context(|| format!("it did not end within {limit:?}"))?
}

/// Lets the node make its consistent copy between the hooks. The copy has all that was written before
/// the time that is returned.
async fn copy(
    worker: &Worker,
    entry: &Entry,
    node: &str,
    link: &mut Link,
    report: Report<'_>,
) -> Result<Timestamp> {
    let sender = link.sender.clone();
    let steps = async {
        wait_for(link, &Message::Ready, report).await?;
        let finish = async {
            let time = Timestamp::now();
            link.sender.message(&Message::Continue).await?;
            wait_for(link, &Message::Copied, report).await?;
            anyhow::Ok(time)
        };
        worker.hooks.around(entry, node, finish).await
    };
    // A broken session does not interrupt a hook; the next step notices it.
    let alive = async {
        let _ = sender.keep_alive().await;
        std::future::pending::<Result<Timestamp>>().await
    };
    tokio::select! { biased;
        time = steps => time,
        never = alive => never,
    }
}

async fn wait_for(link: &mut Link, expected: &Message, report: Report<'_>) -> Result<()> {
    loop {
        match link.receiver.receive().await? {
            Frame::Message(Message::Progress(progress)) => report(progress),
            Frame::Message(message) if message == *expected => return Ok(()),
            _ => bail!("the node has sent something else than {expected:?}"),
        }
    }
}
