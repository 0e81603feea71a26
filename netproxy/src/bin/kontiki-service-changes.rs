//! What Services cost: the time from a changed object to the rules in the kernel, and the time of a
//! connection's first packet, by the number of Services.
//!
//! It needs root, and uses network namespaces of its own, which end with it. An argument can lower
//! the number of Services.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    process::{Command, ExitCode},
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::Service;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_feed::EndpointSlice;
use kontiki_json::{Value, json};
use kontiki_netproxy::{
    nftables::Netlink,
    observed::Observed,
    plan::{self, LocalNode},
    ruleset::{Networks, Table},
};

const INSIDE: &str = "KONTIKI_BENCH_INSIDE";
const NODE: &str = "n1";
const SERVICES: usize = 10_000;
/// The endpoints of each Service, all of which answer.
const ENDPOINTS: usize = 5;
/// The number of Services that clients use in the case with few active Services.
const FEW: usize = 10;
const CHANGES: usize = 600;
const ROUNDS: usize = 15;
const FLOWS_PER_ROUND: usize = 3_000;

const SETUP: &str = "
set -e
mount -t tmpfs none /run/netns 2>/dev/null || { mkdir -p /run/netns; mount -t tmpfs none /run/netns; }
sysctl -qw net.ipv4.ip_forward=1 net.netfilter.nf_conntrack_udp_timeout=1
ip link set lo up
for pod in client server; do
  ip netns add $pod; ip link add $pod type veth peer name eth0 netns $pod
  ip addr add 10.42.0.1/32 dev $pod; ip link set $pod up; ip -n $pod link set eth0 up
  ip -n $pod route add 10.42.0.1 dev eth0; ip -n $pod route add default via 10.42.0.1
done
ip -n client addr add 10.42.0.2/32 dev eth0; ip route add 10.42.0.2/32 dev client
for last in 3 4 5 6 7; do
  ip -n server addr add 10.42.0.$last/32 dev eth0; ip route add 10.42.0.$last/32 dev server
done
";

