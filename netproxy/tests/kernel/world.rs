//! A node with three pods and an outside world, in namespaces that end with the process.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsRawFd,
    process::Command,
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::Service;
use kontiki_api::typed::Object;
use kontiki_client::ObjectKey;
use kontiki_feed::EndpointSlice;
use kontiki_netproxy::{
    conntrack,
    firewall::Firewall,
    lost_servers::LostServers,
    nftables::Netlink,
    plan,
    ruleset::{Affinities, Changes, Networks, Table},
};

const INSIDE: &str = "KONTIKI_TEST_INSIDE";
const TIMEOUT: Duration = Duration::from_secs(2);
const PORT: u16 = 8080;

/// Runs `body` in fresh network, mount and process namespaces: this test binary is run again there
/// for this one test.
pub(crate) fn inside(body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        hide_name_files();
        return body();
    }
    let thread = std::thread::current();
    let test = thread.name().expect("libtest names the thread after its test");
    let output = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(std::env::current_exe().expect("a test knows its own file"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("unshare starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "inside (needs root):\n{text}\n{errors}");
    // The output is checked, because libtest also succeeds if the name matches no test.
    assert!(text.contains("test result: ok. 1 passed;"), "{test} has not run inside:\n{text}");
    print_measurement(&text);
}

/// Empties the files in which `nft` looks up names of protocols and ports. Minimal hosts lack them.
fn hide_name_files() {
    for file in ["/etc/protocols", "/etc/services"] {
        if std::path::Path::new(file).exists() {
            let status = Command::new("mount").args(["--bind", "/dev/null", file]).status();
            assert!(status.expect("mount starts").success(), "cannot hide {file}");
        }
    }
}

/// Prints a measurement.
#[expect(clippy::print_stdout, reason = "libtest keeps it unless it is asked for")]
pub(crate) fn print_measurement(text: &str) {
    println!("{text}");
}

/// The pod that responded, and the client address that it saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) pod: String,
    pub(crate) source: String,
}

impl Response {
    fn parse(line: &str) -> io::Result<Response> {
        let (pod, source) = line.trim().split_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Response { pod: pod.to_owned(), source: source.to_owned() })
    }
}

/// The node, its pods, and its rules.
pub(crate) struct World {
    table: Table,
    objects: Vec<(String, String, Vec<String>)>,
    runtime: tokio::runtime::Runtime,
    /// How many transactions were sent over netlink; `None` leaves all to `nft`.
    pub(crate) batches: Option<usize>,
}

/// The node is in the namespace of this process. Pods and the outside have named namespaces below a
/// private `/run/netns`. `accept_dad=0` makes link-local addresses usable at once. Duplicate
/// address detection would otherwise block neighbour discovery for a second or two.
const SETUP: &str = "
set -e
mount -t tmpfs none /run/netns 2>/dev/null || { mkdir -p /run/netns; mount -t tmpfs none /run/netns; }
no_dad=\"net.ipv6.conf.all.accept_dad=0 net.ipv6.conf.default.accept_dad=0\"
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 $no_dad
# No other host can have these addresses; waiting to find out would make the first packet late.
dad='net.ipv6.conf.all.accept_dad=0 net.ipv6.conf.default.accept_dad=0'
sysctl -qw $dad
ip link set lo up
for i in 1 2 3; do
  ip netns add pod$i; ip netns exec pod$i sysctl -qw $dad; a=$((i + 1))
  ip link add v$i type veth peer name eth0 netns pod$i
  ip addr add 10.42.0.1/32 dev v$i; ip addr add fd42::1/128 dev v$i nodad; ip link set v$i up
  ip -n pod$i link set lo up; ip -n pod$i addr add 10.42.0.$a/32 dev eth0
  ip -n pod$i addr add fd42::$a/128 dev eth0 nodad; ip -n pod$i link set eth0 up
  ip route add 10.42.0.$a/32 dev v$i; ip route add fd42::$a/128 dev v$i
  ip -n pod$i route add 10.42.0.1 dev eth0; ip -n pod$i route add default via 10.42.0.1
  ip -n pod$i route add fd42::1 dev eth0; ip -n pod$i route add default via fd42::1 dev eth0
