//! Creates and stops sandboxes, and removes terminated pods.

use k8s_cri::v1 as cri;
use kontiki_api::Object;

use super::{
    OperationContext, OperationResult,
    isolation::{isolation, warn_without_selinux},
};
use crate::{
    dra, logs, metrics,
    node::{
        cgroups,
        context::{ContainerOwner, Context},
    },
    pod::{
        create::{self, Isolation},
        spec::PodExt,
    },
    resources::cgroup,
    runtime::{Error, reservations},
    volumes,
};

/// The node's resolver configuration, and the one of systemd-resolved if the node uses that.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

pub(super) async fn create(pod_context: &OperationContext, attempt: u32) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    if let Err(problem) = dra::prepare(context, pod).await {
        let (reason, message) = (
            "FailedPrepareDynamicResources",
            format!("Failed to prepare dynamic resources: {problem}"),
        );
        context.warning(pod, None, reason, &message);
        return OperationResult::Failed { reason, message };
    }
    let outcome = Box::pin(try_create(pod_context, attempt)).await;
    metrics::pods::count_sandbox_start(pod, outcome.is_ok());
    match outcome {
        Ok(id) => {
            warn_without_selinux(context, pod);
            context.owners.lock().insert(id, ContainerOwner::new(pod.uid()));
            OperationResult::Done
        }
        Err(message) => {
            let message = format!("Failed to create pod sandbox: {message}");
            context.warning(pod, None, "FailedCreatePodSandBox", &message);
            OperationResult::Failed { reason: "FailedCreatePodSandBox", message }
        }
    }
}

async fn try_create(pod_context: &OperationContext, attempt: u32) -> Result<String, String> {
    let OperationContext { context, pod, .. } = pod_context;
    let runtime = &context.runtime;
    let message = |error: Error| error.message().to_owned();
    let isolation = isolation(context, pod, false).await?;
    let config = sandbox_config(context, pod, attempt, &isolation).await?;
    let old = runtime.sandboxes(Some(pod.uid())).await.map_err(message)?;
    if !old.is_empty() {
        let message = "Pod sandbox changed, it will be killed and re-created.";
        context.event(pod, None, "SandboxChanged", message);
    }
    for sandbox in &old {
        // Releases the address and the network namespace of a broken sandbox.
        runtime.stop_pod_sandbox(&sandbox.id).await.map_err(message)?;
    }
    if context.options.containerd_endpoint.is_none() {
        let folder = context.options.paths().cni_data();
        let restored = reservations::restore_if_lost(runtime, &folder).await;
        restored
            .map_err(|e| format!("cannot restore the addresses in {}: {e}", folder.display()))?;
    }
    metrics::pods::observe_cgroup("create", cgroups::prepare(context, pod)).await;
    let logs = create::log_directory(&context.options, pod);
    tokio::fs::create_dir_all(&logs).await.map_err(|e| format!("{}: {e}", logs.display()))?;
    let request = cri::RunPodSandboxRequest {
        config: Some(config),
        runtime_handler: isolation.handler.clone(),
    };
    let started = tokio::time::Instant::now();
    let reply = runtime.run_pod_sandbox(request).await;
    metrics::runtime::observe_sandbox(&isolation.handler, reply.is_ok(), started.elapsed());
    Ok(reply.map_err(message)?.pod_sandbox_id)
}

/// The sandbox configuration of a pod, with the node's resolver.
pub(super) async fn sandbox_config(
    context: &Context,
    pod: &k8s_openapi::api::core::v1::Pod,
    attempt: u32,
    isolation: &Isolation,
) -> Result<cri::PodSandboxConfig, String> {
    let read = async |path: &str| tokio::fs::read_to_string(path).await.unwrap_or_default();
    let node = create::node_dns(&read(RESOLV_CONF).await, &read(SYSTEMD_RESOLV_CONF).await);
    let dns = create::dns_config(&context.options, pod, &node);
    create::sandbox_config(&context.options, pod, attempt, dns, isolation)
}

pub(super) async fn stop(pod_context: &OperationContext, id: &str) -> OperationResult {
    match pod_context.context.runtime.stop_pod_sandbox(id).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            OperationResult::Failed { reason: "FailedKillPod", message: error.message().to_owned() }
        }
    }
}

/// Removes sandboxes with their containers, volumes, logs and cgroups.
pub(super) async fn tear_down(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    match remove_pod(context, pod.uid()).await {
        Ok(()) => {
            let cgroup = cgroup::pod_cgroup(&context.options.cgroup_root, pod);
            metrics::pods::observe_cgroup("destroy", cgroups::remove_cgroup(&cgroup)).await;
            let (namespace, name) = (pod.namespace(), pod.name());
            logs::remove_of_pod(&context.options, namespace, name, pod.uid()).await;
            OperationResult::Done
        }
        Err(message) => {
            context.warning(pod, None, "FailedKillPod", &format!("error killing pod: {message}"));
            tracing::warn!(pod = pod.log_name(), "cannot remove terminated pod: {message}");
            OperationResult::Failed { reason: "FailedKillPod", message }
        }
    }
}

/// Removes all sandboxes, containers and volumes of a pod whose containers have exited.
pub(crate) async fn remove_pod(context: &Context, uid: &str) -> Result<(), String> {
    let message = |error: Error| error.message().to_owned();
    for sandbox in context.runtime.sandboxes(Some(uid)).await.map_err(message)? {
        context.runtime.stop_pod_sandbox(&sandbox.id).await.map_err(message)?;
        context.runtime.remove_pod_sandbox(&sandbox.id).await.map_err(message)?;
    }
    dra::unprepare(context, uid).await?;
    context.devices.release(|ended| ended == uid).await;
    context.references.release(uid);
    context.tokens.forget(uid);
    context.owners.lock().retain(|_, owned| owned.pod != uid);
    volumes::tear_down(context, uid).await
}
