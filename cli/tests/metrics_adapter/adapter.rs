//! A metrics adapter with fixed values, for clients with the front proxy's certificate.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use kontiki_base::{
    https::{self, Limits, Peer, RequestBody},
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::{Value, json};

struct Adapter;

/// Starts the adapter of the Service `default/adapter`.
pub(crate) async fn start(authority: &Authority, clients: &Roots, tasks: &Tasks) -> SocketAddr {
    let names = vec!["adapter.default.svc".to_owned()];
    let request = CertificateRequest::serving("adapter", names, vec![], Usage::Server);
    let identity = authority.issue(&request).unwrap();
    let config =
        tls::server_config(&identity, clients, ClientCertificates::Required, &[b"http/1.1"]);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limits = Limits::new(TaskKind::logged("adapter connection"), 100);
    let service = https::Service::new(https::Options::new(limits), Arc::new(Adapter));
    let serving = service.run(listener, config.unwrap(), tasks.clone());
    tasks.spawn_infallible(TaskKind::logged("adapter"), serving);
    address
}

impl https::Serve for Adapter {
    type Connection = ();
    type Body = Full<Bytes>;

    fn connected(&self, _: Peer) {}

    async fn handle(
        self: Arc<Self>,
        (): (),
        request: Request<RequestBody>,
    ) -> Response<Self::Body> {
        let answer = answer(&request.uri().to_string());
        let code = if answer.is_null() { StatusCode::NOT_FOUND } else { StatusCode::OK };
        let mut response = Response::new(Full::new(answer.to_string().into()));
        *response.status_mut() = code;
        response
    }
}

/// What adapters answer to the requests of an autoscaler and to those for discovery.
fn answer(uri: &str) -> Value {
    let custom = |kind: &str, name: &str, value: &str| {
        json!({"describedObject": {"kind": kind, "namespace": "default", "name": name},
            "metric": {"name": "any"}, "timestamp": "2026-01-01T00:00:00Z", "value": value})
    };
    let items = match uri {
        "/apis/custom.metrics.k8s.io/v1beta2" | "/apis/external.metrics.k8s.io/v1beta1" => {
            let (_, group_version) = uri.split_at("/apis/".len());
            return json!({"kind": "APIResourceList", "groupVersion": group_version,
                "resources": [{"name": "pods/requests", "singularName": "", "namespaced": true,
                    "kind": "MetricValueList", "verbs": ["get"]}]});
        }
        "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default/pods/*/requests\
         ?labelSelector=app%3Dweb" => {
            json!([custom("Pod", "web-1", "20"), custom("Pod", "web-2", "10")])
        }
        "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default/services/web/connections" => {
            json!([custom("Service", "web", "100")])
        }
        "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/length\
         ?labelSelector=queue%3Dmail" => json!([{"metricName": "length", "value": "100"}]),
        _ => return Value::Null,
    };
    json!({ "items": items })
}
