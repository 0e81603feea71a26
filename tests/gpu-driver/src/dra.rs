//! The driver of dynamic resource allocation.

use std::{
    fs, io,
    path::PathBuf,
    pin::Pin,
    time::{SystemTime, UNIX_EPOCH},
};

use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use kontiki_api::Object;
use kontiki_client::Client;
use kontiki_json::json;
use kontiki_plugins::{
    dra::{
        Claim, Device, NodePrepareResourceResponse, NodePrepareResourcesRequest,
        NodePrepareResourcesResponse, NodeUnprepareResourceResponse, NodeUnprepareResourcesRequest,
        NodeUnprepareResourcesResponse,
        health::{
            DeviceHealth, DeviceIdentifier, HealthStatus, NodeWatchResourcesRequest,
            NodeWatchResourcesResponse,
            server::{DRAResourceHealth, DRAResourceHealthServer},
        },
        v1,
        v1::server::{DRAPlugin, DRAPluginServer},
    },
    registration::registration_server::RegistrationServer,
};
use tokio_stream::{Stream, StreamExt, wrappers::WatchStream};
use tonic::{Request, Response, Status, transport::Server};

use crate::{
    Driver,
    gpus::{self, Gpu, Gpus, VARIABLE},
    registration::Registrar,
    socket::Socket,
};

/// How long a health report is valid: until the next one.
const HEALTH_SECONDS: i64 = 24 * 3600;

/// What the driver needs of the cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) node: String,
}

impl Driver {
    /// Serves the driver, and publishes its GPUs.
    pub(crate) async fn serve_dra(&self, cluster: &Cluster) -> io::Result<()> {
        let options = &self.0.options;
        let name = format!("{}-dra.sock", options.name);
        let socket = Socket::bind(&options.kubelet_dir.join("plugins_registry").join(name))?;
        let registrar = Registrar {
            kind: "DRAPlugin",
            name: options.name.clone(),
            version: v1::SERVICE,
            slice: Some((cluster.client.clone(), self.resource_slice(&cluster.node))),
        };
        let served = Server::builder()
            .add_service(DRAPluginServer::new(self.clone()))
            .add_service(DRAResourceHealthServer::new(self.clone()))
            .add_service(RegistrationServer::new(registrar))
            .serve_with_incoming(socket.incoming);
        served.await.map_err(io::Error::other)
    }

    fn resource_slice(&self, node: &str) -> ResourceSlice {
        let name = &self.0.options.name;
        let device = |gpu: Gpu| {
            json!({
                "name": gpu.id,
                "attributes": {"model": {"string": "pretended"}, "numaNode": {"int": gpu.numa_node}},
                "capacity": {"memory": {"value": "80Gi"}},
            })
        };
        let devices: Vec<_> = Gpus::default().all().map(device).collect();
        let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
        let slice = json!({
            "metadata": {"name": format!("{node}-{name}")},
            "spec": {"driver": name, "nodeName": node, "pool": pool, "devices": devices},
        });
        ResourceSlice::from_value(slice).expect("the slice is valid")
    }

    /// The file that describes a claim's GPUs to the runtime.
    fn cdi_file(&self, claim: &Claim) -> PathBuf {
        let Claim { uid, .. } = claim;
        self.0.options.cdi_dir.join(format!("{}-{uid}.json", self.0.options.name))
    }

    async fn prepare(&self, claim: &Claim) -> Result<Vec<Device>, String> {
        let Some(cluster) = &self.0.cluster else { return Err("no API server".to_owned()) };
        let found = cluster.client.get::<ResourceClaim>(&claim.namespace, &claim.name).await;
        let status = found.map_err(|error| error.to_string())?.status.unwrap_or_default();
        let results = status.allocation.and_then(|own| own.devices).unwrap_or_default().results;
        let mut results = results.unwrap_or_default();
        results.retain(|result| result.driver == self.0.options.name);
        let kind = format!("{}/gpu", self.0.options.name);
        let ids: Vec<&str> = results.iter().map(|result| result.device.as_str()).collect();
        let device = |id: &&str| {
            let node = json!({"path": gpus::path(id), "hostPath": gpus::NODE, "permissions": "rw"});
            let name = format!("{}-{id}", claim.uid);
            json!({"name": name, "containerEdits": {"deviceNodes": [node]}})
        };
        let file = json!({
            "cdiVersion": "0.6.0",
            "kind": kind,
            "containerEdits": {"env": [format!("{VARIABLE}={}", ids.join(","))]},
            "devices": ids.iter().map(device).collect::<Vec<_>>(),
        });
        let path = self.cdi_file(claim);
        let written = fs::create_dir_all(&self.0.options.cdi_dir);
        let written = written.and_then(|()| fs::write(path, file.to_string()));
        written.map_err(|error| error.to_string())?;
        let prepared = results.into_iter().map(|result| Device {
            // Without the alternative after the slash, as in Kubernetes' own helper.
            request_names: result.request.split('/').take(1).map(str::to_owned).collect(),
            pool_name: result.pool,
            cdi_device_ids: vec![format!("{kind}={}-{}", claim.uid, result.device)],
            device_name: result.device,
            share_id: result.share_id,
        });
        Ok(prepared.collect())
    }
}

#[tonic::async_trait]
impl DRAPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let mut response = NodePrepareResourcesResponse::default();
        for claim in request.into_inner().claims {
            self.begin("NodePrepareResources", std::slice::from_ref(&claim.name))?;
            let outcome = match self.prepare(&claim).await {
                Ok(devices) => NodePrepareResourceResponse { devices, error: String::new() },
                Err(error) => NodePrepareResourceResponse { devices: Vec::new(), error },
            };
            response.claims.insert(claim.uid, outcome);
        }
        Ok(Response::new(response))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let mut response = NodeUnprepareResourcesResponse::default();
        for claim in request.into_inner().claims {
            self.begin("NodeUnprepareResources", std::slice::from_ref(&claim.name))?;
            // It may have been removed before.
            let _ = fs::remove_file(self.cdi_file(&claim));
            response.claims.insert(claim.uid, NodeUnprepareResourceResponse::default());
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl DRAResourceHealth for Driver {
    type NodeWatchResourcesStream =
        Pin<Box<dyn Stream<Item = Result<NodeWatchResourcesResponse, Status>> + Send>>;

    async fn node_watch_resources(
        &self,
        _: Request<NodeWatchResourcesRequest>,
    ) -> Result<Response<Self::NodeWatchResourcesStream>, Status> {
        let pool = self.0.cluster.as_ref().map(|cluster| cluster.node.clone()).unwrap_or_default();
        let states = WatchStream::new(self.0.gpus.subscribe()).take_while(|gpus| gpus.are_served);
        let report = move |gpus: Gpus| NodeWatchResourcesResponse {
            devices: gpus.all().map(|gpu| health(&pool, gpu)).collect(),
        };
        Ok(Response::new(Box::pin(states.map(move |gpus| Ok(report(gpus))))))
    }
}

fn health(pool: &str, gpu: Gpu) -> DeviceHealth {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (health, message) = match gpu.is_healthy {
        true => (HealthStatus::Healthy, ""),
        false => (HealthStatus::Unhealthy, "it is too hot"),
    };
    DeviceHealth {
        device: Some(DeviceIdentifier { pool_name: pool.to_owned(), device_name: gpu.id }),
        health: health.into(),
        last_updated_time: i64::try_from(now).unwrap_or_default(),
        health_check_timeout_seconds: HEALTH_SECONDS,
        message: message.to_owned(),
    }
}
