//! Lets a node fill an adopted volume from its former folder.

use std::io;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;
use kontiki_client::EventType;
use kontiki_transfer::{
    Task,
    state::{PROGRESS, SOURCE},
};

use super::Filler;
use crate::{
    adoption,
    objects::{node_of, raise_capacity},
    progress::Publisher,
    writes::Write,
};

impl Filler {
    /// Makes one attempt. If the node refuses, the volume becomes its folder again, so that pods
    /// need not wait for an administrator.
    pub(super) async fn adopt(&self, planned: &PersistentVolume) -> Result<()> {
        let name = planned.name();
        let node = node_of(planned).unwrap_or_default();
        let publisher = Publisher::new(&self.cx, name, "adoption");
        let task = Task::Adopt { volume: name.to_owned() };
        let copied = self.cx.nodes.run(node, task, &|done| publisher.report(done)).await;
        publisher.finish(copied.as_ref().err().map(|error| format!("{error:#}"))).await;
        let Some(volume) = self.current(planned).await? else { return Ok(()) };
        let error = match copied {
            Ok(outcome) => {
                let size = outcome.size.context("the node has made no image")?;
                return self.release(&volume, size).await;
            }
            Err(error) => error,
        };
        self.record(&volume, EventType::Warning, "VolumeFillFailed", &format!("{error:#}"));
        if is_refusal(&error)
            && let Some(mut former) = adoption::given_back(&volume)
        {
            // The command reads the reason here.
            let reason = volume.annotation(PROGRESS).map(|text| (PROGRESS.into(), text.into()));
            former.metadata.annotations.get_or_insert_default().extend(reason);
            Write::replace(&former).send(&self.cx.client).await?;
        }
        Ok(())
    }

    /// Lets pods use the volume, whose image has this size.
    async fn release(&self, volume: &PersistentVolume, size: u64) -> Result<()> {
        let mut filled = volume.clone();
        raise_capacity(&mut filled, size)?;
        let annotations = filled.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| key != SOURCE && key != PROGRESS);
        if Write::replace(&filled).send(&self.cx.client).await? {
            let message = format!("The volume {} has its data", volume.name());
            self.record(volume, EventType::Normal, "VolumeFilled", &message);
        }
        Ok(())
    }
}

/// Returns whether the node has answered with a failure. A broken connection has another kind of
/// error, and is worth a further attempt.
fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::Other)
}
