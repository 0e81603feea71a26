//! The whole proxy of a node, with a fake API server.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::A},
};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Body, Client};
use kontiki_fake_api::FakeApi;
use kontiki_feed::{Feed, Role};
use kontiki_json::{Value, json};
use kontiki_netproxy::{Options, Service};
use kontiki_testkit::Wait;

use crate::world::{World, inside, print_measurement, within};

const DNS: &str = "10.43.0.10:53";
const RESOLVER: &str = "10.99.0.11:53";
/// The resolver of corp.example.
const STUB_RESOLVER: &str = "10.99.0.11:5300";

/// Returns a server with these objects. It drops the proxy's writes, so Nodes stay as the test made
/// them.
pub(crate) fn api_with(lists: &[(&'static str, &[Value])]) -> FakeApi {
    let api = FakeApi::default();
    for (kind, objects) in lists {
        objects.iter().for_each(|object| put(&api, kind, object));
    }
    api.intercept(|request, _| {
        request.method = http::Method::GET;
        None
    });
    api
}

/// Starts the feed of n1 against a server that responds to it with 404, as release 0.2.0 does.
pub(crate) fn feed(api: Client, tasks: &Tasks) -> Arc<Feed> {
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let api = api.clone();
        async move {
            if request.uri() == kontiki_feed::wire::PATH {
                return Ok(http::Response::builder().status(404).body(Body::empty())?);
            }
            api.send_request(request).await
        }
    });
    let feed = Feed::new("n1", Default::default(), Role::Applies, Default::default());
    feed.start(&Client::new(server), tasks);
    feed
}

pub(crate) fn put(api: &FakeApi, kind: &'static str, object: &Value) {
    api.with(|objects| objects.put(kind, object.clone()));
}

fn slice(address: &str) -> Value {
    json!({
        "metadata": {
            "namespace": "default", "name": "web-1",
            "labels": {"kubernetes.io/service-name": "web"},
        },
        "addressType": "IPv4", "ports": [{"name": "", "port": 8080}],
        "endpoints": [{"addresses": [address], "nodeName": "n1", "conditions": {"ready": true}}],
    })
}

/// A pod with one address on node n1.
fn pod(name: &str, address: &str) -> Value {
    json!({
        "metadata": {
            "namespace": "default", "name": name, "labels": {"app": name},
        },
        "spec": {"nodeName": "n1", "containers": [{"name": "c"}]},
        "status": {"phase": "Running", "podIPs": [{"ip": address}]},
    })
}

pub(crate) fn api() -> FakeApi {
    let node = |name: &str, range: &str, address: &str| {
        json!({
            "metadata": {"name": name},
            "spec": {"podCIDR": range, "podCIDRs": [range]},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]},
        })
    };
    let web = json!({
        "metadata": {"namespace": "default", "name": "web"},
        "spec": {
            "clusterIPs": ["10.43.0.7"], "ports": [{"port": 80}], "type": "LoadBalancer",
            "externalTrafficPolicy": "Local", "healthCheckNodePort": 32000,
        },
    });
    let alias = |name: &str, target: &str| {
        json!({
            "metadata": {"namespace": "default", "name": name},
            "spec": {"type": "ExternalName", "externalName": target},
        })
    };
    let (far, crowd) = (alias("far", "example.org"), alias("crowd", "crowd.example.org"));
    let settings = json!({
        "metadata": {"namespace": "kube-system", "name": "kube-dns"},
        "data": {"stubDomains": json!({"corp.example": [STUB_RESOLVER]}).to_string()},
    });
    let nodes =
        [node("n1", "10.42.0.0/24", "10.99.0.11"), node("n2", "10.42.1.0/24", "10.99.0.12")];
    api_with(&[
        ("nodes", &nodes),
        ("configmaps", &[settings]),
        ("services", &[web, far, crowd]),
        ("endpointslices", &[slice("10.42.0.3")]),
        ("namespaces", &[json!({"metadata": {"name": "default"}})]),
        ("pods", &[pod("pod1", "10.42.0.2"), pod("pod2", "10.42.0.3")]),
    ])
}

/// A resolver outside the cluster with two names. One has too many addresses for UDP.
fn answer_as_example_org(question: &[u8], over_tcp: bool) -> Vec<u8> {
    let mut message = Message::from_vec(question).expect("a question");
    let name = message.queries[0].name().clone();
    let address =
        |last| Record::from_rdata(name.clone(), 60, RData::A(A([192, 0, 2, last].into())));
    match name.to_ascii().as_str() {
        "example.org." => message.add_answers([address(80)]),
        "crowd.example.org." if over_tcp => message.add_answers((1..=50).map(address)),
        "crowd.example.org." => {
            message.metadata.truncation = true;
            &mut message
        }
        _ => {
            message.metadata.response_code = ResponseCode::NXDomain;
            &mut message
        }
    };
    message.into_response().to_vec().expect("a message")
}

