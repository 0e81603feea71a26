//! Tests of connections to the endpoints of Services.

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use kontiki_api::Catalogue;
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Identity, Roots},
};
use kontiki_json::json;
use kontiki_raft::types::Revision;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::{
    cache::object::Object,
    dial::{NamedTls, Trust, client_config},
    storage::{Keys, envelope, object_key},
    tunnels::Tunnels,
};

#[test]
fn only_ready_endpoints_of_the_port_are_used() {
    let slice = json!({
        "ports": [{"name": "https", "port": 8443}, {"name": "any"}],
        "endpoints": [
            {"addresses": ["10.0.0.1"], "conditions": {"ready": true},
                "targetRef": {"kind": "Pod", "name": "a"}},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": false}},
            {"addresses": ["10.0.0.3"], "conditions": {}},
            {"addresses": ["127.0.0.1"]}, {"addresses": ["169.254.0.1"]},
            {"addresses": ["::ffff:127.0.0.1"]}, {"addresses": ["a.example.com"]},
        ],
    });
    let ready = |port_name| {
        let shown = |one: Endpoint| (one.address.to_string(), one.pod);
        ready_in(&slice, port_name).into_iter().map(shown).collect::<Vec<_>>()
    };
    let (pod, other) = ("10.0.0.1:8443".to_owned(), "10.0.0.3:8443".to_owned());
    assert_eq!(ready("https"), [(pod, Some("a".to_owned())), (other, None)]);
    assert_eq!(ready("any"), []);
    assert_eq!(ready(""), []);
}

#[test]
fn ports_are_found_by_number() {
    let service = json!({"spec": {"ports": [{"port": 443, "name": "hook"}, {"port": 80}]}});
    let backends = Backends { service: Some(service), slices: Vec::new() };
    assert_eq!(backends.port_name(443), Some("hook"));
    assert_eq!(backends.port_name(80), Some(""));
    assert_eq!(backends.port_name(8443), None);
}

#[test]
fn first_address_family_of_the_service_comes_first() {
    let slice =
        |address: &str| json!({"ports": [{"port": 80}], "endpoints": [{"addresses": [address]}]});
    let slices = vec![slice("10.0.0.1"), slice("fd00::1"), slice("10.0.0.2")];
    let first = |families: Value| {
        let service = Some(json!({"spec": {"ipFamilies": families}}));
        Backends { service, slices: slices.clone() }.ready("")[0].address.is_ipv6()
    };
    assert!(!first(json!(["IPv4", "IPv6"])));
    assert!(first(json!(["IPv6"])));
    assert!(!first(Value::Null));
}

/// A cluster's Services and what connects to them.
struct Cluster {
    caches: Arc<Caches>,
    dialer: Dialer,
    tasks: Tasks,
}

impl Cluster {
    fn new(authority: &Authority) -> Cluster {
        let tasks = Tasks::new();
        let switches = kontiki_features::Switches::default();
        let caches =
            Arc::new(Caches::new(&Catalogue::builtin(), &Keys::new("/registry"), &switches));
        let roots = Roots { pem: authority.certificate_pem.clone() };
        let client = authority.issue(&CertificateRequest::client("server", None)).unwrap();
        let tunnels = Arc::new(Tunnels::new(true, caches.clone(), &tasks));
        let dialer = Dialer::new(&roots, &client.into(), tunnels, &tasks).unwrap();
        Cluster { caches, dialer, tasks }
    }

    fn put(&self, group: &str, resource: &str, name: &str, mut object: Value) {
        let resource = self.caches.builtin(group, resource);
        object["apiVersion"] = resource.row.api_version().into();
        object["metadata"]["name"] = name.into();
        let sealed = envelope::seal(&object).into();
        let key = object_key("default", name);
        let object = Object::open(&key, &sealed, Revision(1), &resource.row).unwrap();
        resource.cache.put(object);
    }

    /// A slice of the Service `web` with one endpoint.
    fn put_endpoint(&self, slice: &str, address: SocketAddr) {
        let slice_of_web = json!({
            "metadata": {"labels": {SERVICE_NAME: "web"}},
            "ports": [{"name": "https", "port": address.port()}],
            "endpoints": [{"addresses": [address.ip().to_string()]}],
        });
        self.put("discovery.k8s.io", "endpointslices", slice, slice_of_web);
    }

