//! Serves `kontiki.v1` on the API's port.

use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use kontiki_apiserver::{
    ApiServer,
    server::{Caller, Gateway, GatewayBody},
};
use kontiki_base::{https::RequestBody, tasks::Tasks};
use kontiki_client::{Body, Client};

pub(super) fn start(api: &ApiServer, tasks: &Tasks) {
    api.set_gateway(Box::new(Grpc(kontiki_grpc::Service::new(tasks.clone()))));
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
