//! Starts a container: image, environment, mounts, the container itself, post-start hook.

use std::{path::Path, sync::LazyLock};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Container;
use kontiki_api::{Object, PodReferences};
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{
    environment::{self, Objects, services},
    spec::PodExt,
};
use kontiki_kubelet_devices::cdi;
use tokio::sync::OwnedMutexGuard;

use super::{
    OperationContext, OperationResult, Sandbox, hooks, images,
    isolation::isolation,
    mounts::{self, VOLUME_LIMIT},
    sandbox::sandbox_config,
};
use crate::{
    logs::links,
    metrics,
    node::container_resources,
    node::{folder, host_ports},
    pod::{
        create::{self, ImageUser, Isolation},
        lifecycle::Start,
    },
    runtime::Error,
    volumes::{file_access, sub_path::Volume},
};

/// Largest file for `fileKeyRef`, which is the longest line that Kubernetes accepts.
const ENV_FILE_SIZE_MAX: u64 = 64 << 10;

/// Why a container could not be started: the reason for its status, the reason of the event, and a
/// message.
pub(super) struct Failure {
    pub(super) reason: &'static str,
    pub(super) event: Option<&'static str>,
    pub(super) message: String,
}

impl Failure {
    fn network(message: String) -> Failure {
        Failure { reason: "NetworkNotReady", event: Some("NetworkNotReady"), message }
    }

    pub(super) fn config(error: impl Into<Box<dyn std::error::Error>>) -> Failure {
        Failure {
            reason: "CreateContainerConfigError",
            event: Some("Failed"),
            message: error_chain(&*error.into()),
        }
    }
}

pub(super) async fn start(pod_context: &OperationContext, start: Start) -> OperationResult {
    let name = start.name.as_str();
    let OperationContext { context, pod, .. } = pod_context;
    let (Some(container), Some(sandbox)) = (pod.container(name), &pod_context.sandbox) else {
        return OperationResult::Done;
    };
    let outcome = Box::pin(try_start(pod_context, &container, sandbox, &start)).await;
    metrics::pods::count_container_start(pod, name, outcome.as_ref().err().map(|one| one.reason));
    match outcome {
        Ok(()) => {
            let resources = container.resources.clone().unwrap_or_default();
            OperationResult::Started { name: start.name, resources }
        }
        Err(failure) => {
            if let Some(event) = failure.event {
                context.node.warning(
                    pod,
                    Some(name),
                    event,
                    &format!("Error: {}", failure.message),
                );
            }
            OperationResult::Failed { reason: failure.reason, message: failure.message }
        }
    }
}