    /// Asks a port of a Service; trusts the authority.
    async fn ask(&self, authority: &Authority, name: &str, port: u16) -> String {
        let service = ServiceRef { namespace: "default".into(), name: name.into(), port };
        let trust = Trust::Authorities(authority.certificate_pem.as_bytes());
        let tls = NamedTls::new(client_config(trust, None).unwrap(), "web.default.svc").unwrap();
        let target = resolve(&self.caches, &self.dialer, &service, Security::Named(tls)).await;
        let target = match target {
            Ok(target) => target,
            Err(error) => return error.to_string(),
        };
        let request = Request::get("/").body(Empty::<Bytes>::new()).unwrap();
        match self.dialer.send(&target, request).await {
            Ok(response) => response.status().to_string(),
            Err(error) => error.to_string(),
        }
    }
}

/// Answers every request on an address that is not the loopback's.
async fn start_server(tasks: &Tasks, identity: &Identity, roots: &Roots) -> SocketAddr {
    let probe = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
    probe.connect("192.0.2.1:9").unwrap();
    let own = probe.local_addr().unwrap().ip();
    let listener = tokio::net::TcpListener::bind((own, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = tls::server_config(identity, roots, ClientCertificates::Optional, &[]).unwrap();
    let shutdown = tasks.shutdown();
    tasks.spawn_infallible(TaskKind::logged("test server"), async move {
        let serving = async {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let _ = stream.read(&mut [0; 1024]).await;
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
            }
        };
        shutdown.run_until_cancelled(serving).await;
    });
    address
}

#[tokio::test]
async fn service_is_reached_at_an_endpoint_that_connects_under_its_own_name() {
    let (authority, other) = ["a", "b"].map(|name| Authority::generate(name).unwrap()).into();
    let cluster = Cluster::new(&authority);
    let names = vec!["web.default.svc".to_owned()];
    let request = CertificateRequest::serving("web", names, Vec::new(), Usage::Server);
    let roots = Roots { pem: authority.certificate_pem.clone() };
    let server = start_server(&cluster.tasks, &authority.issue(&request).unwrap(), &roots).await;
    let ports = json!([{"name": "https", "port": 443}]);
    cluster.put("", "services", "web", json!({"spec": {"type": "ClusterIP", "ports": ports}}));
    let none = "no endpoints available for service \"web\"";
    assert_eq!(cluster.ask(&authority, "web", 443).await, none);

    // Nothing listens on the first one.
    cluster.put_endpoint("web-1", SocketAddr::new(server.ip(), 9));
    cluster.put_endpoint("web-2", server);
    for _ in 0..4 {
        assert_eq!(cluster.ask(&authority, "web", 443).await, "204 No Content");
    }
    let untrusted =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    assert_eq!(cluster.ask(&other, "web", 443).await, untrusted);
    let no_port = "no service port 80 found for service \"web\"";
    assert_eq!(cluster.ask(&authority, "web", 80).await, no_port);
    assert_eq!(cluster.ask(&authority, "other", 443).await, "service \"other\" not found");
    cluster.tasks.stop().await;
}

#[tokio::test]
async fn external_name_is_looked_up_and_may_not_be_this_machine() {
    let authority = Authority::generate("a").unwrap();
    let cluster = Cluster::new(&authority);
    let external = |host: &str| json!({"spec": {"type": "ExternalName", "externalName": host}});
    cluster.put("", "services", "own", external("localhost"));
    assert_eq!(cluster.ask(&authority, "own", 443).await, "address not allowed");
    cluster.put("", "services", "address", external("192.0.2.7"));
    let service = ServiceRef { namespace: "default".into(), name: "address".into(), port: 443 };
    let target = resolve(&cluster.caches, &cluster.dialer, &service, Security::Plain).await;
    assert_eq!(target.unwrap().address, "192.0.2.7:443".parse().unwrap());
    cluster.tasks.stop().await;
}
