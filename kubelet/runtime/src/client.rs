//! A client for the container runtime interface (CRI) v1.
//!
//! Every call has a timeout here, except pulls and commands without one, because containerd's
//! timeouts are not reliable: ExecSync hangs while a child process of the command keeps its output
//! open.

use std::{collections::HashMap, path::Path, time::Duration};

use k8s_cri::v1::{
    image_service_client::ImageServiceClient,
    runtime_service_client::RuntimeServiceClient,
    {self as cri},
};
use kontiki_kubelet_core::{grpc, labels};
use tonic::{Code, Status, transport::Channel};

use crate::{
    cni_results, metrics,
    requests::{CALL_TIMEOUT, unlimited_request},
};

/// Lists on a full node exceed tonic's default of 4 MiB.
const MESSAGE_SIZE_MAX: usize = 16 << 20;

/// A failed call of the runtime.
#[derive(Debug, thiserror::Error)]
#[error("{call}: {}", status.message())]
pub struct Error {
    pub call: &'static str,
    pub status: Status,
}

impl Error {
    pub fn message(&self) -> &str {
        self.status.message()
    }

    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.status.code() == Code::NotFound
    }

    /// Whether the call timed out.
    pub fn is_timeout(&self) -> bool {
        self.status.code() == Code::DeadlineExceeded
    }
}

/// The result of a command in a container.
#[derive(Clone, Debug)]
pub struct ExecOutput {
    pub exit_code: i32,
    /// stdout, then stderr.
    pub output: String,
}

/// A connection to the runtime. Cheap to clone; reconnects by itself.
#[derive(Clone)]
pub struct Runtime {
    pub(crate) socket: std::sync::Arc<Path>,
    channel: Channel,
    runtime: RuntimeServiceClient<Channel>,
    images: ImageServiceClient<Channel>,
}

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident = $service:ident . $method:ident($request:ident) -> $reply:ident within $timeout:expr;)*) => {
        impl Runtime {$(
            $(#[$doc])*
            pub async fn $name(&self, request: cri::$request) -> Result<cri::$reply, Error> {
                let mut service = self.$service.clone();
                call_with_timeout(stringify!($method), $timeout, Box::pin(service.$method(request))).await
            }
        )*}
    };
}

calls! {
    version = runtime.version(VersionRequest) -> VersionResponse within Duration::from_secs(5);
    /// Whether runtime and network are ready.
    status = runtime.status(StatusRequest) -> StatusResponse within Duration::from_secs(10);
    runtime_config = runtime.runtime_config(RuntimeConfigRequest) -> RuntimeConfigResponse within Duration::from_secs(10);
    /// Creates and starts a sandbox.
    run_pod_sandbox = runtime.run_pod_sandbox(RunPodSandboxRequest) -> RunPodSandboxResponse within CALL_TIMEOUT * 2;
    create_container = runtime.create_container(CreateContainerRequest) -> CreateContainerResponse within CALL_TIMEOUT;
    /// Changes the resources of a running container.
    update_container_resources = runtime.update_container_resources(UpdateContainerResourcesRequest) -> UpdateContainerResourcesResponse within CALL_TIMEOUT;
    list_container_stats = runtime.list_container_stats(ListContainerStatsRequest) -> ListContainerStatsResponse within CALL_TIMEOUT;
    pod_sandbox_stats = runtime.pod_sandbox_stats(PodSandboxStatsRequest) -> PodSandboxStatsResponse within CALL_TIMEOUT;
    /// The URL to run a command and stream its input and output.
    exec_url = runtime.exec(ExecRequest) -> ExecResponse within CALL_TIMEOUT;
    attach_url = runtime.attach(AttachRequest) -> AttachResponse within CALL_TIMEOUT;
    /// The URL to forward ports of a sandbox.
    port_forward_url = runtime.port_forward(PortForwardRequest) -> PortForwardResponse within CALL_TIMEOUT;
    list_images = images.list_images(ListImagesRequest) -> ListImagesResponse within CALL_TIMEOUT;
    /// One image, if it exists.
    image_status = images.image_status(ImageStatusRequest) -> ImageStatusResponse within CALL_TIMEOUT;
    remove_image = images.remove_image(RemoveImageRequest) -> RemoveImageResponse within CALL_TIMEOUT;
    /// Usage of the images' file system.
    image_fs_info = images.image_fs_info(ImageFsInfoRequest) -> ImageFsInfoResponse within CALL_TIMEOUT;
}