async fn try_start(
    pod_context: &OperationContext,
    container: &Container,
    sandbox: &Sandbox,
    start: &Start,
) -> Result<(), Failure> {
    let OperationContext { context, pod, .. } = pod_context;
    let name = container.name.as_str();
    let own_addresses = if pod.is_host_network() { &[][..] } else { &sandbox.addresses };
    let network = context.options.pod_network.prepare(pod, own_addresses);
    let image = images::ensure_all(pod_context, container).await?;
    // A pod in the host's network starts even without the latest Services, because it may be what
    // the node needs to reach the servers.
    if let Err(reason) = context.options.pod_network.await_services(pod).await
        && !pod.is_host_network()
    {
        return Err(Failure::network(reason.to_owned()));
    }
    let created = |error: Error| Failure {
        reason: "CreateContainerError",
        event: Some("Failed"),
        message: error.message().to_owned(),
    };
    if let Some(unstarted) = &start.replaces {
        context.runtime.remove_container(unstarted).await.map_err(created)?;
    }
    // The pull of the image may have taken minutes.
    if folder::is_lost(context).await {
        return Err(Failure::config(folder::LOST));
    }
    let recursive = create::needs_recursive_read_only(container);
    let isolation = isolation(context, pod, recursive).await.map_err(Failure::config)?;
    let config =
        container_config(pod_context, container, sandbox, start, &image, &isolation).await?;
    let sandbox_config = sandbox_config(context, pod, sandbox.attempt, &isolation).await;
    let request = cri::CreateContainerRequest {
        pod_sandbox_id: sandbox.id.clone(),
        config: Some(config),
        sandbox_config: Some(sandbox_config.map_err(Failure::config)?),
    };
    let turn = wait_for_turn(pod_context, sandbox).await;
    let id = context.runtime.create_container(request).await.map_err(created)?.container_id;
    drop(turn);
    context.containers.add(&id, pod.uid());
    context.node.event(pod, Some(name), "Created", "Container created");
    network.await.map_err(|reason| Failure::network(reason.to_owned()))?;
    host_ports::open(context, pod).await.map_err(|error| {
        Failure::network(format!("cannot open the pod's host ports: {}", error_chain(&error)))
    })?;
    let turn = wait_for_turn(pod_context, sandbox).await;
    if context.fencing.has_tripped(pod.uid()) {
        let message = "the node has lost the servers".to_owned();
        return Err(Failure { reason: "FencingBlocked", event: None, message });
    }
    context.runtime.start_container(&id).await.map_err(|error| Failure {
        reason: "RunContainerError",
        event: Some("Failed"),
        message: error.message().to_owned(),
    })?;
    drop(turn);
    context.node.event(pod, Some(name), "Started", "Container started");
    let log = create::log_directory(&context.options, pod).join(name);
    let log = log.join(format!("{}.log", start.attempt));
    let link = links::name(pod.name(), pod.namespace(), name, &id);
    links::create(&context.options.container_log_dir, &link, &log).await;
    let hook = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
    // A terminating pod does not wait for the hook: it stops the container.
    pod_context.cancellable.set(hook.is_some());
    let outcome = match hook {
        Some(hook) => hooks::run(pod_context, container, &id, hook).await,
        None => Ok(()),
    };
    pod_context.cancellable.set(false);
    if let Err(error) = outcome {
        let reason = error_chain(&error);
        let message = format!("PostStartHook failed: {reason}");
        context.node.warning(pod, Some(name), "FailedPostStartHook", &message);
        let kill_message = format!("FailedPostStartHook: {reason}");
        context.node.event(pod, Some(name), "Killing", &kill_message);
        let _ = context.runtime.stop_container(&id, pod.grace_period()).await;
        return Err(Failure { reason: "PostStartHookError", event: None, message });
    }
    Ok(())
}

/// Waits until no other container of the sandbox is being created or started.
///
/// To create a container, containerd 1 asks the sandbox's shim for its pid. The shim does not answer
/// while it starts another, and after two seconds the container gets the pid 0 and cannot start.
async fn wait_for_turn(pod_context: &OperationContext, sandbox: &Sandbox) -> OwnedMutexGuard<()> {
    pod_context.cancellable.set(true);
    let turn = pod_context.context.sandbox_locks.lock(&sandbox.id).await;
    pod_context.cancellable.set(false);
    turn
}

