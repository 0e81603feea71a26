//! Evicts pods that exceed their own limits of ephemeral storage.

use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_kubelet_core::spec::{PodExt, is_sidecar};
use tokio::time::sleep;

use super::{
    Evictions, bytes,
    usage::{self, Containers, Usage, empty_dirs_on_disk},
};
use crate::{
    node::pressure::Signal,
    pod::worker_state::Eviction,
    resources::{limits, quantity},
};

/// Checks the limits periodically.
pub(super) async fn enforce(evictions: &Evictions) {
    let context = &evictions.context;
    loop {
        for pod in evictions.active_pods().iter().filter(|pod| has_limit(pod)) {
            let usage =
                usage::measure(context, pod, Signal::NodeFsAvailable, Containers::Running).await;
            if let Some((signal, message)) = exceeded_limit(pod, &usage) {
                evictions.evict(pod, Eviction::immediate(message), signal);
            }
        }
        sleep(context.options.volume_stats_agg_period).await;
    }
}

/// Containers and sidecars.
fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.init_containers().iter().filter(|init| is_sidecar(init)).chain(&pod.pod_spec().containers)
}

fn limit(container: &Container) -> Option<u64> {
    let limit = quantity::value(&limits(container).get("ephemeral-storage")?.0)?;
    u64::try_from(limit).ok().filter(|limit| *limit > 0)
}

fn has_limit(pod: &Pod) -> bool {
    empty_dirs_on_disk(pod).any(|(_, limit)| limit.is_some())
        || containers(pod).any(|one| limit(one).is_some())
}

/// The limit that a pod exceeds: the signal name and message of Kubernetes.
fn exceeded_limit(pod: &Pod, usage: &Usage) -> Option<(&'static str, String)> {
    for (name, limit) in empty_dirs_on_disk(pod) {
        let exceeded =
            limit.map(i64::unsigned_abs).filter(|limit| usage.volumes.get(name) > Some(limit));
        if let Some(limit) = exceeded.map(bytes) {
            let message =
                format!("Usage of EmptyDir volume {name:?} exceeds the limit \"{limit}\". ");
            return Some(("emptydirfs.limit", message));
        }
    }
    let mut total: u64 = usage.volumes.values().sum();
    for container in containers(pod) {
        let name = &container.name;
        let used = usage.containers.get(name).copied().unwrap_or(0);
        total += used;
        if let Some(limit) = limit(container).filter(|limit| used > *limit).map(bytes) {
            let message = format!(
                "Container {name} exceeded its local ephemeral storage limit \"{limit}\". "
            );
            return Some(("ephemeralcontainerfs.limit", message));
        }
    }
    let sum = containers(pod).try_fold(0, |sum: u64, one| sum.checked_add(limit(one)?));
    let limit = bytes(sum.filter(|sum| total > *sum)?);
    let message = format!(
        "Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "
    );
    Some(("ephemeralpodfs.limit", message))
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;

    #[test]
    fn volumes_containers_and_pods_have_limits() {
        let resources = json!({ "limits": { "ephemeral-storage": "10" } });
        let spec = json!({
            "initContainers": [{ "name": "side", "restartPolicy": "Always", "resources": resources }],
            "containers": [{ "name": "main", "resources": resources }],
            "volumes": [{ "name": "cache", "emptyDir": { "sizeLimit": "10" } }],
        });
        let pod = Pod::from_value(json!({ "spec": spec })).unwrap();
        for ([side, main, cache], expected) in [
            ([0, 10, 10], None),
            ([0, 0, 11], Some("emptydirfs.limit")),
            ([11, 0, 0], Some("ephemeralcontainerfs.limit")),
            ([1, 10, 10], Some("ephemeralpodfs.limit")),
        ] {
            let containers = [("side".to_owned(), side), ("main".to_owned(), main)].into();
            let usage =
                Usage { containers, volumes: [("cache".to_owned(), cache)].into(), total: 0 };
            assert_eq!(exceeded_limit(&pod, &usage).map(|(signal, _)| signal), expected);
        }
    }
}
