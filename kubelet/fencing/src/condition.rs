//! Writes the pod condition that says whether the fencing guard is armed for the pod.
//!
//! The leader deletes a fenced pod with a precondition on its `resourceVersion`, which every write
//! changes. A deletion that was decided before a write therefore fails after that write. Writes
//! have the same precondition, so that a delayed write cannot undo a later write.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, fencing};
use kontiki_base::backoff::Backoff;
use kontiki_client::{Client, ObjectKey, Patch};
use kontiki_json::json;

use crate::Error;

const WRITE_MAX: Duration = Duration::from_secs(5);
/// The pauses after conflicts are short, because the pod's start waits for the write.
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Why a pod is not armed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unarmed {
    Mounting,
    NoPromise,
    NotRequested,
    Unsupported(String),
}

pub(crate) type Condition = Result<(), Unarmed>;

pub(crate) fn is_armed(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    fencing::is_armed(conditions.unwrap_or_default())
}

/// Writes the condition. Fails if the pod is deleted or being deleted.
pub(crate) async fn write(client: &Client, pod: &Pod, condition: &Condition) -> Result<(), Error> {
    let (reason, message) = match condition {
        Ok(()) => ("Armed", "the node stops this pod when it loses the servers"),
        Err(Unarmed::Mounting) => ("Mounting", "the volumes are being mounted"),
        Err(Unarmed::NoPromise) => ("NoPromise", "no majority of the servers offers fencing"),
        Err(Unarmed::NotRequested) => ("NotRequested", "the annotation was removed"),
        Err(Unarmed::Unsupported(message)) => ("Unsupported", message.as_str()),
    };
    let status = if condition.is_ok() { "True" } else { "False" };
    let message = format!("{message} ({:08x})", rand::random::<u32>());
    let now = format!("{:.0}", Timestamp::now());
    let key = ObjectKey::from_object(pod);
    let attempts = async {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let found = client.find::<Pod>(pod.namespace(), pod.name()).await.map_err(Box::new)?;
            let version = found
                .filter(|found| found.uid() == pod.uid() && !found.is_deleting())
                .and_then(|found| found.metadata.resource_version)
                .ok_or(Error::Deleted)?;
            let patch = json!({
                "metadata": { "resourceVersion": version },
                "status": { "conditions": [{
                    "type": fencing::ARMED,
                    "status": status,
                    "reason": reason,
                    "message": message.as_str(),
                    "lastTransitionTime": now.as_str(),
                }] },
            });
            match client.patch_status::<Pod>(&key, Patch::Strategic(patch)).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_conflict() => backoff.wait().await,
                Err(error) => return Err(Error::Api(Box::new(error))),
            }
        }
    };
    tokio::time::timeout(WRITE_MAX, Box::pin(attempts)).await.unwrap_or(Err(Error::Timeout))
}
