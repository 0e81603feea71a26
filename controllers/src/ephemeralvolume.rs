//! Creates the PersistentVolumeClaims of generic ephemeral volumes. The pod owns them, so the garbage
//! collector deletes them with it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::{Object, typed};
use kontiki_json::json;

use crate::{
    action::{Action, Context, Count, EventNote, Plan, controller_reference},
    cluster_cache::{
        CachedPod, Change, ClusterCache, Delta, EphemeralVolume, Key, Kind, PersistentVolumeClaim,
    },
    controller::{Controller, Keys},
    pods,
};

/// The controller. Its keys are pods.
pub(crate) struct EphemeralVolumeController;

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn queue_name(&self) -> &'static str {
        "ephemeral_volume"
    }

    fn event_source(&self) -> &'static str {
        "ephemeral_volume"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            // The volumes of a pod never change.
            Change::Pod(Delta { new: Some(pod), old }) => {
                let is_new = old.is_none_or(|old| old.uid() != pod.uid());
                keys.extend(Some(*pod).filter(|pod| is_new && concerns(pod)).map(Key::from_object));
            }
            Change::PersistentVolumeClaim(Delta { old: Some(claim), new: None }) => {
                let pods = cache.volume_index.pods_of_claim(&Key::from_object(*claim));
                keys.extend(
                    pods.filter(|key| cache.pods.get(key).is_some_and(|p| concerns(p))).cloned(),
                );
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let pods = cache.pods.iter().filter(|pod| concerns(pod));
        keys.extend(pods.map(|pod| Key::from_object(&**pod)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let Some(pod) = cache.pods.get(key).filter(|pod| concerns(pod)) else {
            return Plan::nothing("no pod with ephemeral volumes has this name");
        };
        let mut plan = Plan::default();
        for volume in &pod.ephemeral_volumes {
            ensure_claim(cache, pod, volume, &mut plan);
        }
        plan
    }
}

fn concerns(pod: &CachedPod) -> bool {
    !pod.ephemeral_volumes.is_empty() && !pod.is_deleting()
}

fn ensure_claim(cache: &ClusterCache, pod: &CachedPod, volume: &EphemeralVolume, plan: &mut Plan) {
    let (namespace, name) = (pod.namespace(), format!("{}-{}", pod.name(), volume.name));
    let key = Key::new(namespace, name.as_str());
    let failed = |reason: &str| {
        let message = format!("ephemeral volume {}: {reason}", volume.name);
        EventNote::warning(pod, "FailedBinding", message)
    };
    if let Some(claim) = cache.persistent_volume_claims.get(&key) {
        if pods::is_controlled_by(claim.metadata(), pod.uid()) {
            return plan.because(format!("the claim {name} exists"));
        }
        let reason = format!(
            "PVC {key} was not created for pod {namespace}/{} (pod is not owner)",
            pod.name()
        );
        plan.notes.push(failed(&reason));
        return plan.because(reason);
    }
    if cache.unreadable.contains(Kind::PersistentVolumeClaim, &key) {
        return plan.because(format!("the claim {name} cannot be decoded"));
    }
    let template = typed::metadata(&volume.template).unwrap_or_default();
    let metadata = ObjectMeta {
        name: Some(name.clone()),
        namespace: Some(namespace.to_owned()),
        annotations: template.annotations,
        labels: template.labels,
        owner_references: Some(vec![controller_reference(pod)]),
        ..ObjectMeta::default()
    };
    let claim = PersistentVolumeClaim::new(metadata, json!({ "spec": volume.template["spec"] }));
    let failure = failed(&format!("create PVC {name}: {{error}}"));
    let create = Action::create(&claim).note_failure(failure);
    plan.then([create.counted(Count::EphemeralVolumeClaim)]);
}

#[cfg(test)]
mod tests;