done
ip netns add outside; ip netns exec outside sysctl -qw $dad
ip link add eth0 type veth peer name eth0 netns outside
ip addr add 10.99.0.11/24 dev eth0; ip addr add fd99::11/64 dev eth0 nodad; ip link set eth0 up
ip -n outside link set lo up; ip -n outside addr add 10.99.0.1/24 dev eth0
ip -n outside addr add fd99::1/64 dev eth0 nodad; ip -n outside link set eth0 up
ip route add default via 10.99.0.1; ip route add default via fd99::1
ip -n outside route add 192.0.2.8 via 10.99.0.11
ip -n outside route add 10.43.0.0/16 via 10.99.0.11; ip -n outside route add fd43::/112 via fd99::11
";

impl World {
    pub(crate) fn new() -> World {
        let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        for place in ["pod1", "pod2", "pod3", "outside", "node"] {
            serve(place, PORT);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        World { table: new_table(), objects: Vec::new(), runtime, batches: Some(0) }
    }

    /// Puts a service with these endpoints (`address` or `address@node`) into the kernel.
    pub(crate) fn apply(&mut self, name: &str, spec: &str, endpoints: &[&str]) {
        let endpoints: Vec<String> = endpoints.iter().map(|text| (*text).to_owned()).collect();
        self.objects.retain(|(known, ..)| known != name);
        self.objects.push((name.to_owned(), spec.to_owned(), endpoints.clone()));
        let routes = routes(name, spec, &endpoints);
        let changes = self.change(vec![(key(name), routes)]);
        self.commit(changes);
    }

    fn change(&mut self, services: Vec<(ObjectKey, Vec<plan::Route>)>) -> Changes {
        let hairpins: Vec<IpAddr> = (2..5_u8)
            .flat_map(|last| {
                [
                    IpAddr::from([10, 42, 0, last]),
                    IpAddr::from([0xfd42, 0, 0, 0, 0, 0, 0, u16::from(last)]),
                ]
            })
            .collect();
        let nodes = ["10.99.0.11", "fd99::11"].map(|text| text.parse().expect("an address"));
        let balancers = ["10.99.0.50", "fd99::50"].map(|text| text.parse().expect("an address"));
        self.table.change(services, &hairpins, &nodes, &balancers)
    }

    pub(crate) fn apply_many(&mut self, count: u32) {
        let services = (0..count).map(|n| {
            let (high, low) = (n / 250 + 1, n % 250 + 1);
            let spec =
                format!(r#"{{"clusterIPs": ["10.43.{high}.{low}"], "ports": [{{"port": 80}}]}}"#);
            let endpoints = ["10.42.0.2", "10.42.0.3", "10.42.0.4"].map(str::to_owned);
            let name = format!("many-{n}");
            (key(&name), routes(&name, &spec, &endpoints))
        });
        let services: Vec<_> = services.collect();
        let changes = self.table.change(services, &[], &[], &[]);
        self.commit(changes);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.objects.retain(|(known, ..)| known != name);
        let changes = self.table.change([(key(name), Vec::new())], &[], &[], &[]);
        self.commit(changes);
    }

    /// Simulates a restart of the proxy, which replaces the existing table.
    pub(crate) fn restart(&mut self) {
        let affinities = self.runtime.block_on(Affinities::read()).expect("nft lists the table");
        self.table = new_table().restoring(affinities);
        let routes = |(name, spec, endpoints): &(String, String, Vec<String>)| {
            (key(name), routes(name, spec, endpoints))
        };
        let services: Vec<_> = self.objects.iter().map(routes).collect();
        let changes = self.change(services);
        self.commit(changes);
        self.delete_stale_flows();
    }

    /// Looks for flows and unanswered connections to removed endpoints.
    pub(crate) fn delete_stale_flows(&self) {
        for endpoints in [self.table.udp_endpoints(), self.table.tcp_endpoints()] {
            self.runtime.block_on(async {
                let stale = conntrack::find_stale(&endpoints, &[[10, 99, 0, 11].into()]).await;
                conntrack::delete(stale.expect("the kernel tracks connections"))
                    .await
                    .expect("it works");
            });
        }
    }

    pub(crate) fn lose_server(&self, service: &str, server: &str) {
        let addresses = |text: &str| vec![text.parse().expect("an address")];
        let lost = LostServers { service: addresses(service), servers: addresses(server) };
        self.runtime.block_on(lost.disconnect()).expect("the kernel tracks connections");
    }

    /// Removes endpoints while the proxy does not run.
    pub(crate) fn miss(&mut self, name: &str, endpoints: &[&str]) {
        let object = self.objects.iter_mut().find(|(known, ..)| known == name);
        let endpoints = endpoints.iter().map(|text| (*text).to_owned()).collect();
        object.expect("it was applied").2 = endpoints;
    }

    fn commit(&mut self, mut changes: Changes) {
        match &mut self.batches {
            Some(count) => *count += usize::from(changes.transaction.batch.is_some()),
            None => changes.transaction.batch = None,
        }
        self.runtime.block_on(async {
            let text = changes.transaction.text.clone();
            let committed = changes.transaction.commit(&mut Netlink::default()).await;
            committed.unwrap_or_else(|error| panic!("{error:?}\n{text}"));
            conntrack::delete(changes.stale_flows).await.expect("the kernel tracks connections");
        });
    }

    /// Updates the host's firewall as the proxy does periodically.
    pub(crate) fn check_firewall(&self) {
        let pods = ["10.42.0.0/16", "fd42::/64"].map(|range| range.parse().expect("a range"));
        self.runtime.block_on(Firewall::new(pods.to_vec(), Vec::new()).check());
    }

    /// One request on a connection of its own.
    pub(crate) fn ask(&self, from: &str, to: &str) -> io::Result<Response> {
        self.connect(from, to)?.ask()
    }

    pub(crate) fn ask_many(&self, from: &str, to: &str, count: usize) -> Vec<Response> {
        let ask = |_| self.ask(from, to).unwrap_or_else(|error| panic!("{from} to {to}: {error}"));
        (0..count).map(ask).collect()
    }

    pub(crate) fn connect(&self, from: &str, to: &str) -> io::Result<Connection> {
        Connection::open(from, to)
    }

    /// A UDP socket that sends to one address only.
    pub(crate) fn open_flow(&self, from: &str, to: &str) -> Flow {
        let address: SocketAddr = to.parse().expect("an address and a port");
        let socket = within(from, || {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            Ok((socket, address))
        });
        let (socket, address) = socket.expect("a socket");
        Flow(socket, address)
    }
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(from: &str, to: &str) -> io::Result<Connection> {
        let address: SocketAddr = to.parse().expect("an address and a port");
        let stream = within(from, || TcpStream::connect_timeout(&address, TIMEOUT))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Connection(BufReader::new(stream)))
    }

    pub(crate) fn ask(&mut self) -> io::Result<Response> {
        self.0.get_mut().write_all(b"\n")?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Response::parse(&line)
    }
}

pub(crate) struct Flow(UdpSocket, SocketAddr);

impl Flow {
    pub(crate) fn ask(&self) -> io::Result<Response> {
        self.0.send_to(b"\n", self.1)?;
        let mut buffer = [0; 128];
        let (length, _) = self.0.recv_from(&mut buffer)?;
        Response::parse(&String::from_utf8_lossy(&buffer[..length]))
    }
}

fn new_table() -> Table {
    let range = |text: &str| text.parse().expect("a range");
    Table::new(Networks {
        has_plugin: false,
        pods: vec![range("10.42.0.0/16"), range("fd42::/64")],
    })
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

fn routes(name: &str, spec: &str, endpoints: &[String]) -> Vec<plan::Route> {
    let spec: kontiki_json::Value = serde_json::from_str(spec).expect("a spec in JSON");
    let port = &spec["ports"][0];
    let protocol = port["protocol"].as_str().unwrap_or("TCP").to_owned();
    // If `loadBalancerIP` is a node's address, the load balancer uses the nodes' addresses.
    let from = if spec["loadBalancerIP"] == "10.99.0.11" { "nodes" } else { "pool" };
    let annotations = kontiki_json::json!({ "kontiki.dev/load-balancer": from });
    let service = Service::from_value(kontiki_json::json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "default", "name": name, "annotations": annotations},
        "spec": spec,
        // The load balancer assigns the requested address.
        "status": {"loadBalancer": {"ingress": [{"ip": spec["loadBalancerIP"]}]}},
    }));
    let is_v6 = endpoints.iter().any(|endpoint| endpoint.contains(':'));
    let endpoint = |text: &String| {
        let (address, node) = text.split_once('@').unwrap_or((text, "n1"));
        kontiki_json::json!({"addresses": [address], "nodeName": node, "conditions": {"ready": true}})
    };
    let slice = EndpointSlice::from_value(kontiki_json::json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {},
        "addressType": if is_v6 { "IPv6" } else { "IPv4" },
        "ports": [{"name": "", "port": PORT, "protocol": protocol}],
        "endpoints": endpoints.iter().map(endpoint).collect::<Vec<_>>(),
    }));
    let slices = [Arc::new(slice.expect("an EndpointSlice"))];
    let listening = [(plan::Protocol::Tcp, PORT)].into();
    let addresses = &[[10, 99, 0, 11].into()];
    let here = plan::LocalNode { name: "n1", zone: None, addresses, listening: &listening };
    plan::routes(&service.expect("a Service"), &slices, here)
}

