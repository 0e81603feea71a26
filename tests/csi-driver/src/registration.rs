//! Introduces the driver to the kubelet, as node-driver-registrar does.

use kontiki_plugins::registration::{
    InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse,
    registration_server::Registration,
};
use tonic::{Request, Response, Status};

use crate::Driver;

#[tonic::async_trait]
impl Registration for Driver {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        self.faults().apply("GetInfo").await?;
        let options = &self.0.options;
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: options.name.clone(),
            endpoint: options.endpoint().display().to_string(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        let RegistrationStatus { plugin_registered, error } = request.into_inner();
        let outcome = if plugin_registered { Ok(()) } else { Err(error) };
        self.0.registrations.lock().push(outcome);
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}
