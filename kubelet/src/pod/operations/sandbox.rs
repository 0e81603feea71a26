//! Creates and stops sandboxes, and removes terminated pods.

use k8s_cri::v1 as cri;
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::spec::PodExt;

use super::{
    OperationContext, OperationResult,
    error::Error,
    isolation::{isolation, warn_without_selinux},
};
use crate::{
    logs, metrics,
    node::{cgroups, cni, context::Context, folder, host_ports::stop_sandbox},
    pod::create::{self, Isolation},
    runtime::reservations,
};

/// The node's resolver configuration, and the one of systemd-resolved if the node uses that.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

pub(super) async fn create(pod_context: &OperationContext, attempt: u32) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    if !pod.is_host_network()
        && let Some(message) = cni::missing_network(context).await
    {
        context.node.warning(pod, None, "NetworkNotReady", &message);
        return OperationResult::Failed { reason: "NetworkNotReady", message };
    }
    // Errors are ignored, because containerd reports a missing plugin itself.
    let _ = cni::link_plugins(&context.options);
    if let Err(problem) = context.claims.prepare(pod).await {
        let reason = "FailedPrepareDynamicResources";
        let message = format!("Failed to prepare dynamic resources: {}", error_chain(&problem));
        context.node.warning(pod, None, reason, &message);
        return OperationResult::Failed { reason, message };
    }
    let outcome = Box::pin(try_create(pod_context, attempt)).await;
    metrics::pods::count_sandbox_start(pod, outcome.is_ok());
    match outcome {
        Ok(id) => {
            warn_without_selinux(context, pod);
            context.containers.add(&id, pod.uid());
            OperationResult::Done
        }
        Err(error) => {
            let message = error_chain(&error);
            let message = format!("Failed to create pod sandbox: {message}");
            context.node.warning(pod, None, "FailedCreatePodSandBox", &message);
            OperationResult::Failed { reason: "FailedCreatePodSandBox", message }
        }
    }
}

async fn try_create(pod_context: &OperationContext, attempt: u32) -> Result<String, Error> {
    let OperationContext { context, pod, .. } = pod_context;
    let runtime = &context.runtime;

    let isolation = isolation(context, pod, false).await?;
    let config = sandbox_config(context, pod, attempt, &isolation).await?;
    let old = runtime.sandboxes(Some(pod.uid())).await?;
    if !old.is_empty() {
        let message = "Pod sandbox changed, it will be killed and re-created.";
        context.node.event(pod, None, "SandboxChanged", message);
    }
    for sandbox in &old {
        // Releases the address and the network namespace of a broken sandbox.
        stop_sandbox(context, &sandbox.id).await?;
    }
    if !context.options.cni.is_external {
        let directory = context.options.paths().cni_data();
        let restored = reservations::restore_if_lost(runtime, &directory).await;
        restored
            .map_err(|e| Error::RestoreAddresses { directory: directory.to_owned(), source: e })?;
    }
    metrics::pods::observe_cgroup("create", Box::pin(cgroups::prepare(context, pod))).await?;
    let logs = create::log_directory(&context.options, pod);
    tokio::fs::create_dir_all(&logs)
        .await
        .map_err(|e| Error::LogDirectory { path: logs.to_owned(), source: e })?;
    let request = cri::RunPodSandboxRequest {
        config: Some(config),
        runtime_handler: isolation.handler.clone(),
    };
    let started = tokio::time::Instant::now();
    let reply = runtime.run_pod_sandbox(request).await;
    crate::runtime::metrics::observe_sandbox(&isolation.handler, reply.is_ok(), started.elapsed());
    Ok(reply?.pod_sandbox_id)
}

/// The sandbox configuration of a pod, with the node's resolver.
pub(super) async fn sandbox_config(
    context: &Context,
    pod: &k8s_openapi::api::core::v1::Pod,
    attempt: u32,
    isolation: &Isolation,
) -> Result<cri::PodSandboxConfig, Error> {
    let read = async |path: &str| tokio::fs::read_to_string(path).await.unwrap_or_default();
    let node = create::node_dns(&read(RESOLV_CONF).await, &read(SYSTEMD_RESOLV_CONF).await);
    let dns = create::dns_config(&context.options, pod, &node);
    create::sandbox_config(
        &context.options,
        pod,
        attempt,
        dns,
        context.cgroups().pod(pod),
        isolation,
    )
    .map_err(Error::Invalid)
}

pub(super) async fn stop(pod_context: &OperationContext, id: &str) -> OperationResult {
    match stop_sandbox(&pod_context.context, id).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            OperationResult::Failed { reason: "FailedKillPod", message: error.message().to_owned() }
        }
    }
}

/// Removes sandboxes with their containers, volumes, logs and cgroups.
pub(super) async fn tear_down(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    let removed = match remove_pod(context, pod.uid()).await {
        // The removal of orphaned pods goes on with the volume, as the pod no longer has it.
        Err(Error::Volumes(error @ crate::volumes::Error::StillStaged { .. })) => {
            let message = format!(
                "{}. No other node gets the volume until its driver succeeds, or refuses after a reboot",
                error_chain(&error)
            );
            tracing::warn!(pod = pod.log_name(), "{message}");
            context.node.node_warning("VolumeStillStaged", &message);
            Ok(())
        }
        removed => removed,
    };
    match removed {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            let message = error_chain(&error);
            context.node.warning(
                pod,
                None,
                "FailedKillPod",
                &format!("error killing pod: {message}"),
            );
            tracing::warn!(pod = pod.log_name(), "cannot remove terminated pod: {message}");
            OperationResult::Failed { reason: "FailedKillPod", message }
        }
    }
}

/// Removes everything of a pod whose containers have exited. Its folder goes last, because an
/// interrupted removal is resumed only for pods that still have one.
pub(crate) async fn remove_pod(context: &Context, uid: &str) -> Result<(), Error> {
    for sandbox in context.runtime.sandboxes(Some(uid)).await? {
        stop_sandbox(context, &sandbox.id).await?;
        context.runtime.remove_pod_sandbox(&sandbox.id).await?;
    }
    // Without their files, volumes would count as released while drivers still have them mounted.
    if folder::is_lost(context).await {
        return Err(Error::LostFolder);
    }
    context.claims.unprepare(uid).await?;
    context.devices.release(|ended| ended == uid).await;
    context.cache.references.release(uid);
    context.cache.tokens.forget(uid);
    context.containers.remove_pod(uid);
    context.fencing.release(uid).await?;
    // The volumes go first: other nodes may wait for them, and their copies pause the cgroup.
    let unstaged = match context.volumes.tear_down(uid).await {
        outcome @ (Ok(()) | Err(crate::volumes::Error::StillStaged { .. })) => outcome,
        Err(error) => return Err(error.into()),
    };
    metrics::pods::observe_cgroup("destroy", Box::pin(remove_cgroup(context, uid))).await;
    logs::remove_for_pod(&context.options, uid).await;
    unstaged?;
    Ok(context.volumes.remove_directory(uid).await?)
}

async fn remove_cgroup(context: &Context, uid: &str) {
    let hierarchy = context.cgroups();
    // The class of an orphaned pod is unknown.
    for cgroup in hierarchy.pod_in_each_class(uid) {
        cgroups::remove(hierarchy.driver, &cgroup).await;
    }
}