/// Runs `work` on a thread that is in the network of `place`.
pub(crate) fn within<T: Send>(
    place: &str,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            enter(place);
            work()
        });
        thread.join().expect("no test thread panics")
    })
}

/// Moves the calling thread into the network of `place`.
pub(crate) fn enter(place: &str) {
    if place == "node" {
        return;
    }
    let file = std::fs::File::open(format!("/run/netns/{place}")).expect("a namespace");
    #[expect(unsafe_code, reason = "a system call on the calling thread alone")]
    let entered = unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) };
    assert_eq!(entered, 0, "cannot enter {place}");
}

/// Servers in `place` that return their name and the client's address.
pub(crate) fn serve(place: &str, port: u16) {
    let (listener, socket) =
        within(place, || Ok((TcpListener::bind(("::", port))?, UdpSocket::bind(("::", port))?)))
            .expect("free ports");
    let source = |address: SocketAddr| match address.ip() {
        IpAddr::V6(address) => address.to_ipv4_mapped().map_or(address.into(), IpAddr::from),
        address @ IpAddr::V4(_) => address,
    };
    let name = place.to_owned();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let name = name.clone();
            std::thread::spawn(move || {
                let mut stream = stream;
                let peer = source(stream.peer_addr().expect("a peer"));
                while stream.read(&mut [0; 1]).is_ok_and(|count| count == 1) {
                    let _ = stream.write_all(format!("{name} {peer}\n").as_bytes());
                }
            });
        }
    });
    let name = place.to_owned();
    std::thread::spawn(move || {
        let mut buffer = [0; 16];
        while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(format!("{name} {}\n", source(peer)).as_bytes(), peer);
        }
    });
}

/// Runs `nft`, and returns what it prints.
pub(crate) fn nft(command: &str) -> String {
    let output = Command::new("nft").arg(command).output().expect("nft starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a script, which must succeed, and returns its output.
pub(crate) fn shell(script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).output().expect("bash starts");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