async fn container_config(
    pod_context: &OperationContext,
    container: &Container,
    sandbox: &Sandbox,
    start: &Start,
    image: &cri::Image,
    isolation: &Isolation,
) -> Result<cri::ContainerConfig, Failure> {
    let OperationContext { context, pod, .. } = pod_context;
    let mut given = context.devices.settings(pod, container).await.map_err(Failure::config)?;
    let claimed = context.claims.cdi_devices(pod, container).map_err(Failure::config)?;
    given.cdi_devices.extend(claimed);
    cdi::apply(&context.runtime, &mut given).await.map_err(Failure::config)?;
    let mut environment = environment(pod_context, container, sandbox).await?;
    // The pod's own variables take precedence.
    environment.splice(..0, given.environment);
    let paths = context.options.paths();
    let hosts = paths.hosts(pod.uid());
    let node_hosts = tokio::fs::read_to_string("/etc/hosts").await.unwrap_or_default();
    let domain = &context.options.cluster_domain;
    let text = create::hosts_file(pod, &sandbox.addresses, domain, &node_hosts);
    write(&hosts, &text).await?;
    let termination_log = paths.termination_log(pod.uid(), &container.name, start.attempt);
    write(&termination_log, "").await?;
    let planned = create::mounts(
        container,
        &pod_context.mounted.volumes,
        &environment,
        isolation.recursive_read_only,
        &hosts,
        &termination_log,
    )
    .map_err(Failure::config)?;
    let mut mounts = given.mounts;
    let own = mounts::set_up(pod_context, container, planned).await.map_err(Failure::config)?;
    mounts.extend(own);
    let mut devices = given.devices;
    let own = create::devices(container, &pod_context.mounted.volumes);
    devices.extend(own.map_err(Failure::config)?);
    let logs = create::log_directory(&context.options, pod).join(&container.name);
    tokio::fs::create_dir_all(&logs).await.map_err(Failure::config)?;
    let inputs = create::ContainerInputs {
        attempt: start.attempt,
        target: start.target.clone(),
        image_id: image.id.clone(),
        environment,
        mounts,
        devices,
        annotations: given.annotations,
        cdi_devices: given.cdi_devices,
        volume_groups: pod_context.mounted.volumes.values().filter_map(|one| one.group).collect(),
        node_memory: context.machine.memory,
        image_user: ImageUser { uid: image.uid.map(|uid| uid.value), name: &image.username },
        isolation,
        thermal_throttles: &THERMAL_THROTTLES,
    };
    let config = create::container_config(&context.options, pod, container, inputs);
    let mut config = config.map_err(Failure::config)?;
    let resources = container_resources::for_creation(context, pod, container).await;
    config.linux.get_or_insert_default().resources = Some(resources.map_err(Failure::config)?);
    Ok(config)
}

async fn environment(
    pod_context: &OperationContext,
    container: &Container,
    sandbox: &Sandbox,
) -> Result<Vec<(String, String)>, Failure> {
    let OperationContext { context, pod, .. } = pod_context;
    let mut objects = context
        .cache
        .references
        .fetch(pod, &PodReferences::for_container(container))
        .await
        .map_err(Failure::config)?;
    read_env_files(pod_context, container, &mut objects).await;
    let links = pod.pod_spec().enable_service_links != Some(false);
    let services = services::variables(&context.cache.services.list(), pod.namespace(), links);
    let node_addresses = &context.options.node_addresses;
    let environment_context = environment::Context {
        pod,
        pod_addresses: if pod.is_host_network() { node_addresses } else { &sandbox.addresses },
        node_addresses,
        allocatable: context.allocatable(),
        objects: &objects,
        services: &services,
    };
    environment::environment(&environment_context, container).map_err(Failure::config)
}

/// Reads the files of `fileKeyRef` variables, which other containers of the pod write.
async fn read_env_files(
    pod_context: &OperationContext,
    container: &Container,
    objects: &mut Objects,
) {
    for (volume, path) in environment::env_files(container) {
        let Some(mounted) = pod_context.mounted.volumes.get(&volume) else { continue };
        let (root, file) = (mounted.path.clone(), path.clone());
        let read = move || Volume::open(&root)?.read(&file, ENV_FILE_SIZE_MAX);
        let text = file_access::run(&mounted.path, VOLUME_LIMIT, read).await;
        let text = text.map_err(|error| error.to_string());
        objects.env_files.insert((volume, path), text);
    }
}

/// Files that show the temperature of processors, from which containers could infer each other's
/// load.
static THERMAL_THROTTLES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let Ok(entries) = std::fs::read_dir("/sys/devices/system/cpu") else { return Vec::new() };
    let paths = entries.flatten().map(|entry| entry.path().join("thermal_throttle"));
    let mut paths: Vec<String> =
        paths.filter(|path| path.exists()).map(|path| path.display().to_string()).collect();
    paths.sort();
    paths
});

async fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::config(format!("{}: {error}", path.display()));
    if let Some(parent) = path.parent() {
        tokio::fs::create_dir_all(parent).await.map_err(failed)?;
    }
    tokio::fs::write(path, text).await.map_err(failed)?;
    // Any user of the container may read the hosts file and write the termination message.
    let mode = if text.is_empty() { 0o666 } else { 0o644 };
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
    tokio::fs::set_permissions(path, permissions).await.map_err(failed)
}
