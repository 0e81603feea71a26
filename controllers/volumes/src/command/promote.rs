//! `kontiki volume promote`: an administrator chooses the copy of a replicated volume that counts.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures::future::select_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::{Object, replicated_volumes::RECORD, taints};
use kontiki_client::{Client, Error, ObjectKey, Patch};
use kontiki_command::session::ConnectionArguments;
use kontiki_json::json;
use kontiki_replication::{Copies, Record, Request, Risk, Side, Standby, StoredRecord};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};

use super::bound_volume;

/// How long the node has to take the volume.
const ANSWER_MAX: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(500);
const STILL_REQUESTED: &str =
    "the node may still take the volume; to prevent that, promote the other node";

#[derive(Args, Debug)]
pub struct Promote {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the PersistentVolumeClaim
    claim: String,
    /// Name of the node whose copy pods are to use
    node: String,
    /// Also promote a copy that may be behind, and lose the writes that it lacks
    #[arg(long)]
    force: bool,
}

impl Promote {
    pub async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let client = &session.client;
        let node = &self.node;
        let (claim, volume) = bound_volume(&session, &self.claim).await?;
        let key = ObjectKey::from_object(&claim);
        let name = volume.name();
        let copies = Copies::of(&volume);
        let copies = copies.with_context(|| format!("claim {key} has no replicated volume"))?;
        let stored = StoredRecord::read(&volume).expect("the record was read before");
        if let Some(side) = Side::on_node(&volume, node)
            && stored.set_back[side as usize]
        {
            ensure!(
                self.force,
                "the disk of {node} was set back, so its copy lacks writes. With --force, those are \
                 lost for good, and the other copy is overwritten. To keep them, promote the other node"
            );
            promote_older(client, &volume, node, side).await?;
        } else if let Some(record) = promoted(&copies, node, self.force)? {
            // The leader would repeat its own request, so only a forced one can be cancelled.
            let only_cancels = node == copies.writer && copies.risk() == Some(Risk::Behind);
            if !only_cancels {
                require_reachable(client, node).await?;
            }
            decide(client, &volume, &stored.with_record(record)).await?;
            if copies.record.is_restored {
                return session.output.line(&format!(
                    "claim {key} is given to node {node}; if no pod starts there, its copy is not \
                     whole, and the other one has to be promoted"
                ));
            }
            self.follow(client, name).await?;
        }
        session.output.line(&format!("claim {key} uses its copy on node {node}"))
    }

    /// Waits until the node is the writer. A request that it does not follow is taken back, because
    /// it would cost more writes later.
    async fn follow(&self, client: &Client, name: &str) -> Result<()> {
        let node = &self.node;
        let deadline = Instant::now() + ANSWER_MAX;
        let kinds = [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()];
        let mut signals = kinds.map(signal).into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut is_interrupted = false;
        loop {
            let any_signal = select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv())));
            is_interrupted |= timeout(INTERVAL, any_signal).await.is_ok();
            let is_over = is_interrupted || Instant::now() >= deadline;
            let volume = match client.get::<PersistentVolume>("", name).await {
                Err(error) if error.is_transient() && !is_over => continue,
                read => read.context(STILL_REQUESTED)?,
            };
            let copies = Copies::of(&volume).context("the volume's record is gone")?;
            if copies.writer == node {
                return Ok(());
            }
            ensure!(
                copies.record.request.is_some(),
                "node {} has gone on with its copy in the meantime; see `kontiki volume list`",
                copies.writer
            );
            if is_over {
                match write(client, &volume, Record { request: None, ..copies.record }).await {
                    Err(error) if error.is_conflict() => {}
                    written => {
                        written.context(STILL_REQUESTED)?;
                        ensure!(!is_interrupted, "interrupted; nothing has changed");
                        bail!(
                            "node {node} has not taken the volume, and nothing has changed. Its \
                             copy may be half resynchronised, or its disk may fail; see its log"
                        );
                    }
                }
            }
        }
    }
}

/// Makes a copy that was set back the writer, and waits until its node has followed. This cannot be
/// taken back, because the other node gives up its copy as soon as it reads the record.
async fn promote_older(
    client: &Client,
    volume: &PersistentVolume,
    node: &str,
    side: Side,
) -> Result<()> {
    require_reachable(client, node).await?;
    let stored = StoredRecord::read(volume).expect("the record was read before");
    decide(client, volume, &stored.with_older_writer(side)).await?;
    let pending =
        || format!("the copy on {node} is chosen for good, but that node has not taken it yet");
    let deadline = Instant::now() + ANSWER_MAX;
    while Instant::now() < deadline {
        sleep(INTERVAL).await;
        let volume = match client.get::<PersistentVolume>("", volume.name()).await {
            Err(error) if error.is_transient() => continue,
            read => read.with_context(pending)?,
        };
        let stored = StoredRecord::read(&volume).context("the volume's record is gone")?;
        ensure!(
            stored.record.is_writer(side),
            "the other copy was promoted in the meantime; see `kontiki volume list`"
        );
        // The choice has cleared this mark, and only the copy's node writes it again.
        if stored.marks[side as usize] > 0 {
            return Ok(());
        }
    }
    bail!("{}; see its log", pending())
}