async fn call_with_timeout<T>(
    call: &'static str,
    timeout: Duration,
    future: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Error> {
    let started = tokio::time::Instant::now();
    let outcome = tokio::time::timeout(timeout, future).await;
    metrics::observe_call(call, matches!(outcome, Ok(Ok(_))), started.elapsed());
    match outcome {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(Error { call, status }),
        Err(_) => {
            let message = format!("no response within {} s", timeout.as_secs());
            Err(Error { call, status: Status::deadline_exceeded(message) })
        }
    }
}

impl Runtime {
    /// A client of the containerd that listens on `socket`; it connects when first used.
    pub fn new(socket: &Path) -> Runtime {
        let channel = grpc::connect(socket);
        Runtime {
            socket: socket.into(),
            runtime: RuntimeServiceClient::new(channel.clone())
                .max_decoding_message_size(MESSAGE_SIZE_MAX),
            images: ImageServiceClient::new(channel.clone())
                .max_decoding_message_size(MESSAGE_SIZE_MAX),
            channel,
        }
    }

    /// The channel, for containerd's own services on the same socket.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// Pulls an image and returns its id. The caller decides how long it may take.
    pub async fn pull_image(
        &self,
        request: cri::PullImageRequest,
        lease: Option<&str>,
    ) -> Result<String, Error> {
        let mut service = self.images.clone();
        let call = Box::pin(service.pull_image(unlimited_request(request, lease)));
        call_with_timeout("pull_image", Duration::MAX, call).await.map(|reply| reply.image_ref)
    }

    pub async fn start_container(&self, id: &str) -> Result<(), Error> {
        let request = cri::StartContainerRequest { container_id: id.to_owned() };
        let mut service = self.runtime.clone();
        call_with_timeout("start_container", CALL_TIMEOUT, service.start_container(request))
            .await
            .map(drop)
    }

    /// Stops a container: its stop signal, and SIGKILL once `grace` has passed.
    pub async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), Error> {
        let timeout = i64::try_from(grace.as_secs()).unwrap_or(i64::MAX);
        let request = cri::StopContainerRequest { container_id: id.to_owned(), timeout };
        let mut service = self.runtime.clone();
        let call = service.stop_container(request);
        ignore_not_found(call_with_timeout("stop_container", grace + CALL_TIMEOUT, call).await)
    }

    /// Removes a container and its writable layer.
    pub async fn remove_container(&self, id: &str) -> Result<(), Error> {
        let request = cri::RemoveContainerRequest { container_id: id.to_owned() };
        let mut service = self.runtime.clone();
        let call = service.remove_container(request);
        ignore_not_found(call_with_timeout("remove_container", CALL_TIMEOUT, call).await)
    }

    /// Stops a sandbox and releases its address.
    pub async fn stop_pod_sandbox(&self, id: &str) -> Result<(), Error> {
        let Err(failure) = self.request_stop_of_sandbox(id).await else { return Ok(()) };
        match cni_results::remove_damaged(Path::new(cni_results::DIRECTORY), id).await {
            Ok(true) => self.request_stop_of_sandbox(id).await,
            // The runtime's error says more than a folder that cannot be read.
            Ok(false) | Err(_) => Err(failure),
        }
    }

    async fn request_stop_of_sandbox(&self, id: &str) -> Result<(), Error> {
        let request = cri::StopPodSandboxRequest { pod_sandbox_id: id.to_owned() };
        let mut service = self.runtime.clone();
        let call = service.stop_pod_sandbox(request);
        ignore_not_found(call_with_timeout("stop_pod_sandbox", CALL_TIMEOUT, call).await)
    }

    /// Removes a sandbox with all its containers.
    pub async fn remove_pod_sandbox(&self, id: &str) -> Result<(), Error> {
        let request = cri::RemovePodSandboxRequest { pod_sandbox_id: id.to_owned() };
        let mut service = self.runtime.clone();
        let call = service.remove_pod_sandbox(request);
        ignore_not_found(call_with_timeout("remove_pod_sandbox", CALL_TIMEOUT, call).await)
    }

    /// Sandboxes, of one pod or of all.
    pub async fn sandboxes(&self, pod_uid: Option<&str>) -> Result<Vec<cri::PodSandbox>, Error> {
        let filter =
            cri::PodSandboxFilter { label_selector: selector(pod_uid), ..Default::default() };
        let request = cri::ListPodSandboxRequest { filter: Some(filter) };
        let mut service = self.runtime.clone();
        let call = service.list_pod_sandbox(request);
        call_with_timeout("list_pod_sandbox", CALL_TIMEOUT, call).await.map(|reply| reply.items)
    }

    /// Containers, of one pod or of all.
    pub async fn containers(&self, pod_uid: Option<&str>) -> Result<Vec<cri::Container>, Error> {
        let filter =
            cri::ContainerFilter { label_selector: selector(pod_uid), ..Default::default() };
        let request = cri::ListContainersRequest { filter: Some(filter) };
        let mut service = self.runtime.clone();
        let call = service.list_containers(request);
        call_with_timeout("list_containers", CALL_TIMEOUT, call).await.map(|reply| reply.containers)
    }

    /// A sandbox in detail; `None` if it does not exist.
    pub async fn sandbox_status(&self, id: &str) -> Result<Option<cri::PodSandboxStatus>, Error> {
        let request =
            cri::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        let mut service = self.runtime.clone();
        let reply = call_with_timeout(
            "pod_sandbox_status",
            CALL_TIMEOUT,
            service.pod_sandbox_status(request),
        );
        none_if_not_found(reply.await.map(|reply| reply.status))
    }

    /// A container in detail; `None` if it does not exist.
    pub async fn container_status(&self, id: &str) -> Result<Option<cri::ContainerStatus>, Error> {
        let request = cri::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        let mut service = self.runtime.clone();
        let reply =
            call_with_timeout("container_status", CALL_TIMEOUT, service.container_status(request));
        none_if_not_found(reply.await.map(|reply| reply.status))
    }

    /// Reopens the log of a container after the old file was renamed.
    pub async fn reopen_container_log(&self, id: &str) -> Result<(), Error> {
        let request = cri::ReopenContainerLogRequest { container_id: id.to_owned() };
        let mut service = self.runtime.clone();
        let call = service.reopen_container_log(request);
        call_with_timeout("reopen_container_log", CALL_TIMEOUT, call).await.map(drop)
    }

    /// Runs a command in a container and waits for its exit, at most for `timeout`.
    pub async fn exec(
        &self,
        id: &str,
        command: &[String],
        timeout: Option<Duration>,
    ) -> Result<ExecOutput, Error> {
        let request = cri::ExecSyncRequest {
            container_id: id.to_owned(),
            cmd: command.to_vec(),
            timeout: timeout.map_or(0, |t| i64::try_from(t.as_secs()).unwrap_or(i64::MAX)),
        };
        let mut service = self.runtime.clone();
        let reply =
            call_with_timeout("exec_sync", exec_timeout(timeout), service.exec_sync(request))
                .await?;
        let mut output = String::from_utf8_lossy(&reply.stdout).into_owned();
        output.push_str(&String::from_utf8_lossy(&reply.stderr));
        Ok(ExecOutput { exit_code: reply.exit_code, output })
    }
}

fn selector(pod_uid: Option<&str>) -> HashMap<String, String> {
    pod_uid.map(|uid| (labels::POD_UID.to_owned(), uid.to_owned())).into_iter().collect()
}

fn ignore_not_found<T>(outcome: Result<T, Error>) -> Result<(), Error> {
    match outcome {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

fn none_if_not_found<T>(outcome: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => outcome,
    }
}

/// The timeout of the call for a command: its own timeout, plus the time that the runtime needs to
/// end it. Without a timeout the caller decides when to stop waiting.
fn exec_timeout(timeout: Option<Duration>) -> Duration {
    timeout.map_or(Duration::MAX, |timeout| timeout + CALL_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_with_timeout_have_a_deadline() {
        let second = Duration::from_secs(1);
        assert_eq!(exec_timeout(Some(second)), second * 121);
        assert_eq!(exec_timeout(None), Duration::MAX);
    }
}
