//! Removes what is left of pods that no longer exist: sandboxes, containers, cgroups, directories.

use std::{collections::BTreeSet, time::Duration};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, time::seconds_or_zero};
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_kubelet_core::{labels, spec::DEFAULT_GRACE_PERIOD};

use crate::{
    node::{allocation, context::Context},
    pod::operations,
};

/// Stops and removes the sandboxes and directories of pods without a worker. Call this only after
/// all sources of pods have synced.
pub async fn remove_orphaned_pods(context: &Context) {
    let uid_of = |sandbox: &cri::PodSandbox| sandbox.labels.get(labels::POD_UID).cloned();
    let sandboxes = match context.runtime.sandboxes(None).await {
        Ok(sandboxes) => sandboxes,
        Err(error) => {
            tracing::debug!("cannot list orphaned pods: {}", error_chain(&error));
            return;
        }
    };
    let mut unknown: BTreeSet<String> = sandboxes.iter().filter_map(uid_of).collect();
    if let Ok(mut directories) = tokio::fs::read_dir(context.options.paths().pods()).await {
        while let Ok(Some(directory)) = directories.next_entry().await {
            unknown.insert(directory.file_name().to_string_lossy().into_owned());
        }
    }
    unknown.extend(context.claims.pods());
    unknown.retain(|uid| context.workers.inbox(uid).is_none());
    for uid in unknown {
        let own: Vec<&cri::PodSandbox> =
            sandboxes.iter().filter(|sandbox| uid_of(sandbox).as_ref() == Some(&uid)).collect();
        remove_pod(context, &uid, &own).await;
    }
    context.devices.release(|uid| context.workers.inbox(uid).is_none()).await;
    allocation::release_pinning_of_deleted_pods(context);
}

/// Removes the sandboxes of earlier pods with the same name, and retries until none is left.
pub async fn remove_predecessors(context: &Context, pod: &Pod) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
    loop {
        let label = |sandbox: &cri::PodSandbox, key: &str| {
            sandbox.labels.get(key).cloned().unwrap_or_default()
        };
        match context.runtime.sandboxes(None).await {
            Ok(mut sandboxes) => {
                sandboxes.retain(|sandbox| {
                    let uid = label(sandbox, labels::POD_UID);
                    label(sandbox, labels::POD_NAME) == pod.name()
                        && label(sandbox, labels::POD_NAMESPACE) == pod.namespace()
                        && uid != pod.uid()
                        && context.workers.inbox(&uid).is_none()
                });
                let Some(first) = sandboxes.first() else { return };
                let uid = label(first, labels::POD_UID);
                sandboxes.retain(|sandbox| label(sandbox, labels::POD_UID) == uid);
                remove_pod(context, &uid, &sandboxes.iter().collect::<Vec<_>>()).await;
            }
            Err(error) => tracing::debug!("cannot list orphaned pods: {}", error_chain(&error)),
        }
        backoff.wait().await;
    }
}

async fn remove_pod(context: &Context, uid: &str, sandboxes: &[&cri::PodSandbox]) {
    // After a boot, only a pod's files are left.
    let name = sandboxes.first().and_then(|sandbox| sandbox.metadata.as_ref());
    let (namespace, pod) = name.map(|name| (name.namespace.as_str(), name.name.as_str())).unzip();
    tracing::info!(uid, namespace, pod, "removing an orphaned pod");
    let seconds = sandboxes
        .first()
        .and_then(|sandbox| sandbox.annotations.get(labels::GRACE_PERIOD)?.parse().ok());
    let grace = seconds.map_or(DEFAULT_GRACE_PERIOD, seconds_or_zero);
    let containers = context.runtime.containers(Some(uid)).await.unwrap_or_default();
    let running = containers
        .iter()
        .filter(|container| may_run(container.state()))
        .map(|container| context.runtime.stop_container(&container.id, grace));
    for outcome in futures::future::join_all(running).await {
        if let Err(error) = outcome {
            tracing::warn!(
                uid,
                "cannot stop a container of an orphaned pod: {}",
                error_chain(&error)
            );
            return;
        }
    }
    if let Err(error) = operations::remove_pod(context, uid).await {
        tracing::warn!(uid, "cannot remove an orphaned pod: {}", error_chain(&error));
    }
}

/// Whether a container may still have a process.
fn may_run(state: cri::ContainerState) -> bool {
    matches!(state, cri::ContainerState::ContainerRunning | cri::ContainerState::ContainerUnknown)
}