async fn require_reachable(client: &Client, node: &str) -> Result<()> {
    let is_lost = taints::is_unreachable(&client.get::<Node>("", node).await?);
    ensure!(!is_lost, "node {node} is unreachable; start it first");
    Ok(())
}

/// Stores the administrator's choice, unless the volume has changed since it was checked.
async fn decide(client: &Client, volume: &PersistentVolume, stored: &StoredRecord) -> Result<()> {
    match store(client, volume, stored).await {
        Err(error) if error.is_conflict() => {
            bail!("volume {} has just changed; run the command again", volume.name())
        }
        written => Ok(written?),
    }
}

/// Returns the record that lets `node` become the writer, or `None` if it is that already.
fn promoted(copies: &Copies<'_>, node: &str, is_forced: bool) -> Result<Option<Record>> {
    let Copies { writer, standby, record, .. } = *copies;
    ensure!(
        node == writer || node == standby,
        "node {node} has no copy; choose {writer} or {standby}"
    );
    let other = if node == writer { standby } else { writer };
    ensure!(
        is_forced || !copies.needs(other),
        "the copy on {node} may lack writes that only the copy on {other} has. With --force, those \
         are lost for good, and the copy on {other} is overwritten. To keep them, bring {other} back. \
         Otherwise switch it off first if it is unreachable: its pod may still accept writes"
    );
    Ok(match copies.risk() {
        // Neither node follows a request while the record may name the wrong writer.
        Some(Risk::Unknown) => Some(Record {
            writer: if node == writer { record.writer } else { record.writer.other() },
            standby: Standby::NotReady,
            request: None,
            is_restored: false,
            pair: record.pair,
        }),
        _ if node == writer => record.request.map(|_| Record { request: None, ..record }),
        // The node takes the volume itself, and only if its copy is whole.
        _ => Some(Record { request: Some(Request::Takeover), ..record }),
    })
}

async fn write(client: &Client, volume: &PersistentVolume, record: Record) -> Result<(), Error> {
    let stored = StoredRecord::read(volume).expect("the record was read before");
    store(client, volume, &stored.with_record(record)).await
}

async fn store(
    client: &Client,
    volume: &PersistentVolume,
    stored: &StoredRecord,
) -> Result<(), Error> {
    let patch = Patch::Merge(json!({"metadata": {
        "uid": volume.uid(),
        "resourceVersion": volume.metadata.resource_version,
        "annotations": {RECORD: stored.encode_next()},
    }}));
    client.patch::<PersistentVolume>(&ObjectKey::from_object(volume), patch).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;

    #[tokio::test(start_paused = true)]
    async fn copy_that_was_set_back_counts_as_promoted_once_its_node_has_followed() {
        let fake = Fake::new();
        let client = fake.client();
        let read = async || client.get::<PersistentVolume>("", "v").await.unwrap();
        let set = |stored: &StoredRecord| {
            let patch = json!({"metadata": {"annotations": {RECORD: stored.encode_next()}}});
            fake.set::<PersistentVolume>("v", &patch);
        };
        let promote = async || promote_older(&client, &read().await, "n1", Side::First).await;
        let set_back =
            StoredRecord { marks: [5, 5], set_back: [true, false], ..StoredRecord::new(0) };
        set(&set_back);

        let taint = json!({"key": taints::UNREACHABLE, "effect": "NoSchedule"});
        fake.set::<Node>("n1", &json!({"spec": {"taints": [taint]}}));
        assert!(promote().await.unwrap_err().to_string().contains("is unreachable"));
        assert_eq!(StoredRecord::read(&read().await).unwrap().marks, [5, 5]);

        fake.set::<Node>("n1", &json!({"spec": {"taints": []}}));
        assert!(promote().await.unwrap_err().to_string().contains("has not taken it yet"));

        set(&set_back);
        let follow = async {
            sleep(ANSWER_MAX / 2).await;
            let mut stored = StoredRecord::read(&read().await).unwrap();
            stored.marks[0] = 3;
            set(&stored);
        };
        tokio::join!(promote(), follow).0.unwrap();
    }

    #[test]
    fn copy_that_may_be_behind_is_promoted_only_by_force() {
        let behind = StoredRecord::new(0).record;
        let ready = Record { standby: Standby::Ready, ..behind };
        let asked = |record| Ok(Some(Record { request: Some(Request::Takeover), ..record }));
        for (record, node, is_forced, expected) in [
            (ready, "a", false, Ok(None)),
            (behind, "a", false, Ok(None)),
            (Record { request: Some(Request::Takeover), ..behind }, "a", false, Ok(Some(behind))),
            (ready, "b", false, asked(ready)),
            (behind, "b", false, Err("lack writes that only the copy on a has")),
            (behind, "b", true, asked(behind)),
            (ready.restored(), "a", false, Err("lack writes that only the copy on b has")),
            (ready.restored(), "a", true, Ok(Some(behind))),
            (ready.restored(), "b", true, Ok(Some(Record { writer: Side::Second, ..behind }))),
            (ready, "c", true, Err("node c has no copy; choose a or b")),
        ] {
            let found = promoted(
                &Copies { writer: "a", standby: "b", record, catch_up: None },
                node,
                is_forced,
            );
            match expected {
                Ok(expected) => assert_eq!(found.unwrap(), expected, "{record:?} {node}"),
                Err(text) => assert!(found.unwrap_err().to_string().contains(text), "{text}"),
            }
        }
    }
}