fn serve_example_org() {
    // The bind is retried, because a child process of the proxy holds copies of closed sockets
    // between fork and exec.
    let mut socket = None;
    until("the resolver's port to be free", || {
        socket = UdpSocket::bind(RESOLVER).ok();
        socket.is_some()
    });
    let socket = socket.expect("it was bound");
    let listener = TcpListener::bind(RESOLVER).expect("a free port");
    std::thread::spawn(move || {
        let mut buffer = [0; 1024];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&answer_as_example_org(&buffer[..length], false), client);
        }
    });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let question = read_framed(&mut stream).expect("a question");
            let answer = answer_as_example_org(&question, true);
            write_framed(&mut stream, &answer).expect("a client");
        }
    });
}

/// A resolver with one address for all names.
fn serve_corp_example() {
    let socket = UdpSocket::bind(STUB_RESOLVER).expect("a free port");
    std::thread::spawn(move || {
        let mut buffer = [0; 1024];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let mut message = Message::from_vec(&buffer[..length]).expect("a question");
            let name = message.queries[0].name().clone();
            message.add_answer(Record::from_rdata(name, 60, RData::A(A([192, 0, 2, 99].into()))));
            let answer = message.into_response().to_vec().expect("a message");
            let _ = socket.send_to(&answer, client);
        }
    });
}

fn write_framed(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    stream.write_all(&u16::try_from(message.len()).expect("short").to_be_bytes())?;
    stream.write_all(message)
}

fn read_framed(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message)?;
    Ok(message)
}

/// Sends a query to the node's DNS server from a pod. Returns the records or the response code.
fn resolve(name: &str, over_tcp: bool) -> String {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
    let bytes = query.to_vec().expect("a small message");
    let address: SocketAddr = DNS.parse().expect("an address");
    let answer = within("pod1", || {
        if over_tcp {
            let mut stream = TcpStream::connect(address)?;
            write_framed(&mut stream, &bytes)?;
            return read_framed(&mut stream);
        }
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
        socket.connect(address)?;
        socket.send(&bytes)?;
        let mut answer = vec![0; 2048];
        let length = socket.recv(&mut answer)?;
        answer.truncate(length);
        Ok(answer)
    });
    let answer = Message::from_vec(&answer.expect("an answer")).expect("a message");
    assert_eq!(answer.metadata.id, query.metadata.id);
    if answer.metadata.response_code != ResponseCode::NoError {
        return answer.metadata.response_code.to_string();
    }
    answer.answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(" ")
}

fn health(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: n1\r\nConnection: close\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    text.lines().next().map(str::to_owned)
}

pub(crate) fn until(what: &str, mut reached: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    let wait = Wait::new(what, Duration::from_secs(10)).every(Duration::from_millis(1));
    while !reached() {
        wait.again_blocking("not yet").expect("it happens in time");
    }
    start.elapsed()
}

fn routes() -> String {
    let words = ["route", "show", "proto", "107"];
    let output = Command::new("ip").args(words).output().expect("ip starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn proxy_follows_api_and_works_without_it() {
    inside(|| {
        let world = World::new();
        // What ufw does.
        for rule in ["-A INPUT -i lo -j ACCEPT", "-P INPUT DROP", "-P FORWARD DROP"] {
            let set = Command::new("iptables-nft").args(rule.split(' ')).status();
            assert!(set.expect("iptables starts").success(), "{rule}");
        }
        // Another name server that has the port on all addresses of the node.
        let in_the_way = UdpSocket::bind("0.0.0.0:53").expect("a free port");
        let resolv_conf = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&resolv_conf, "nameserver 10.99.0.11\n").expect("a file");
        let api = api();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let _context = runtime.enter();
        let client = api.client();
        let options = Options {
            node_name: "n1".to_owned(),
            resolv_conf: resolv_conf.path().to_owned(),
            ..Options::default()
        };
        let tasks = Tasks::new();
        let service = Service::new(options, client.clone(), feed(client, &tasks));
        let group = tasks.clone();
        tasks.spawn(TaskKind::vital("netproxy"), async move { service.run(&group).await });

        let is_fine = |port| health(port).is_some_and(|line| line == "HTTP/1.1 200 OK");
        until("it is healthy", || is_fine(10256));
        until("the health check to succeed", || is_fine(32000));
        assert_eq!(tasks.failure(), None);
        assert_eq!(world.ask("pod1", "10.43.0.7:80").expect("an endpoint").pod, "pod2");
        assert!(routes().contains("10.42.1.0/24 via 10.99.0.12"), "{}", routes());
        drop(in_the_way);
        serve_example_org();
        serve_corp_example();
        until("names are answered", || within("pod1", || TcpStream::connect(DNS)).is_ok());
        for over_tcp in [false, true] {
            assert_eq!(resolve("web.default.svc.cluster.local.", over_tcp), "10.43.0.7");
            assert_eq!(resolve("nope.default.svc.cluster.local.", over_tcp), "Non-Existent Domain");
        }
        assert_eq!(resolve("example.org.", false), "192.0.2.80");
        assert_eq!(resolve("other.org.", false), "Non-Existent Domain");
        assert_eq!(resolve("db.corp.example.", false), "192.0.2.99");
        assert_eq!(resolve("n2.", false), "10.99.0.12");
        assert_eq!(resolve("far.default.svc.cluster.local.", false), "example.org. 192.0.2.80");
        let crowd = resolve("crowd.default.svc.cluster.local.", true);
        assert_eq!(crowd.split(' ').count(), 51, "{crowd}");
        let crowd = resolve("crowd.default.svc.cluster.local.", false);
        assert!((10..51).contains(&crowd.split(' ').count()), "{crowd}");

        until("the watch is open", || api.is_watched("endpointslices"));
        put(&api, "endpointslices", &slice("10.42.0.4"));
        let took = until("packets go to the new endpoint", || {
            world.ask("pod1", "10.43.0.7:80").is_ok_and(|answer| answer.pod == "pod3")
        });
        print_measurement(&format!("endpoint change to packet: {took:?}"));
        api.remove("/api/v1/nodes/n2");
        until("its route is gone", || routes().is_empty());

        runtime.block_on(tasks.stop());
        assert_eq!(health(10256), None);
        assert_eq!(world.ask("pod1", "10.43.0.7:80").expect("rules live on").pod, "pod3");
    });
}

