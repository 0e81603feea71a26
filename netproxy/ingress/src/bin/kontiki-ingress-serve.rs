//! Serves one Ingress without a cluster, to measure the proxy alone:
//! `kontiki-ingress-serve HTTP-PORT HTTPS-PORT POD-ADDRESS...` sends all requests to these pods.

use std::{convert::Infallible, error::Error, net::SocketAddr};

use http::{Request, Response};
use kontiki_api::{Object, k8s_openapi::api::discovery::v1::EndpointSlice};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Body, Client};
use kontiki_ingress::{Objects, Options, Service};
use kontiki_json::{Value, json};

/// As in `kontiki`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Answers lists; watches stay silent.
async fn api(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let items = match request.uri().path().rsplit('/').next() {
        Some("ingressclasses") => json!([{
            "metadata": {"name": "kontiki"}, "spec": {"controller": "kontiki.dev/ingress"},
        }]),
        Some("ingresses") => json!([{
            "metadata": {"namespace": "default", "name": "web"},
            "spec": {"ingressClassName": "kontiki", "defaultBackend": backend},
        }]),
        _ => json!([]),
    };
    if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
        std::future::pending::<()>().await;
    }
    let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
    Ok(Response::new(Body::from(list.to_string().into_bytes())))
}

fn object<T: Object>(value: Value) -> Result<Vec<T>, Box<dyn Error + Send + Sync>> {
    Ok(vec![T::from_value(value)?])
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut arguments = std::env::args().skip(1);
    let mut port = || arguments.next().unwrap_or_default().parse::<u16>();
    let (http_port, https_port) = (Some(port()?), Some(port()?));
    let pods: Vec<SocketAddr> = arguments.map(|text| text.parse()).collect::<Result<_, _>>()?;
    let first = pods.first().ok_or("name the address of a pod")?;
    let addresses = pods.iter().map(|pod| json!({"addresses": [pod.ip().to_string()]}));
    let slice = json!({
        "metadata": {
            "namespace": "default", "name": "web-1",
            "labels": {"kubernetes.io/service-name": "web"},
        },
        "addressType": "IPv4", "ports": [{"name": "", "port": first.port()}],
        "endpoints": addresses.collect::<Vec<_>>(),
    });
    let service = json!({
        "metadata": {"namespace": "default", "name": "web"}, "spec": {"ports": [{"port": 80}]},
    });
    let objects = Objects::default();
    objects.services.replace(object(service)?, 1);
    objects.slices.replace(object::<EndpointSlice>(slice)?, 1);
    objects.nodes.replace(object(json!({"metadata": {"name": "node"}}))?, 1);
    let options = Options {
        node_name: "node".to_owned(),
        http_port,
        https_port,
        access_log: None,
        trusted_proxies: Vec::new(),
        handover: kontiki_ingress::handover::Handover::default(),
    };
    let tasks = Tasks::new();
    let client = Client::new(tower::service_fn(api));
    Service::new(options, client, objects).run(&tasks).await?;
    Ok(())
}
