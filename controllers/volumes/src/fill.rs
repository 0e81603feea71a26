//! Fills volumes with data from another volume, a volume snapshot, a backup or a folder.

mod folder;
mod provision;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{
    Object,
    local_volumes::{PROVISIONER, SELECTED_NODE, volume_name},
};
use kontiki_client::{EventRecorder, EventType, Informer, ListOptions, Regarding, Store};
use kontiki_json::json;
use kontiki_transfer::{
    File, Report, Task,
    state::{ACCEPT_DAMAGE, LOST_BYTES, PROGRESS, RECOVERING_FROM, SOURCE, Source},
};
use tokio::sync::{Notify, Semaphore};

use self::provision::{CLONE_FINALIZER, provision};
use crate::{
    claims::{Claims, DataSource, awaited, has_image, is_handed_over, named_volume},
    context::{Backups, Context},
    nodes,
    objects::{annotation, claim_of, data_node, image_size, node_of},
    progress::{PermanentFailure, Publisher},
    workers::{self, Plan},
    writes::{Write, has_finalizer},
};

const COPIES_MAX: usize = 4;
const WRITES_MAX: usize = 16;

#[derive(Clone, Debug)]
enum Step {
    Write(Write),
    Provision(Arc<PersistentVolumeClaim>),
    Fill(Arc<PersistentVolume>),
}

/// Provisions and fills the volumes of claims with a data source, until the future is dropped.
pub(crate) async fn run(cx: Context, backups: Option<Arc<dyn Backups>>) {
    let all = Informer::start(cx.client.clone(), ListOptions::default(), &cx.tasks);
    let claims = Claims { all, volumes: cx.volumes.clone() };
    let changed = Arc::new(Notify::new());
    notify_if(&claims.volumes, &changed, |volume| awaited(volume).is_some());
    notify_if(&claims.all, &changed, |claim| {
        DataSource::from_claim(claim).is_some() || has_finalizer(claim, CLONE_FINALIZER)
    });
    claims.all.synced().await;
    let filler = Filler {
        events: EventRecorder::start(cx.client.clone(), PROVISIONER, "", &cx.tasks),
        copies: Semaphore::new(COPIES_MAX),
        writes: Semaphore::new(WRITES_MAX),
        cx,
        backups,
        claims,
    };
    workers::run(&changed, || plan(&filler.claims), |step| filler.execute(step)).await;
}

fn notify_if<T: Object>(store: &Store<T>, changed: &Arc<Notify>, matters: fn(&T) -> bool) {
    let changed = changed.clone();
    store.on_change(move |change| {
        if change.old.as_deref().is_some_and(matters) || change.new.as_deref().is_some_and(matters)
        {
            changed.notify_one();
        }
    });
}

fn plan(claims: &Claims) -> Plan<Step> {
    let mut plan = Plan::new();
    for claim in claims.all.list() {
        if let Some(write) = Write::remove_finalizers(&*claim, &[CLONE_FINALIZER])
            && claims.waiting_for(claim.namespace(), DataSource::Claim(claim.name())).is_empty()
        {
            plan.insert(write.to_string(), Step::Write(write));
        }
        if DataSource::from_claim(&claim).is_some()
            && is_handed_over(&claim)
            && !claim.is_deleting()
            && named_volume(&claim).is_none()
            && claims.volume(&volume_name(claim.uid())).is_none()
            && let Some(node) = annotation(&*claim, SELECTED_NODE)
        {
            let action = format!("provision {} on {node}", volume_name(claim.uid()));
            plan.insert(action, Step::Provision(claim.clone()));
        }
    }
    for volume in claims.volumes.list() {
        plan.extend(filling(&volume).map(|action| (action, Step::Fill(volume))));
    }
    plan
}

/// Returns the text that identifies the step of filling a volume, or `None` if the volume awaits no
/// data. If any part of the text changes, the running copy is obsolete.
fn filling(volume: &PersistentVolume) -> Option<String> {
    let source = awaited(volume)?;
    let node = node_of(volume)?;
    Some(format!("fill {} ({}) on {node} from {source}", volume.name(), volume.uid()))
}

struct Filler {
    cx: Context,
    backups: Option<Arc<dyn Backups>>,
    claims: Claims,
    events: EventRecorder,
    copies: Semaphore,
    writes: Semaphore,
}

impl Filler {
    async fn execute(&self, step: Step) -> Result<()> {
        let limit = if matches!(step, Step::Fill(_)) { &self.copies } else { &self.writes };
        let _permit = limit.acquire().await?;
        match step {
            Step::Write(write) => _ = write.send(&self.cx.client).await?,
            Step::Provision(claim) => self.provision(&claim).await,
            Step::Fill(volume) => Box::pin(self.fill(&volume)).await?,
        }
        Ok(())
    }

