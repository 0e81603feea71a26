//! Executes the actions of a plan: one future per action, each with an [`OperationResult`] for the
//! worker. All decisions are in the plan.

mod error;
mod hollow;
mod hooks;
mod images;
mod isolation;
mod kill;
mod mounts;
mod resize;
mod sandbox;
pub(crate) use sandbox::remove_pod;
mod start;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use kontiki_api::{Object, PodReferences};
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{cancellable::Cancellable, labels, spec::PodExt};

use self::error::Error;
use crate::{
    metrics,
    node::{context::Context, folder},
    options::Options,
    pod::{
        admission::{self, NodeFeatures, Rejection},
        lifecycle::{KillReason, PodAction},
        resize::Allocation,
        withdrawal::Withdrawal,
        worker_state::Operation,
    },
    runtime::features::apparmor_is_enabled,
    volumes::{self, MountedVolumes},
};

#[derive(Debug)]
pub enum OperationResult {
    /// It succeeded, without a value.
    Done,
    Rejected(Rejection),
    /// The volumes are set up.
    Volumes(MountedVolumes),
    Started {
        name: String,
        resources: ResourceRequirements,
    },
    /// Running containers were resized.
    Resized {
        applied: Allocation,
        /// Whether this completed the resize.
        is_last: bool,
    },
    Failed {
        /// The reason for the pod's or container's status.
        reason: &'static str,
        message: String,
    },
}

/// The input of an operation: the pod as of the plan.
#[derive(Clone)]
pub struct OperationContext {
    /// The state that all workers share.
    pub context: Arc<Context>,
    pub pod: Arc<Pod>,
    /// Its ready sandbox.
    pub sandbox: Option<Sandbox>,
    pub mounted: MountedVolumes,
    /// Set while the operation can be cancelled.
    pub cancellable: Cancellable,
    /// The pod's withdrawal from its Services, which stop signals wait for.
    pub withdrawal: Option<Withdrawal>,
}

/// The sandbox in which containers are created.
#[derive(Clone, Debug)]
pub struct Sandbox {
    pub id: String,
    pub attempt: u32,
    pub addresses: Vec<IpAddr>,
}

pub async fn execute(
    pod_context: OperationContext,
    action: PodAction,
) -> (Operation, OperationResult) {
    let operation = action.operation();
    (operation, pod_context.context.pod_runtime.execute(&pod_context, action).await)
}

pub(super) async fn execute_on_machine(
    pod_context: &OperationContext,
    action: PodAction,
) -> OperationResult {
    let kind = match action {
        PodAction::PrepareVolumes | PodAction::CreateSandbox { .. } | PodAction::Start(_) => {
            "create"
        }
        PodAction::Resize { .. } | PodAction::Collect { .. } => "update",
        _ => "kill",
    };
    let needs_folder = kind == "create" || matches!(action, PodAction::ReleaseVolumes);
    if needs_folder && folder::is_lost(&pod_context.context).await {
        return lost_folder();
    }
    let started = tokio::time::Instant::now();
    // Box each future separately, so that an action allocates only the memory that it needs.
    let work = match action {
        PodAction::PrepareVolumes => prepare_volumes(pod_context).boxed(),
        PodAction::CreateSandbox { attempt } => sandbox::create(pod_context, attempt).boxed(),
        PodAction::StopSandbox { ref id } => sandbox::stop(pod_context, id).boxed(),
        PodAction::Start(start) => start::start(pod_context, start).boxed(),
        PodAction::Kill { ref id, ref name, grace, reason } => {
            kill::kill(pod_context, id, name, grace, reason).boxed()
        }
        PodAction::Resize { ref containers, is_last } => {
            resize::resize(pod_context, containers, is_last).boxed()
        }
        PodAction::Collect { ref containers, ref sandboxes } => {
            collect(pod_context, containers, sandboxes).boxed()
        }
        PodAction::UnprepareClaims => unprepare_claims(pod_context).boxed(),
        PodAction::ReleaseVolumes => release_volumes(pod_context).boxed(),
        PodAction::TearDown => sandbox::tear_down(pod_context).boxed(),
    };
    let outcome = work.await;
    metrics::pods::observe_worker(kind, started.elapsed());
    outcome
}