fn main() -> ExitCode {
    if std::env::var_os(INSIDE).is_none() {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        let program = std::env::current_exe().expect("this program has a file");
        unshare.arg(program).args(std::env::args().skip(1)).env(INSIDE, "1");
        let status = unshare.status().expect("unshare is installed");
        return if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let services = std::env::args().nth(1).map(|text| text.parse().expect("a number of Services"));
    let services = services.unwrap_or(SERVICES);
    let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    changes(services);
    first_packets(services);
    ExitCode::SUCCESS
}

#[expect(clippy::print_stdout, reason = "this is the result")]
fn report(row: &str, figures: &Value) {
    println!("{}", json!({"bench": "services", "row": row, "figures": figures.clone()}));
}

/// What the proxy has of its node: the objects, and the rules in the kernel.
struct Proxy {
    observed: Observed,
    table: Table,
    netlink: Netlink,
    runtime: tokio::runtime::Runtime,
}

impl Proxy {
    /// A proxy with the first `services` Services in the kernel.
    fn new(services: usize) -> Proxy {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let table = Table::new(Networks {
            has_plugin: false,
            pods: vec!["10.42.0.0/16".parse().expect("constant")],
        });
        let mut proxy = Proxy {
            observed: Observed::new(NODE),
            table,
            netlink: Netlink::default(),
            runtime: runtime.expect("a runtime"),
        };
        for number in 0..services {
            proxy.observed.set_service(&key(number), Some(&Arc::new(service(number))));
            let slice = Arc::new(slice(number, ENDPOINTS));
            proxy.observed.set_slice(None, Some(&slice));
        }
        proxy.write();
        proxy
    }

    fn write(&mut self) {
        let pending = self.observed.take_pending();
        let changes = {
            let state = self.observed.read();
            let (addresses, listening) = ([], Default::default());
            let here =
                LocalNode { name: NODE, zone: None, addresses: &addresses, listening: &listening };
            let services = pending.services.iter().map(|key| {
                let service = state.service(key).expect("no Service is removed");
                (key.clone(), plan::routes(service, &state.slices(key), here))
            });
            let local: Vec<IpAddr> = state.local_endpoints().collect();
            self.table.change(services.collect::<Vec<_>>(), &local, &[], &[])
        };
        let written = self.runtime.block_on(changes.transaction.commit(&mut self.netlink));
        written.unwrap_or_else(|error| panic!("{error}"));
    }
}

fn key(number: usize) -> ObjectKey {
    ObjectKey::new("default", format!("service-{number}"))
}

fn address(number: usize) -> IpAddr {
    let octet = |value: usize| u8::try_from(value % 250 + 1).expect("at most 250");
    [10, 43, octet(number / 250), octet(number)].into()
}

fn service(number: usize) -> Service {
    let service = Service::from_value(json!({
        "metadata": {"namespace": "default", "name": key(number).name},
        "spec": {"clusterIPs": [address(number)], "ports": [{"port": 80, "protocol": "UDP"}]},
    }));
    service.expect("a Service")
}

fn slice(number: usize, endpoints: usize) -> EndpointSlice {
    let endpoint =
        |index| json!({"addresses": [format!("10.42.0.{}", index + 3)], "nodeName": NODE});
    let slice = EndpointSlice::from_value(json!({
        "metadata": {
            "namespace": "default", "name": key(number).name,
            "labels": {"kubernetes.io/service-name": key(number).name},
        },
        "addressType": "IPv4", "ports": [{"name": "", "port": 80, "protocol": "UDP"}],
        "endpoints": (0..endpoints).map(endpoint).collect::<Vec<_>>(),
    }));
    slice.expect("an EndpointSlice")
}

/// Measures changes, each from the observed object to the end of its transaction.
fn changes(services: usize) {
    let start = Instant::now();
    let mut proxy = Proxy::new(services);
    report("all", &json!({"s": start.elapsed().as_secs_f64()}));
    let mut times: Vec<Duration> = (0..CHANGES)
        .map(|change| {
            // Each Service loses an endpoint, and gets it back.
            let number = change / 2 * 7 % services;
            let (less, all) = (slice(number, ENDPOINTS - 1), slice(number, ENDPOINTS));
            let (old, new) = if change % 2 == 0 { (all, less) } else { (less, all) };
            let start = Instant::now();
            proxy.observed.set_slice(Some(&old), Some(&Arc::new(new)));
            proxy.write();
            start.elapsed()
        })
        .collect();
    times.sort_unstable();
    let at = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1000.0;
    report("endpoint", &json!({"p50_ms": at(50), "p99_ms": at(99)}));
}

/// Measures the first packet of flows: the time to send it, in which it passes all rules and reaches
/// the endpoint. The numbers of Services take turns.
fn first_packets(services: usize) {
    for last in 3..8 {
        let address = SocketAddr::from(([10, 42, 0, last], 80));
        let socket = within("server", || UdpSocket::bind(address)).expect("a free port");
        std::thread::spawn(move || {
            let mut buffer = [0; 8];
            while let Ok((length, peer)) = socket.recv_from(&mut buffer) {
                let _ = socket.send_to(&buffer[..length], peer);
            }
        });
    }
    let counts = [FEW, 100, 1_000, services].into_iter().filter(|count| *count <= services);
    let mut times: BTreeMap<usize, [Vec<Duration>; 2]> =
        counts.map(|count| (count, Default::default())).collect();
    for _ in 0..ROUNDS {
        for (count, times) in &mut times {
            let _proxy = Proxy::new(*count);
            for (clients_use, times) in [FEW, *count].into_iter().zip(times) {
                let asked = within("client", || ask(clients_use));
                let mut round = asked.expect("every Service answers");
                round.sort_unstable();
                times.push(round[round.len() / 2]);
            }
        }
    }
    for (count, times) in times {
        // Other programs only add to the time, so the shortest round counts.
        let [few, all] = times.map(|rounds| rounds.into_iter().min().unwrap_or_default());
        let (few, all) = (few.as_secs_f64() * 1e6, all.as_secs_f64() * 1e6);
        report(&format!("packet_{count}"), &json!({"few_used_us": few, "all_used_us": all}));
    }
}

/// Sends one packet on each of many new flows, to the first `services` Services in turn.
fn ask(services: usize) -> io::Result<Vec<Duration>> {
    let ask = |flow| {
        let socket = UdpSocket::bind("10.42.0.2:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.connect(SocketAddr::new(address(flow * 7 % services), 80))?;
        let start = Instant::now();
        socket.send(b"x")?;
        let took = start.elapsed();
        socket.recv(&mut [0; 8])?;
        Ok(took)
    };
    (0..FLOWS_PER_ROUND).map(ask).collect()
}

/// Runs `work` on a thread in the network of a pod.
fn within<T: Send>(place: &str, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let file = std::fs::File::open(format!("/run/netns/{place}"))?;
            #[expect(unsafe_code, reason = "a system call on the calling thread alone")]
            let entered = unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) };
            if entered == 0 { work() } else { Err(io::Error::last_os_error()) }
        });
        thread.join().expect("no thread panics")
    })
}
