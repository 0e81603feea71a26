//! The controller service: images of the size that is asked for.

use std::{collections::BTreeMap, fs, io};

use kontiki_plugins::csi::{
    CapacityRange, ConfirmedCapabilities, ControllerExpandVolumeRequest,
    ControllerExpandVolumeResponse, ControllerGetCapabilitiesRequest,
    ControllerGetCapabilitiesResponse, ControllerPublishVolumeRequest,
    ControllerPublishVolumeResponse, ControllerRpc, ControllerRpcType, ControllerServiceCapability,
    ControllerUnpublishVolumeRequest, ControllerUnpublishVolumeResponse, CreateVolumeRequest,
    CreateVolumeResponse, DeleteVolumeRequest, DeleteVolumeResponse,
    ValidateVolumeCapabilitiesRequest, ValidateVolumeCapabilitiesResponse, Volume,
    controller_server::Controller,
};
use tonic::{Request, Response, Status};

use crate::{
    Driver,
    images::{Images, failed},
};

impl Driver {
    pub(crate) fn images(&self) -> Images<'_> {
        Images(&self.0.options.directory)
    }
}

pub(crate) fn required(range: Option<CapacityRange>) -> u64 {
    u64::try_from(range.unwrap_or_default().required_bytes).unwrap_or(0)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[tonic::async_trait]
impl Controller for Driver {
    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Result<Response<CreateVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("CreateVolume", &request.name).await?;
        let size = self.images().resize(&request.name, required(request.capacity_range))?;
        let volume = Volume {
            capacity_bytes: signed(size),
            volume_id: request.name,
            volume_context: request.parameters,
            accessible_topology: Vec::new(),
        };
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Result<Response<DeleteVolumeResponse>, Status> {
        let volume = request.into_inner().volume_id;
        self.begin("DeleteVolume", &volume).await?;
        match fs::remove_file(self.images().path(&volume)?) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
            _ => Ok(Response::new(DeleteVolumeResponse {})),
        }
    }

    async fn controller_publish_volume(
        &self,
        request: Request<ControllerPublishVolumeRequest>,
    ) -> Result<Response<ControllerPublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("ControllerPublishVolume", &request.volume_id).await?;
        let publish_context = BTreeMap::from([("node".to_owned(), request.node_id)]);
        Ok(Response::new(ControllerPublishVolumeResponse { publish_context }))
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<ControllerUnpublishVolumeRequest>,
    ) -> Result<Response<ControllerUnpublishVolumeResponse>, Status> {
        self.begin("ControllerUnpublishVolume", &request.into_inner().volume_id).await?;
        Ok(Response::new(ControllerUnpublishVolumeResponse {}))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<ValidateVolumeCapabilitiesResponse>, Status> {
        let request = request.into_inner();
        if !self.images().path(&request.volume_id)?.exists() {
            return Err(Status::not_found(format!("no volume {}", request.volume_id)));
        }
        let confirmed = ConfirmedCapabilities {
            volume_context: request.volume_context,
            volume_capabilities: request.volume_capabilities,
        };
        let confirmed = Some(confirmed);
        Ok(Response::new(ValidateVolumeCapabilitiesResponse { confirmed, message: String::new() }))
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<ControllerGetCapabilitiesResponse>, Status> {
        let types = [
            ControllerRpcType::CreateDeleteVolume,
            ControllerRpcType::PublishUnpublishVolume,
            ControllerRpcType::ExpandVolume,
            ControllerRpcType::SingleNodeMultiWriter,
        ];
        let capability = |kind: ControllerRpcType| ControllerServiceCapability {
            rpc: Some(ControllerRpc { r#type: kind.into() }),
        };
        let capabilities = types.into_iter().map(capability).collect();
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities }))
    }

    async fn controller_expand_volume(
        &self,
        request: Request<ControllerExpandVolumeRequest>,
    ) -> Result<Response<ControllerExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        self.begin("ControllerExpandVolume", &request.volume_id).await?;
        let size = self.images().resize(&request.volume_id, required(request.capacity_range))?;
        Ok(Response::new(ControllerExpandVolumeResponse {
            capacity_bytes: signed(size),
            node_expansion_required: true,
        }))
    }
}
