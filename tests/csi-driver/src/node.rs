//! The node service.

use std::{collections::BTreeMap, fs, path::Path};

use kontiki_plugins::csi::{
    AccessType, MountVolume, NodeCapability, NodeExpandVolumeRequest, NodeExpandVolumeResponse,
    NodeGetCapabilitiesRequest, NodeGetCapabilitiesResponse, NodeGetInfoRequest,
    NodeGetInfoResponse, NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse,
    NodePublishVolumeRequest, NodePublishVolumeResponse, NodeRpc, NodeServiceCapability,
    NodeStageVolumeRequest, NodeStageVolumeResponse, NodeUnpublishVolumeRequest,
    NodeUnpublishVolumeResponse, NodeUnstageVolumeRequest, NodeUnstageVolumeResponse, Topology,
    UsageUnit, VolumeCapability, VolumeUsage, node_server::Node,
};
use tonic::{Request, Response, Status};

use crate::{
    Driver,
    controller::required,
    images::{bind, failed, mount_device, run, unmount},
};

/// Set in the volume context of inline volumes.
const EPHEMERAL: &str = "csi.storage.k8s.io/ephemeral";

/// How a volume is mounted; `None` for a block volume.
fn mount_of(capability: Option<VolumeCapability>) -> Result<Option<MountVolume>, Status> {
    match capability.and_then(|capability| capability.access_type) {
        Some(AccessType::Block(_)) => Ok(None),
        Some(AccessType::Mount(mount)) => Ok(Some(mount)),
        None => Err(Status::invalid_argument("the request has no volume capability")),
    }
}

impl Driver {
    /// An inline volume: a directory with a file for each entry of the volume context, so that a
    /// pod sees what the kubelet said.
    async fn publish_inline(&self, request: &NodePublishVolumeRequest) -> Result<(), Status> {
        let directory = self.images().path(&request.volume_id)?.with_extension("inline");
        fs::create_dir_all(&directory).map_err(failed)?;
        let secrets = request.secrets.iter().map(|(key, value)| (format!("secret.{key}"), value));
        let context = request.volume_context.iter().map(|(key, value)| (key.clone(), value));
        for (key, value) in context.chain(secrets) {
            fs::write(directory.join(key.replace('/', "_")), value).map_err(failed)?;
        }
        bind(&directory, Path::new(&request.target_path), request.readonly).await
    }
}

#[tonic::async_trait]
impl Node for Driver {
    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodeStageVolume", &request.volume_id).await?;
        let device = self.images().device(&request.volume_id).await?;
        if let Some(mount) = mount_of(request.volume_capability)? {
            let target = Path::new(&request.staging_target_path);
            mount_device(&device, target, &mount.mount_flags).await?;
        }
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodeUnstageVolume", &request.volume_id).await?;
        unmount(Path::new(&request.staging_target_path)).await?;
        self.images().detach(&request.volume_id).await?;
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodePublishVolume", &request.volume_id).await?;
        let target = Path::new(&request.target_path);
        if request.volume_context.get(EPHEMERAL).is_some_and(|value| value == "true") {
            self.publish_inline(&request).await?;
            return Ok(Response::new(NodePublishVolumeResponse {}));
        }
        let mount = mount_of(request.volume_capability.clone())?;
        let staging = Path::new(&request.staging_target_path);
        match mount {
            None => {
                let device = self.images().device(&request.volume_id).await?;
                bind(&device, target, false).await?;
            }
            Some(_) if !request.staging_target_path.is_empty() => {
                bind(staging, target, request.readonly).await?;
            }
            Some(mount) => {
                let device = self.images().device(&request.volume_id).await?;
                mount_device(&device, target, &mount.mount_flags).await?;
            }
        }
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodeUnpublishVolume", &request.volume_id).await?;
        unmount(Path::new(&request.target_path)).await?;
        let inline = self.images().path(&request.volume_id)?.with_extension("inline");
        let _ = fs::remove_dir_all(inline);
        if self.0.options.no_staging {
            self.images().detach(&request.volume_id).await?;
        }
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodeGetVolumeStats", &request.volume_id).await?;
        let figures = async |unit: UsageUnit, columns: &str| {
            let text = run("df", &["--block-size=1", columns, &request.volume_path]).await?;
            let row = text.lines().nth(1).unwrap_or_default().split_whitespace();
            let numbers: Vec<i64> = row.filter_map(|number| number.parse().ok()).collect();
            let [total, used, available] = numbers[..] else {
                return Err(Status::internal(format!("df printed {text:?}")));
            };
            Ok(VolumeUsage { available, total, used, unit: unit.into() })
        };
        let usage = vec![
            figures(UsageUnit::Bytes, "--output=size,used,avail").await?,
            figures(UsageUnit::Inodes, "--output=itotal,iused,iavail").await?,
        ];
        Ok(Response::new(NodeGetVolumeStatsResponse { usage, volume_condition: None }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<NodeExpandVolumeRequest>,
    ) -> Result<Response<NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("NodeExpandVolume", &request.volume_id).await?;
        let size = self.images().resize(&request.volume_id, required(request.capacity_range))?;
        let device = self.images().device(&request.volume_id).await?.display().to_string();
        run("losetup", &["--set-capacity", &device]).await?;
        if mount_of(request.volume_capability)?.is_some() {
            run("resize2fs", &[&device]).await?;
        }
        let capacity_bytes = i64::try_from(size).unwrap_or(i64::MAX);
        Ok(Response::new(NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        self.faults().apply("NodeGetCapabilities").await?;
        let mut types = vec![
            NodeCapability::GetVolumeStats,
            NodeCapability::ExpandVolume,
            NodeCapability::SingleNodeMultiWriter,
        ];
        if !self.0.options.no_staging {
            types.push(NodeCapability::StageUnstageVolume);
        }
        let capability = |kind: NodeCapability| NodeServiceCapability {
            rpc: Some(NodeRpc { r#type: kind.into() }),
        };
        let capabilities = types.into_iter().map(capability).collect();
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(
        &self,
        _: Request<NodeGetInfoRequest>,
    ) -> Result<Response<NodeGetInfoResponse>, Status> {
        self.faults().apply("NodeGetInfo").await?;
        let options = &self.0.options;
        let key = format!("topology.{}/zone", options.name);
        let zone = options.zone.clone().map(|zone| BTreeMap::from([(key, zone)]));
        Ok(Response::new(NodeGetInfoResponse {
            node_id: options.node_id.clone(),
            max_volumes_per_node: options.volumes_max,
            accessible_topology: zone.map(|segments| Topology { segments }),
        }))
    }
}