fn lost_folder() -> OperationResult {
    OperationResult::Failed { reason: "FailedMount", message: folder::LOST.to_owned() }
}

/// Updates the volumes whose contents the kubelet writes.
pub async fn refresh_volumes(pod_context: OperationContext) -> (Operation, OperationResult) {
    let outcome = pod_context.context.pod_runtime.refresh_volumes(&pod_context).await;
    (Operation::RefreshVolumes, outcome)
}

pub(super) async fn rewrite_volumes(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, mounted, cancellable, .. } = pod_context;
    if folder::is_lost(context).await {
        return lost_folder();
    }
    match context.volumes.prepare(pod, &mounted.volumes, cancellable).await {
        Ok(mounted) => arm(context, pod, mounted).await,
        Err(errors) => failed_volumes(&errors),
    }
}

/// Why this node rejects a pod that has not run yet, if it does.
async fn rejection(context: &Context, pod: &Pod) -> Result<Option<Rejection>, Error> {
    if pod.phase() != "Pending" {
        return Ok(None);
    }
    if context.state.is_shutting_down() {
        let message = "Pod was rejected as the node is shutting down.".to_owned();
        return Ok(Some(Rejection { reason: "NodeShutdown", message }));
    }
    let mut abilities = NodeFeatures {
        sysctls: context.options.sysctls.clone(),
        apparmor: apparmor_is_enabled(),
        supplemental_groups_policy: false,
    };
    if admission::needs_runtime_features(pod) {
        let features = context.runtime.features().await?;
        abilities.supplemental_groups_policy = features.supplemental_groups_policy;
    }
    if let Some(rejection) = admission::rejection(pod, &abilities) {
        return Ok(Some(rejection));
    }
    let Err(problem) = context.devices.allocate(pod).await else { return Ok(None) };
    context.devices.release(|uid| uid == pod.uid()).await;
    let message = format!("Allocate failed due to {}, which is unexpected", error_chain(&problem));
    Ok(Some(Rejection { reason: "UnexpectedAdmissionError", message }))
}

async fn prepare_volumes(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    // A pod that is deleted does not wait for devices.
    pod_context.cancellable.set(true);
    let rejection = rejection(context, pod).await;
    pod_context.cancellable.set(false);
    match rejection {
        Ok(None) => {}
        Ok(Some(rejection)) => {
            context.node.warning(pod, None, rejection.reason, &rejection.message);
            return OperationResult::Rejected(rejection);
        }
        Err(error) => {
            return OperationResult::Failed { reason: "FailedMount", message: error_chain(&error) };
        }
    }
    let paths = context.options.paths();
    // The mode keeps other users of the host from the pod's secrets, on whatever disk they lie.
    let mut private = tokio::fs::DirBuilder::new();
    if let Err(error) = private.recursive(true).mode(0o750).create(paths.pod(pod.uid())).await {
        return OperationResult::Failed { reason: "FailedMount", message: error.to_string() };
    }
    // Watch before the first read, so that no change is missed.
    watch_references(context, pod);
    context.fencing.before_mount(pod, &pod_context.cancellable).await;
    match context.volumes.prepare(pod, &BTreeMap::new(), &pod_context.cancellable).await {
        Ok(mounted) => arm(context, pod, mounted).await,
        Err(errors) => {
            for error in &errors {
                context.node.warning(pod, None, error.event, &error.message);
            }
            if let Some(message) = context.volumes.attachment_limit_message(pod, &errors).await {
                let rejection = Rejection { reason: "VolumeAttachmentLimitExceeded", message };
                context.node.warning(pod, None, rejection.reason, &rejection.message);
                return OperationResult::Rejected(rejection);
            }
            failed_volumes(&errors)
        }
    }
}

fn watch_references(context: &Context, pod: &Pod) {
    let mut references = PodReferences::for_volumes(pod);
    references.extend(PodReferences::for_containers(pod));
    context.cache.references.watch(pod, &references, &context.workers.on_reference_change());
}

