//! Introduces the device plugin to the kubelet.

use std::{convert::Infallible, path::Path, time::Duration};

use hyper_util::rt::TokioIo;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kontiki_client::Client;
use kontiki_plugins::{
    device_plugin::{RegisterRequest, VERSION, registration_client::RegistrationClient},
    registration::{
        InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse,
        registration_server::Registration,
    },
};
use tokio::{net::UnixStream, time::sleep};
use tonic::{
    Request, Response, Status,
    transport::{Endpoint, Uri},
};

/// How often it tries to register.
const INTERVAL: Duration = Duration::from_millis(100);

/// Registers on the kubelet's socket, as soon as it is there.
pub(crate) async fn register(kubelet: &Path, socket: &str, resource: &str) -> Infallible {
    while try_register(kubelet, socket, resource).await.is_err() {
        sleep(INTERVAL).await;
    }
    std::future::pending().await
}

async fn try_register(kubelet: &Path, socket: &str, resource: &str) -> Result<(), Status> {
    let kubelet = kubelet.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let kubelet = kubelet.clone();
        async move { UnixStream::connect(kubelet).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
    let request = RegisterRequest {
        version: VERSION.to_owned(),
        endpoint: socket.to_owned(),
        resource_name: resource.to_owned(),
        options: None,
    };
    RegistrationClient::new(endpoint).register(request).await.map(drop)
}

/// Answers a kubelet that has found the socket.
pub(crate) struct Registrar {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) version: &'static str,
    /// What is written to the API server once the kubelet uses the driver.
    pub(crate) slice: Option<(Client, ResourceSlice)>,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: self.kind.to_owned(),
            name: self.name.clone(),
            endpoint: String::new(),
            supported_versions: vec![self.version.to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        if let Some((client, slice)) = &self.slice
            && request.into_inner().plugin_registered
        {
            match client.create(slice).await {
                Err(error) if !error.is_already_exists() => {
                    return Err(Status::unavailable(error.to_string()));
                }
                _ => {}
            }
        }
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}
