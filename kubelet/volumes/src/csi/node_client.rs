//! The client of a driver's node service.
//!
//! Every call has a time limit and is counted in `csi_operations_seconds`.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use kontiki_kubelet_core::grpc::{self, code_name};
use kontiki_plugins::csi::{
    NodeCapability,
    node_client::NodeClient as GrpcClient,
    {self as csi},
};
use tokio::{sync::OnceCell, time::Instant};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{metrics, storage::ExpandFailure};

/// How long a driver may take for a call, as in Kubernetes.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A call that failed. The message is that of gRPC in Go, which users know from events.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", grpc::describe(.0))]
pub struct Error(pub Status);

impl Error {
    /// Whether the operation has definitely ended. After a non-final error the driver may still be
    /// working, so nothing below its paths may be removed.
    pub fn is_final(&self) -> bool {
        !matches!(
            self.0.code(),
            Code::Cancelled
                | Code::DeadlineExceeded
                | Code::Unavailable
                | Code::ResourceExhausted
                | Code::Aborted
        )
    }

    /// What this error means as the answer to `NodeExpandVolume`.
    pub(crate) fn expand_failure(&self) -> ExpandFailure {
        match self.0.code() {
            Code::InvalidArgument | Code::OutOfRange | Code::NotFound => ExpandFailure::Infeasible,
            Code::FailedPrecondition => ExpandFailure::InUse,
            _ if self.is_final() => ExpandFailure::Failed,
            _ => ExpandFailure::Undecided,
        }
    }
}

/// A connection to the node service of one driver. Cheap to clone; reconnects by itself.
#[derive(Clone)]
pub(crate) struct NodeClient {
    driver: String,
    client: GrpcClient<Channel>,
    capabilities: Arc<OnceCell<BTreeSet<NodeCapability>>>,
}

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident $method:literal ($request:ident) -> $response:ident;)*) => {
        impl NodeClient {$(
            $(#[$doc])*
            pub(crate) async fn $name(&self, request: csi::$request) -> Result<csi::$response, Error> {
                let mut client = self.client.clone();
                let mut request = Request::new(request);
                request.set_timeout(CALL_TIMEOUT);
                self.call(concat!("/csi.v1.Node/", $method), Box::pin(client.$name(request))).await
            }
        )*}
    };
}

calls! {
    node_stage_volume "NodeStageVolume" (NodeStageVolumeRequest) -> NodeStageVolumeResponse;
    node_unstage_volume "NodeUnstageVolume" (NodeUnstageVolumeRequest) -> NodeUnstageVolumeResponse;
    /// Makes a volume appear at a path.
    node_publish_volume "NodePublishVolume" (NodePublishVolumeRequest) -> NodePublishVolumeResponse;
    node_unpublish_volume "NodeUnpublishVolume" (NodeUnpublishVolumeRequest) -> NodeUnpublishVolumeResponse;
    /// How full a volume is.
    node_get_volume_stats "NodeGetVolumeStats" (NodeGetVolumeStatsRequest) -> NodeGetVolumeStatsResponse;
    /// Enlarges a file system.
    node_expand_volume "NodeExpandVolume" (NodeExpandVolumeRequest) -> NodeExpandVolumeResponse;
    /// What the driver can do.
    node_get_capabilities "NodeGetCapabilities" (NodeGetCapabilitiesRequest) -> NodeGetCapabilitiesResponse;
    /// What the driver calls this node.
    node_get_info "NodeGetInfo" (NodeGetInfoRequest) -> NodeGetInfoResponse;
}

impl NodeClient {
    /// A client of the driver that listens on `socket`. It connects when it is first used.
    pub(crate) fn new(driver: &str, socket: &Path) -> NodeClient {
        NodeClient {
            driver: driver.to_owned(),
            client: GrpcClient::new(grpc::connect(socket)),
            capabilities: Arc::default(),
        }
    }

    /// What the driver can do. It is asked once for each registration.
    pub(crate) async fn capabilities(&self) -> Result<&BTreeSet<NodeCapability>, Error> {
        let ask = async || {
            let request = csi::NodeGetCapabilitiesRequest {};
            let capabilities = self.node_get_capabilities(request).await?.capabilities;
            let calls = capabilities.into_iter().filter_map(|one| one.rpc);
            Ok(calls.map(|rpc| rpc.r#type()).collect())
        };
        self.capabilities.get_or_try_init(ask).await
    }

    async fn call<T>(
        &self,
        method: &str,
        future: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let start = Instant::now();
        let outcome = grpc::within(CALL_TIMEOUT, future).await;
        let code = outcome.as_ref().err().map_or(Code::Ok, Status::code);
        metrics::observe_csi_operation(&self.driver, method, code_name(code), start.elapsed());
        outcome.map_err(Error)
    }
}

#[cfg(test)]
mod tests {
    use kontiki_base::tasks::{TaskKind, Tasks};
    use kontiki_csi_driver::{Driver, Fault, Options};

    use super::*;

    #[tokio::test]
    async fn errors_of_drivers_read_as_in_kubernetes_and_connections_recover() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options::new(directory.path(), directory.path());
        let client = NodeClient::new("d", &options.endpoint());
        let ask = async || client.node_get_info(csi::NodeGetInfoRequest {}).await;
        let absent = ask().await.unwrap_err();
        assert!(!absent.is_final(), "{absent}");

        let (driver, tasks) = (Driver::new(options), Tasks::new());
        driver.faults().add("NodeGetInfo", Fault::Error(Code::InvalidArgument));
        let (served, shutdown) = (driver.clone(), tasks.shutdown());
        tasks.spawn_infallible(TaskKind::logged("driver"), async move {
            tokio::select! { biased;
                () = shutdown.cancelled() => {}
                outcome = served.serve() => panic!("{outcome:?}"),
            }
        });
        let refused = loop {
            match ask().await {
                Err(error) if !error.is_final() => tokio::task::yield_now().await,
                outcome => break outcome.unwrap_err(),
            }
        };
        assert_eq!(
            refused.to_string(),
            "rpc error: code = InvalidArgument desc = NodeGetInfo fails on demand"
        );
        assert_eq!(refused.expand_failure(), ExpandFailure::Infeasible);
        assert_eq!(ask().await.unwrap().node_id, "node");
        let capabilities = client.capabilities().await.unwrap();
        assert!(capabilities.contains(&NodeCapability::StageUnstageVolume), "{capabilities:?}");
        tasks.stop().await;
    }
}
