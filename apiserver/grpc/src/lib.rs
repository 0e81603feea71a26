//! `kontiki.v1`: the API over gRPC, as `proto/kontiki/v1/kontiki.proto` defines it.
//!
//! ```text
//! call -> deadline, size limits -> objects, cluster, health -> HTTP request -> the API's pipeline
//! ```
//!
//! A call is translated into the HTTP request that means the same, which is sent in this process
//! with the credentials of the caller. So this crate makes no decision about access, and has no
//! state. Objects pass as bytes and are not decoded.

mod cluster;
mod deadline;
mod health;
mod http_api;
mod list;
mod message;
mod objects;
mod paths;
mod proto;
mod status;
mod watch;

use std::{convert::Infallible, time::Duration};

use http::{Method, Request, Response, header};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Body, Client};
use tokio::time::Instant;
use tonic::Status;
use tower::ServiceExt;

pub use crate::cluster::{BACKUPS_PATH, PASSPHRASE_HEADER};
use crate::{
    cluster::Cluster,
    deadline::DeadlineBody,
    health::Health,
    http_api::HttpApi,
    message::Messages,
    objects::Objects,
    proto::{cluster_server::ClusterServer, objects_server::ObjectsServer},
};

/// The largest request of reflection, which is the name of a symbol or file.
const REFLECTION_BYTES_MAX: usize = 4 << 10;

/// Whether a request is a call of a service of this crate. Calls that the API server forwards to
/// pods are not.
pub fn is_call<B>(request: &Request<B>) -> bool {
    let is_grpc = |value: &http::HeaderValue| {
        matches!(value.as_bytes(), b"application/grpc" | b"application/grpc+proto")
    };
    let path = request.uri().path();
    (path.starts_with("/kontiki.v1.") || path.starts_with("/grpc."))
        && request.method() == Method::POST
        && request.headers().get(header::CONTENT_TYPE).is_some_and(is_grpc)
}

/// The gRPC services of one server.
pub struct Service {
    tasks: Tasks,
    messages: Messages,
}

impl Service {
    /// Services whose streams end when `tasks` are stopped.
    pub fn new(tasks: Tasks) -> Service {
        Service { tasks, messages: Messages::new() }
    }

    /// Handles a call. `client` sends requests to the API server as from the caller's connection.
    pub async fn call(
        &self,
        client: Client,
        request: Request<Body>,
    ) -> Response<tonic::body::Body> {
        let timeout = match deadline::timeout(request.headers()) {
            Ok(timeout) => timeout,
            Err(status) => return status.into_http(),
        };
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        // Other calls may finish while the server drains its connections.
        let path = request.uri().path();
        let is_endless = path.ends_with("/Watch") || path.ends_with("/ServerReflectionInfo");
        let ends_at_shutdown = is_endless || path.ends_with("/SaveBackup");
        let shutdown = ends_at_shutdown.then(|| self.tasks.shutdown());
        let routed = self.route(client, timeout, request);
        let response = match deadline {
            Some(at) => tokio::time::timeout_at(at, routed).await,
            None => Ok(routed.await),
        };
        match response {
            Ok(Ok(response)) => response.map(|body| DeadlineBody::wrap(body, deadline, shutdown)),
            Ok(Err(status)) => status.into_http(),
            Err(_) => deadline::exceeded().into_http(),
        }
    }

    async fn route(
        &self,
        client: Client,
        timeout: Option<Duration>,
        request: Request<Body>,
    ) -> Result<Response<tonic::body::Body>, Status> {
        let (mut head, body) = request.into_parts();
        let api = HttpApi::new(client, http_api::take_forwarded(&mut head.headers), timeout);
        let uri = head.uri.clone();
        let service = uri.path().split('/').nth(1).unwrap_or_default();
        if service.starts_with("grpc.reflection.") {
            api.authenticate().await?;
            let request = Request::from_parts(head, tonic::body::Body::new(body));
            return reflect(service, request).await;
        }
        let (body, _reserved) = self.messages.read(&api, body).await?;
        let request = Request::from_parts(head, body);
        match service {
            "kontiki.v1.Objects" => serve(ObjectsServer::new(Objects(api)), request).await,
            "kontiki.v1.Cluster" => {
                let cluster = Cluster { api, tasks: self.tasks.clone() };
                serve(ClusterServer::new(cluster), request).await
            }
            "grpc.health.v1.Health" => serve(Health(api).into_server(), request).await,
            _ => Err(unknown(service)),
        }
    }
}

/// Serves reflection. Its tables are made for each call, so that they cost nothing otherwise.
async fn reflect(
    service: &str,
    request: Request<tonic::body::Body>,
) -> Result<Response<tonic::body::Body>, Status> {
    use tonic_reflection::{pb, server::Builder};
    let builder = Builder::configure()
        .include_reflection_service(false)
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(pb::v1::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(pb::v1alpha::FILE_DESCRIPTOR_SET);
    let valid = "the descriptors are those of protoc";
    match service {
        "grpc.reflection.v1.ServerReflection" => {
            let server = builder.build_v1().expect(valid);
            serve(server.max_decoding_message_size(REFLECTION_BYTES_MAX), request).await
        }
        "grpc.reflection.v1alpha.ServerReflection" => {
            let server = builder.build_v1alpha().expect(valid);
            serve(server.max_decoding_message_size(REFLECTION_BYTES_MAX), request).await
        }
        _ => Err(unknown(service)),
    }
}

async fn serve<S>(server: S, request: Request<tonic::body::Body>) -> Result<S::Response, Status>
where
    S: tower::Service<Request<tonic::body::Body>, Error = Infallible>,
{
    let Ok(response) = server.oneshot(request).await;
    Ok(response)
}

fn unknown(service: &str) -> Status {
    Status::unimplemented(format!("unknown service {}", status::shortened(service, 200)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_own_services_are_taken() {
        let proxied = "/api/v1/namespaces/a/services/b/proxy/kontiki.v1.Objects/Get";
        for (method, path, media_type, expected) in [
            ("POST", "/kontiki.v1.Objects/Get", "application/grpc", true),
            ("POST", "/grpc.health.v1.Health/Check", "application/grpc+proto", true),
            ("POST", "/kontiki.v1.Objects/Get", "application/grpc-web", false),
            ("POST", "/kontiki.v1.Objects/Get", "text/plain", false),
            ("GET", "/kontiki.v1.Objects/Get", "application/grpc", false),
            ("POST", proxied, "application/grpc", false),
        ] {
            let request = Request::builder().method(method).uri(path);
            let request = request.header(header::CONTENT_TYPE, media_type).body(()).unwrap();
            assert_eq!(is_call(&request), expected, "{method} {path} {media_type}");
        }
    }
}