/// Arms a fenced pod. Its volumes count as ready only once the fencing guard knows them.
async fn arm(context: &Context, pod: &Pod, mounted: MountedVolumes) -> OperationResult {
    let Err(error) = context.fencing.after_mount(pod).await else {
        return OperationResult::Volumes(mounted);
    };
    let reason = "FencingBlocked";
    let message = error_chain(&error);
    if !matches!(error, crate::fencing::Error::Deleted) {
        context.node.warning(pod, None, reason, &message);
    }
    OperationResult::Failed { reason, message }
}

fn failed_volumes(errors: &[volumes::MountError]) -> OperationResult {
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    OperationResult::Failed { reason: "FailedMount", message: messages.join("; ") }
}

async fn unprepare_claims(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    match context.claims.unprepare(pod.uid()).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            let message = error_chain(&error);
            context.node.warning(
                pod,
                None,
                "FailedKillPod",
                &format!("error killing pod: {message}"),
            );
            OperationResult::Failed { reason: "FailedKillPod", message }
        }
    }
}

async fn release_volumes(pod_context: &OperationContext) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    context.devices.release(|uid| uid == pod.uid()).await;
    if let Err(error) = context.fencing.release(pod.uid()).await {
        return OperationResult::Failed { reason: "FailedUnmount", message: error_chain(&error) };
    }
    // Only the volumes: the pod's directory also contains termination messages.
    match context.volumes.release(pod.uid()).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            OperationResult::Failed { reason: "FailedUnmount", message: error_chain(&error) }
        }
    }
}

async fn collect(
    pod_context: &OperationContext,
    containers: &[String],
    sandboxes: &[String],
) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    for id in containers {
        if let Err(error) = remove_with_log(context, pod, id).await {
            tracing::warn!(pod = pod.log_name(), container = id, "{}", error_chain(&error));
        }
    }
    for id in sandboxes {
        let runtime = &context.runtime;
        let stopped = crate::node::host_ports::stop_sandbox(context, id).await;
        if let Err(error) = match stopped {
            Ok(()) => runtime.remove_pod_sandbox(id).await,
            Err(error) => Err(error),
        } {
            tracing::warn!(pod = pod.log_name(), sandbox = id, "{}", error_chain(&error));
        }
        context.containers.remove(id);
    }
    OperationResult::Done
}

async fn remove_with_log(
    context: &Context,
    pod: &Pod,
    id: &str,
) -> Result<(), crate::runtime::Error> {
    let status = context.runtime.container_status(id).await?;
    context.runtime.remove_container(id).await?;
    context.containers.remove(id);
    let Some(status) = status else { return Ok(()) };
    let name = status.labels.get(labels::CONTAINER_NAME).cloned().unwrap_or_default();
    let attempt = status.metadata.map_or(0, |metadata| metadata.attempt);
    let paths = context.options.paths();
    let _ = tokio::fs::remove_file(paths.termination_log(pod.uid(), &name, attempt)).await;
    crate::logs::rotate::remove_all(std::path::Path::new(&status.log_path)).await;
    let Options { container_log_dir, pod_log_dir, .. } = &context.options;
    crate::logs::links::remove_dangling(container_log_dir, pod_log_dir).await;
    Ok(())
}

/// The message of a `Killing` event, as in Kubernetes.
fn kill_message(name: &str, reason: KillReason) -> String {
    match reason {
        KillReason::Liveness => {
            format!("Container {name} failed liveness probe, will be restarted")
        }
        KillReason::Startup => format!("Container {name} failed startup probe, will be restarted"),
        KillReason::Unknown => {
            "Container is in \"unknown\" state, try killing it before restart".to_owned()
        }
        KillReason::ImageChanged => {
            format!("Container {name} definition changed, will be restarted")
        }
        KillReason::RestartAll => "killing".to_owned(),
        KillReason::Resize => format!("Container {name} resize requires restart"),
        KillReason::PodEnds | KillReason::SandboxChanged => format!("Stopping container {name}"),
    }
}

/// The current time.
pub fn now() -> Timestamp {
    Timestamp::now()
}
