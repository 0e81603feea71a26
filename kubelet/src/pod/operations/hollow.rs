//! The operations of a hollow agent: the requests and Events of the real ones, without their work.

use kontiki_api::{Object, PodReferences};
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::spec::PodExt;

use super::{OperationContext, OperationResult, failed_volumes, kill, watch_references};
use crate::pod::{
    hollow_runtime::HollowRuntime,
    lifecycle::{PodAction, Start},
    resize::spec_resources,
};

pub(super) async fn execute(
    runtime: &HollowRuntime,
    pod_context: &OperationContext,
    action: PodAction,
) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    let uid = pod.uid();
    match action {
        PodAction::PrepareVolumes => {
            watch_references(context, pod);
            return read_volumes(pod_context).await;
        }
        PodAction::CreateSandbox { attempt } => {
            runtime.run_sandbox(uid, attempt, pod.is_host_network())
        }
        PodAction::StopSandbox { id } => runtime
            .change(uid, |pod| pod.sandboxes.iter_mut().for_each(|one| one.ready &= one.id != id)),
        PodAction::Start(what) => return start(runtime, pod_context, what).await,
        PodAction::Kill { id, name, grace, reason } => {
            kill::before_signal(pod_context, &name, grace, reason, async {}).await;
            runtime.stop_container(uid, &id);
        }
        PodAction::Resize { is_last, .. } => {
            return OperationResult::Resized { applied: spec_resources(pod), is_last };
        }
        PodAction::Collect { containers, sandboxes } => runtime.change(uid, |pod| {
            pod.containers.retain(|one| !containers.contains(&one.id));
            pod.sandboxes.retain(|one| !sandboxes.contains(&one.id));
        }),
        PodAction::UnprepareClaims | PodAction::ReleaseVolumes => {}
        PodAction::TearDown => {
            runtime.remove(uid);
            context.cache.references.release(uid);
            context.cache.tokens.forget(uid);
        }
    }
    OperationResult::Done
}

pub(super) async fn read_volumes(
    OperationContext { context, pod, .. }: &OperationContext,
) -> OperationResult {
    context
        .volumes
        .prepare_hollow(pod)
        .await
        .map_or_else(|error| failed_volumes(&[error]), OperationResult::Volumes)
}

async fn start(
    runtime: &HollowRuntime,
    pod_context: &OperationContext,
    start: Start,
) -> OperationResult {
    let OperationContext { context, pod, sandbox, .. } = pod_context;
    let name = start.name.as_str();
    let (Some(container), Some(sandbox)) = (pod.container(name), sandbox) else {
        return OperationResult::Done;
    };
    let image = container.image.as_deref().unwrap_or_default();
    context.node.event(pod, Some(name), "Pulled", &crate::images::present_message(image));
    if let Err(error) =
        context.cache.references.fetch(pod, &PodReferences::for_container(&container)).await
    {
        return OperationResult::Failed {
            reason: "CreateContainerConfigError",
            message: error_chain(&error),
        };
    }
    context.node.event(pod, Some(name), "Created", "Container created");
    if let Err(reason) = context.options.pod_network.prepare(pod, &sandbox.addresses).await {
        return OperationResult::Failed { reason: "NetworkNotReady", message: reason.to_owned() };
    }
    let id = runtime.start_container(pod.uid(), &sandbox.id, name, image, start.attempt);
    context.node.event(pod, Some(name), "Started", "Container started");
    if pod.init_containers().iter().any(|init| init.name == name && init.restart_policy.is_none()) {
        runtime.stop_container(pod.uid(), &id);
    }
    let resources = container.resources.clone().unwrap_or_default();
    OperationResult::Started { name: start.name, resources }
}