#[test]
fn load_balancer_leaves_its_port_to_a_pod_with_host_port() {
    inside(|| {
        let world = World::new();
        let api = api();
        let balanced = json!({
            "metadata": {
                "namespace": "default", "name": "web",
                "annotations": {"kontiki.dev/load-balancer": "nodes"},
            },
            "spec": {"clusterIPs": ["10.43.0.7"], "ports": [{"port": 8085}], "type": "LoadBalancer"},
            "status": {"loadBalancer": {"ingress": [{"ip": "10.99.0.11"}]}},
        });
        put(&api, "services", &balanced);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let _context = runtime.enter();
        let options =
            Options { node_name: "n1".to_owned(), dns_addresses: Vec::new(), ..Options::default() };
        let tasks = Tasks::new();
        let service = Service::new(options, api.client(), feed(api.client(), &tasks));
        let group = tasks.clone();
        tasks.spawn(TaskKind::vital("netproxy"), async move { service.run(&group).await });

        let ask = || world.ask("outside", "10.99.0.11:8085").map(|answer| answer.pod);
        until("the load balancer answers", || ask().is_ok_and(|pod| pod == "pod2"));
        until("pods are watched", || api.is_watched("pods"));
        let mut pod = pod("edge", "10.42.0.4");
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 8085}]);
        put(&api, "pods", &pod);
        until("the pod has the port", || ask().is_err());
        api.remove("/api/v1/namespaces/default/pods/edge");
        until("the load balancer has it again", || ask().is_ok());
        runtime.block_on(tasks.stop());
    });
}

#[test]
fn client_stays_with_its_endpoint_when_the_proxy_restarts() {
    inside(|| {
        let world = World::new();
        let api = api();
        let sticky = json!({
            "metadata": {"namespace": "default", "name": "web"},
            "spec": {
                "clusterIPs": ["10.43.0.7"], "ports": [{"port": 80, "nodePort": 30080}],
                "sessionAffinity": "ClientIP",
            },
        });
        let mut endpoints = slice("10.42.0.2");
        endpoints["endpoints"] = ["10.42.0.2", "10.42.0.3", "10.42.0.4"]
            .iter()
            .map(|address| json!({"addresses": [address], "nodeName": "n1"}))
            .collect();
        put(&api, "services", &sticky);
        put(&api, "endpointslices", &endpoints);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let _context = runtime.enter();
        let ask = |from: &str, to: &str| world.ask(from, to).map(|answer| answer.pod).ok();
        let clients = [("outside", "10.99.0.11:30080"), ("node", "10.43.0.7:80")];
        let mut homes = None;
        for _ in 0..4 {
            let options = Options {
                node_name: "n1".to_owned(),
                dns_addresses: Vec::new(),
                ..Options::default()
            };
            let tasks = Tasks::new();
            let service = Service::new(options, api.client(), feed(api.client(), &tasks));
            let group = tasks.clone();
            tasks.spawn(TaskKind::vital("netproxy"), async move { service.run(&group).await });
            until("it is healthy", || health(10256).is_some_and(|line| line.ends_with("200 OK")));
            let found = clients.map(|(from, to)| ask(from, to).expect("there are endpoints"));
            assert_eq!(homes.get_or_insert(found.clone()), &found);
            runtime.block_on(tasks.stop());
        }
    });
}
