//! Lets a node fill an adopted volume from its former folder.

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kontiki_api::Object;
use kontiki_client::{EventType, ListOptions};
use kontiki_transfer::{
    Outcome, Progress, Task,
    state::{ADOPTED_FROM, PROGRESS, SOURCE},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::Filler;
use crate::{
    adoption::{self, Adoption},
    objects::{BLOCK, claim_of, node_of, raise_capacity, stored},
    progress::Publisher,
    writes::Write,
};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Filler {
    /// Has the folder copied. After a failure the volume becomes its folder again, so that pods
    /// need not wait for an administrator.
    pub(super) async fn adopt(&self, planned: &PersistentVolume) -> Result<()> {
        let mut adoption: Adoption = stored(planned, ADOPTED_FROM)
            .with_context(|| format!("the annotation {ADOPTED_FROM} is invalid"))?;
        let claim = claim_of(planned).context("the volume has no claim")?;
        let pods = self.cx.client.list::<Pod>(&ListOptions::namespace(&claim.namespace)).await?;
        let limit = adoption::silence_max(&claim.name, &pods.items);
        let publisher = Publisher::new(&self.cx, planned.name(), "adoption");
        let (reports, latest) = watch::channel(Progress::default());
        let copied = tokio::select! { biased;
            error = supervise(&adoption, limit, latest) => Err(error),
            copied = self.copy_folder(planned, &adoption, &publisher, &reports) => copied,
        };
        let last = *reports.borrow();
        // The last report may have arrived together with the result.
        let copied =
            copied.and_then(|outcome| refusal_of_empty(&adoption, last).map_or(Ok(outcome), Err));
        publisher.finish(copied.as_ref().err().map(|error| format!("{error:#}"))).await;
        let Some(volume) = self.current(planned).await? else { return Ok(()) };
        let error = match copied {
            Ok(outcome) => {
                let size = outcome.size.context("the node has made no image")?;
                // A node reports nothing if it has made the image for an earlier leader.
                adoption.copied_bytes = Some(last.total).filter(|bytes| *bytes > 0);
                return self.release(&volume, &adoption, size).await;
            }
            Err(error) => error,
        };
        self.record(&volume, EventType::Warning, "VolumeFillFailed", &format!("{error:#}"));
        if let Some(mut former) = adoption::given_back(&volume) {
            // The command reads the reason here.
            let reason = volume.annotation(PROGRESS).map(|text| (PROGRESS.into(), text.into()));
            former.metadata.annotations.get_or_insert_default().extend(reason);
            Write::replace(&former).send(&self.cx.client).await?;
        }
        Ok(())
    }

    /// Asks the node until it has copied the folder or has refused.
    async fn copy_folder(
        &self,
        volume: &PersistentVolume,
        adoption: &Adoption,
        publisher: &Publisher,
        reports: &watch::Sender<Progress>,
    ) -> Result<Outcome> {
        let node = node_of(volume).unwrap_or_default();
        let counted = AtomicU64::new(0);
        let report = |progress: Progress| {
            // Each new connection counts and reports anew, which must not renew the limit.
            reports.send_if_modified(|last| {
                if progress.is_counting() {
                    return counted.fetch_max(progress.done, Relaxed) < progress.done;
                }
                let before = std::mem::replace(last, progress);
                before.total == 0 || before.done != progress.done
            });
            // The command takes a published total as its sign to evict the pods.
            if refusal_of_empty(adoption, progress).is_none() {
                publisher.report(progress);
            }
        };
        loop {
            let task = Task::Adopt { volume: volume.name().to_owned() };
            match self.cx.nodes.run(node, task, &report).await {
                Err(error) if !is_refusal(&error) => publisher.fail(&format!("{error:#}")),
                outcome => return outcome,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Lets pods use the volume, whose image has this size.
    async fn release(
        &self,
        volume: &PersistentVolume,
        adoption: &Adoption,
        size: u64,
    ) -> Result<()> {
        let mut filled = volume.clone();
        raise_capacity(&mut filled, size)?;
        let annotations = filled.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| key != SOURCE && key != PROGRESS);
        annotations.insert(ADOPTED_FROM.to_owned(), serde_json::to_string(adoption)?);
        if Write::replace(&filled).send(&self.cx.client).await? {
            let message = format!("The volume {} has its data", volume.name());
            self.record(volume, EventType::Normal, "VolumeFilled", &message);
        }
        Ok(())
    }
}

/// Follows the node's reports, and returns once there is a reason to give the adoption up.
async fn supervise(
    adoption: &Adoption,
    limit: Duration,
    mut reports: watch::Receiver<Progress>,
) -> anyhow::Error {
    while let Ok(Ok(())) = timeout(limit, reports.changed()).await {
        if let Some(refusal) = refusal_of_empty(adoption, *reports.borrow_and_update()) {
            return refusal;
        }
    }
    anyhow!(
        "node {} has copied nothing for {limit:?}, because it is unreachable or a pod still has \
         the folder; run `kontiki volume adopt` again",
        adoption.folder.node
    )
}

/// A node counts at least one block for each file, and one for the folder itself.
fn refusal_of_empty(adoption: &Adoption, progress: Progress) -> Option<anyhow::Error> {
    (progress.total == BLOCK && !adoption.may_be_empty).then(|| {
        anyhow!(
            "{} on node {} is empty; mount its disk, or add --allow-empty",
            adoption.folder.path,
            adoption.folder.node
        )
    })
}

/// Returns whether the node has answered with a failure. A broken connection has another kind of
/// error, and is worth a further attempt.
fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::Other)
}

#[cfg(test)]
mod tests {
    use kontiki_base::tasks::TaskKind;
    use kontiki_json::{Value, json};
    use kontiki_transfer::Message;

    use super::*;
    use crate::fake::Fake;

    /// Returns the volume once the limit has passed for a node that answers each connection like this.
    async fn after_the_limit(may_be_empty: bool, answer: fn(&str, &Task) -> Message) -> Value {
        let fake = Fake::new();
        let adoption = json!({"node": "n1", "path": "/old", "mayBeEmpty": may_be_empty});
        let annotations = json!({ADOPTED_FROM: adoption.to_string(), SOURCE: r#"{"folder":7}"#});
        let claim = json!({"namespace": "shop", "name": "data"});
        let spec = json!({"local": {"path": "/data/v"}, "claimRef": claim});
        let patch = json!({"metadata": {"annotations": annotations}, "spec": spec});
        fake.set::<PersistentVolume>("v", &patch);
        let (cx, _log) = fake.context(answer).await;
        let filling = Box::pin(crate::fill::run(cx.clone(), None));
        cx.tasks.spawn_infallible(TaskKind::logged("fill"), filling);
        sleep(adoption::silence_max("data", &[]) + Duration::from_secs(10)).await;
        fake.get::<PersistentVolume>("v")
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_folder_or_a_silent_node_ends_the_adoption() {
        for (may_be_empty, expected) in
            [(false, "/old on node n1 is empty"), (true, "copied nothing")]
        {
            let empty = |_: &str, _: &Task| Message::Progress(Progress { done: 0, total: BLOCK });
            let volume = after_the_limit(may_be_empty, empty).await;
            assert_eq!(volume["spec"]["local"]["path"], "/old", "{volume}");
            assert!(volume.to_string().contains(expected), "{volume}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_may_count_files_as_long_as_it_advances() {
        static COUNTED: AtomicU64 = AtomicU64::new(BLOCK);
        let advancing = |_: &str, _: &Task| {
            Message::Progress(Progress { done: COUNTED.fetch_add(BLOCK, Relaxed), total: 0 })
        };
        let volume = after_the_limit(false, advancing).await;
        assert_eq!(volume["spec"]["local"]["path"], "/data/v", "{volume}");

        let stuck = |_: &str, _: &Task| Message::Progress(Progress { done: BLOCK, total: 0 });
        let volume = after_the_limit(false, stuck).await;
        assert_eq!(volume["spec"]["local"]["path"], "/old", "{volume}");
    }
}
