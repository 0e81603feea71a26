//! What happens to a volume when its claim is gone.

use kontiki_api::{Object, local_volumes::PROVISIONED_BY, replicated_volumes};

use super::{local, provision, volume::set_phase};
use crate::{
    action::{Action, Context, EventNote, Plan, Target},
    cluster_cache::PersistentVolume,
};

const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";

/// Carries out the reclaim policy of a released volume.
pub(super) fn plan(volume: &PersistentVolume, context: Context<'_>) -> Plan {
    match volume.reclaim_policy() {
        "Retain" => Plan::nothing("it is retained"),
        "Delete" => delete(volume, context),
        "Recycle" => {
            let message = "No recycler plugin found for the volume!";
            failed(volume, "VolumeFailedRecycle", message, context)
        }
        _ => {
            let message = "Volume has unrecognized PersistentVolumeReclaimPolicy";
            failed(volume, "VolumeUnknownReclaimPolicy", message, context)
        }
    }
}

fn delete(volume: &PersistentVolume, context: Context<'_>) -> Plan {
    let is_replicated = volume.annotation(PROVISIONED_BY) == Some(replicated_volumes::PROVISIONER);
    if local::is_ours(volume) || is_replicated {
        if volume.is_deleting() {
            return Plan::nothing("it is being deleted");
        }
        let mut plan = Plan::default();
        plan.then([Action::delete(Target::from_object(volume))]);
        return plan;
    }
    let provisioner = volume.annotation(PROVISIONED_BY).filter(|name| !name.is_empty());
    let deleter = match provisioner {
        Some(provisioner) => provision::external(provisioner),
        None => volume.annotation(MIGRATED_TO).or(volume.csi().map(|(driver, _)| driver)),
    };
    if let Some(deleter) = deleter {
        return Plan::nothing(format!("{deleter} deletes it"));
    }
    let message = match provisioner {
        Some(provisioner) => format!("no volume plugin matched name: {provisioner}"),
        None => format!(
            "error getting deleter volume plugin for volume {:?}: no deletable volume plugin \
             matched",
            volume.name()
        ),
    };
    failed(volume, "VolumeFailedDelete", &message, context)
}

fn failed(
    volume: &PersistentVolume,
    reason: &'static str,
    message: &str,
    context: Context<'_>,
) -> Plan {
    let mut plan = Plan::nothing(message);
    let action = set_phase(volume, "Failed", message, context);
    plan.then(action.map(|action| action.note(EventNote::warning(volume, reason, message))));
    plan
}
