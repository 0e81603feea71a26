//! `kontiki volume replicate`: a local volume gets a second copy.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::{Event, PersistentVolume};
use kontiki_api::{Object, local_volumes::READY_ANNOTATION, replicated_volumes::REPLICATE};
use kontiki_client::{Client, ListOptions, ObjectKey, Patch};
use kontiki_command::session::ConnectionArguments;
use kontiki_json::{Value, json};
use kontiki_replication::{Copies, StoredRecord};
use kontiki_transfer::state::{MOVE, SOURCE};
use tokio::time::{Instant, sleep};

use super::{
    bound_volume,
    copies::{self, INTERVAL, users},
};
use crate::{moves::pods, objects};

/// How long the leader has to answer. For half a minute it may wait for the room of other new copies.
const ANSWER_MAX: Duration = Duration::from_secs(45);

#[derive(Args, Debug)]
pub struct Replicate {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the PersistentVolumeClaim
    claim: String,
    /// Also evict pods without a controller, which nothing replaces
    #[arg(long)]
    force: bool,
}

impl Replicate {
    pub async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let client = &session.client;
        let (claim, mut volume) = bound_volume(&session, &self.claim).await?;
        let claim = ObjectKey::from_object(&claim);
        if Copies::of(&volume).is_none() {
            check_local(&volume)?;
            pods::check_evictable(client, &users(client, &claim).await?, self.force).await?;
            volume = convert(client, &volume).await?;
        }
        // A node names its port once it has taken the image, which no pod may use meanwhile.
        let has_image =
            |stored: StoredRecord| stored.ports[stored.record.writer as usize].is_some();
        if !StoredRecord::read(&volume).is_some_and(has_image) {
            copies::evict(&session, &users(client, &claim).await?, self.force).await?;
        }
        let volume = copies::wait(&session, volume, |_, copies| Ok(copies.problem())).await?;
        let nodes = Copies::of(&volume).map(|copies| [copies.writer, copies.standby]);
        let nodes = nodes.unwrap_or_default().join(" and ");
        session.output.line(&format!("claim {claim} has copies on {nodes}"))
    }
}

fn check_local(volume: &PersistentVolume) -> Result<()> {
    let name = volume.name();
    ensure!(
        objects::node_of(volume).is_some(),
        "volume {name} is not one of Kontiki's local volumes"
    );
    let is_busy = volume.annotation(SOURCE).or(volume.annotation(MOVE)).is_some();
    ensure!(
        volume.annotation(READY_ANNOTATION).is_some() && !is_busy,
        "volume {name} waits for its data; run the command again when `kontiki volume list` shows it"
    );
    Ok(())
}

/// Asks the leader, and takes the request back if it refuses, because new pods wait meanwhile.
async fn convert(client: &Client, volume: &PersistentVolume) -> Result<PersistentVolume> {
    let key = ObjectKey::from_object(volume);
    let ask = async |value: Value| {
        let patch = json!({"metadata": {"uid": volume.uid(), "annotations": {REPLICATE: value}}});
        anyhow::Ok(client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await?.object)
    };
    let former = newest_refusal(client, volume).await.unwrap_or_default();
    ask(json!("true")).await?;
    let deadline = Instant::now() + ANSWER_MAX;
    while Instant::now() < deadline {
        sleep(INTERVAL).await;
        let latest = client.get::<PersistentVolume>("", volume.name()).await;
        if latest.is_ok_and(|latest| Copies::of(&latest).is_some())
            || newest_refusal(client, volume).await.is_ok_and(|newest| newest != former)
        {
            break;
        }
    }
    let latest = ask(Value::Null).await?;
    if Copies::of(&latest).is_some() {
        return Ok(latest);
    }
    let newest = newest_refusal(client, volume).await?;
    let reason =
        newest.filter(|event| Some(event) != former.as_ref()).and_then(|event| event.message);
    let reason =
        reason.as_deref().unwrap_or("the leader has not answered; it may be of an older release");
    bail!("volume {} stays local: {reason}", volume.name())
}

async fn newest_refusal(client: &Client, volume: &PersistentVolume) -> Result<Option<Event>> {
    let fields = format!("involvedObject.uid={},reason=NotReplicated", volume.uid());
    let events = client.list::<Event>(&ListOptions::default().fields(&fields)).await?.items;
    Ok(events.into_iter().max_by_key(|event| event.last_timestamp.clone().map(|at| at.0)))
}
