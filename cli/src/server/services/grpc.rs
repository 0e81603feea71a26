//! Serves `kontiki.v1` on the API's port.

use anyhow::Result;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use kontiki_apiserver::server::{Caller, Gateway, GatewayBody};
use kontiki_base::https::RequestBody;
use kontiki_client::{Body, Client};

use super::Parts;

pub(super) fn start(parts: &Parts<'_>) -> Result<()> {
    // Calls end with the API, after the components.
    let service = kontiki_grpc::Service::new(parts.base.api_tasks.clone());
    parts.api.set_gateway(Box::new(Grpc(service)));
    Ok(())
}

struct Grpc(kontiki_grpc::Service);

impl Gateway for Grpc {
    fn serves(&self, request: &Request<RequestBody>) -> bool {
        kontiki_grpc::is_call(request)
    }

    fn call(
        &self,
        caller: Caller,
        request: Request<RequestBody>,
    ) -> BoxFuture<'_, Response<GatewayBody>> {
        Box::pin(async move {
            let response = self.0.call(Client::new(caller), request.map(Body::new)).await;
            response.map(|body| body.map_err(Into::into).boxed_unsync())
        })
    }
}