    async fn provision(&self, claim: &PersistentVolumeClaim) {
        let name = volume_name(claim.uid());
        let (kind, reason, message) =
            match Box::pin(provision(&self.cx.client, &self.claims, claim)).await {
                Ok(false) => return,
                Ok(true) => {
                    let message =
                        format!("Successfully provisioned volume {name} using {PROVISIONER}");
                    (EventType::Normal, "ProvisioningSucceeded", message)
                }
                Err(error) => {
                    let message = format!("Failed to provision volume: {error:#}");
                    (EventType::Warning, "ProvisioningFailed", message)
                }
            };
        self.events.record(Regarding::object(claim), kind, reason, &message);
    }

    async fn fill(&self, planned: &PersistentVolume) -> Result<()> {
        let Some(volume) = self.current(planned).await? else { return Ok(()) };
        let source: Source = serde_json::from_str(awaited(&volume).unwrap_or_default())
            .with_context(|| format!("the annotation {SOURCE} is invalid"))?;
        if matches!(source, Source::Folder(_)) {
            return Box::pin(self.adopt(&volume)).await;
        }
        let activity = if matches!(source, Source::Volume(_)) { "clone" } else { "restore" };
        let publisher = Publisher::new(&self.cx, volume.name(), activity);
        let copied = Box::pin(self.copy(&volume, source, &|done| publisher.report(done))).await;
        if copied.as_ref().is_err_and(|error| error.is::<PermanentFailure>()) {
            publisher.mark_permanent();
        }
        let lost = copied.as_ref().ok().filter(|lost| **lost > 0).map(u64::to_string);
        let failure = copied.err().map(|error| format!("{error:#}"));
        publisher.finish(failure.clone()).await;
        if let Some(why) = failure {
            self.record(&volume, EventType::Warning, "VolumeFillFailed", &why);
            return Ok(());
        }
        let Some(volume) = self.current(planned).await? else { return Ok(()) };
        let patch = json!({"metadata": {"annotations": {
            SOURCE: null, PROGRESS: null, ACCEPT_DAMAGE: null, LOST_BYTES: lost,
            RECOVERING_FROM: null,
        }}});
        if Write::patch(&volume, patch).send(&self.cx.client).await? {
            let message = format!("The volume {} has its data", volume.name());
            self.record(&volume, EventType::Normal, "VolumeFilled", &message);
        }
        Ok(())
    }

    async fn current(&self, planned: &PersistentVolume) -> Result<Option<PersistentVolume>> {
        let found = self.cx.client.find::<PersistentVolume>("", planned.name()).await?;
        Ok(found.filter(|found| filling(found) == filling(planned)))
    }

    /// Copies the data, and returns the number of bytes that were lost because the backup is
    /// damaged.
    async fn copy(
        &self,
        volume: &PersistentVolume,
        source: Source,
        report: Report<'_>,
    ) -> Result<u64> {
        let name = volume.name();
        let target = node_of(volume).unwrap_or_default();
        let inspect = Task::Inspect(File::Image(name.to_owned()));
        let found = self.cx.nodes.run(target, inspect, report).await?;
        ensure!(
            !found.has_copy,
            "node {target} has copies/{name}/data, which may be newer than the source. Move the \
             newest copy to {name}.img there, and the rest of that folder away"
        );
        // An existing image needs no copy, because the file gets its final name only when it is
        // complete.
        if found.size.is_some() {
            return Ok(0);
        }
        let size = image_size(volume);
        let (node, file) = match source {
            Source::Backup(saved) => {
                let backups = self.backups.as_ref().context(
                    "the leading server cannot read backups. Give every server their destination \
                     and passphrase",
                )?;
                let lost = backups.restore(&self.cx, target, volume, &saved, report).await?;
                if lost > 0 {
                    let message = format!("{lost} bytes of the volume {name} are lost, and zeros");
                    tracing::warn!("{message}");
                    self.record(volume, EventType::Warning, "VolumeDataLost", &message);
                }
                return Ok(lost);
            }
            Source::Folder(_) => bail!("only the volume's own node can copy a folder"),
            Source::Snapshot { node, name } => (node, File::Snapshot(name)),
            Source::Volume(name) => {
                let original = self.claims.volume(&name);
                let original =
                    original.with_context(|| format!("the volume {name} does not exist"))?;
                ensure!(has_image(&original), "the volume {name} waits for its own data");
                ensure!(
                    image_size(&original) <= size,
                    "the volume {name} has grown. Create the clone again, with its new size"
                );
                (data_node(&original).unwrap_or_default().to_owned(), File::Image(name))
            }
        };
        let to =
            self.cx.nodes.open(target, Task::Receive { volume: name.to_owned(), size }).await?;
        let from = self.cx.nodes.open(&node, Task::Send(file)).await?;
        nodes::relay(from, to, report).await.map(|()| 0)
    }

    /// Records an Event on the volume's claim, if there is one, because the claim's users may not
    /// be allowed to see the volume.
    fn record(&self, volume: &PersistentVolume, kind: EventType, reason: &str, message: &str) {
        let claim = claim_of(volume).and_then(|key| self.claims.all.get(&key));
        let regarding =
            claim.map_or_else(|| Regarding::object(volume), |claim| Regarding::object(&*claim));
        self.events.record(regarding, kind, reason, message);
    }
}
