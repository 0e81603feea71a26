//! A node with pods in three namespaces, and their policies.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::{Object, ingress::PROXY_HOP_LIMIT};
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};
use kontiki_netproxy::{
    command,
    policy::{Cluster, PodInfo, Table},
};
use socket2::{Domain, Socket, Type};

use crate::world::{serve, within};

/// The pods; the first has the addresses 10.42.0.2 and fd42::2.
pub(crate) const PODS: [&str; 8] = ["x/a", "x/b", "x/c", "y/a", "y/b", "y/c", "z/a", "z/b"];
const PORTS: [u16; 2] = [80, 81];

/// How long an allowed flow may take.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a denied flow is tried.
const DENIED: Duration = Duration::from_millis(120);

const SETUP: &str = "
set -e
mount -t tmpfs none /run/netns 2>/dev/null || { mkdir -p /run/netns; mount -t tmpfs none /run/netns; }
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
ip link set lo up
";

/// Each pod has a veth of its own, as the plugin `ptp` makes them.
const CONNECT: &str = "
set -e
connect() { # NAME LAST: a pod with the addresses 10.42.0.LAST and fd42::LAST
  ip netns add $1; ip netns exec $1 sysctl -qw net.ipv6.conf.default.accept_dad=0
  ip link add veth$2 type veth peer name eth0 netns $1
  ip addr add 10.42.0.1/32 dev veth$2; ip addr add fd42::1/128 dev veth$2 nodad; ip link set veth$2 up
  ip -n $1 link set lo up; ip -n $1 addr add 10.42.0.$2/32 dev eth0
  ip -n $1 addr add fd42::$2/128 dev eth0 nodad; ip -n $1 link set eth0 up
  ip route add 10.42.0.$2/32 dev veth$2; ip route add fd42::$2/128 dev veth$2
  ip -n $1 route add 10.42.0.1 dev eth0; ip -n $1 route add default via 10.42.0.1
  ip -n $1 route add fd42::1 dev eth0; ip -n $1 route add default via fd42::1 dev eth0
}
";

pub(crate) struct PolicyWorld {
    pub(crate) cluster: Cluster,
    pub(crate) table: Table,
    labels: BTreeMap<&'static str, BTreeMap<String, String>>,
    runtime: tokio::runtime::Runtime,
}

pub(crate) fn place(pod: &str) -> String {
    pod.replace('/', "-")
}

pub(crate) fn address(pod: &str, is_v6: bool) -> IpAddr {
    let index = PODS.iter().position(|known| *known == pod).expect("a pod");
    let last = u8::try_from(index + 2).expect("few pods");
    if is_v6 {
        return [0xfd42, 0, 0, 0, 0, 0, 0, u16::from(last)].into();
    }
    [10, 42, 0, last].into()
}

/// Connects a place to the node as a pod with these last digits of its addresses.
pub(crate) fn connect(place: &str, last: usize) {
    run(&format!("{CONNECT}connect {place} {last}"));
    PORTS.iter().for_each(|port| serve(place, *port));
}

pub(crate) fn run(script: &str) {
    let output = Command::new("bash").args(["-c", script]).output().expect("bash starts");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

impl PolicyWorld {
    pub(crate) fn new() -> PolicyWorld {
        let connect =
            PODS.iter().zip(2..).map(|(pod, last)| format!("connect {} {last}", place(pod)));
        run(&format!("{SETUP}{CONNECT}{}", connect.collect::<Vec<_>>().join("\n")));
        let places = PODS.iter().map(|pod| place(pod)).chain(["node".to_owned()]);
        places.for_each(|place| PORTS.iter().for_each(|port| serve(&place, *port)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let mut world = PolicyWorld {
            cluster: Cluster::new("n1"),
            table: Table::new(),
            labels: BTreeMap::new(),
            runtime: runtime.expect("a runtime"),
        };
        let ranges = ["10.42.0.0/24", "fd42::/64"].map(|text| text.parse().expect("a range"));
        world.cluster.set_ranges(ranges.to_vec());
        for pod in PODS {
            world.set_pod(pod, true);
        }
        world.reset();
        world
    }

    /// Removes all policies and added labels.
    pub(crate) fn reset(&mut self) {
        for namespace in ["x", "y", "z"] {
            let labels = [("kubernetes.io/metadata.name", namespace)];
            self.labels.insert(namespace, labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
            self.set_namespace(namespace);
        }
        for pod in PODS {
            let name = pod.split_once('/').expect("a namespace").1;
            self.labels.insert(pod, [("pod".to_owned(), name.to_owned())].into());
            self.set_pod(pod, true);
        }
    }

    pub(crate) fn label(&mut self, of: &'static str, key: &str, value: &str) {
        self.labels.entry(of).or_default().insert(key.to_owned(), value.to_owned());
        if of.contains('/') {
            self.set_pod(of, true);
        } else {
            self.set_namespace(of);
        }
        self.commit();
    }

    fn set_namespace(&mut self, name: &str) {
        self.cluster.set_namespace(name, Some(&self.labels[name]));
    }

    /// Adds a pod, as its object shows it once it has an address, or removes it.
    pub(crate) fn set_pod(&mut self, pod: &'static str, exists: bool) {
        let (namespace, name) = pod.split_once('/').expect("a namespace");
        let port = |number: u16, protocol: &str| {
            let name = format!("serve-{number}-{}", protocol.to_lowercase());
            json!({"name": name, "containerPort": number, "protocol": protocol})
        };
        let ports = PORTS.map(|number| [port(number, "TCP"), port(number, "UDP")]).concat();
        let addresses = [address(pod, false), address(pod, true)];
        let object = PodInfo::from_value(json!({
            "metadata": {"namespace": namespace, "name": name, "labels": self.labels.get(pod)},
            "spec": {"nodeName": "n1", "containers": [{"ports": ports}]},
            "status": {"phase": "Running", "podIPs": addresses.map(|ip| json!({"ip": ip}))},
        }));
        let object = Arc::new(object.expect("a pod"));
        self.cluster.set_pod(&ObjectKey::new(namespace, name), exists.then_some(&object));
    }

    pub(crate) fn apply(&mut self, namespace: &str, name: &str, spec: &Value) {
        let policy = NetworkPolicy::from_value(json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"namespace": namespace, "name": name}, "spec": spec,
        }));
        let policy = policy.expect("a policy");
        self.cluster.set_policy(&ObjectKey::new(namespace, name), Some(&policy));
        self.commit();
    }

    pub(crate) fn remove(&mut self, namespace: &str, name: &str) {
        self.cluster.set_policy(&ObjectKey::new(namespace, name), None);
        self.commit();
    }

    /// Writes pending changes.
    pub(crate) fn commit(&mut self) {
        let text = self.table.change(&mut self.cluster);
        self.nft(&text);
    }

    pub(crate) fn nft(&self, text: &str) {
        let applied = self.runtime.block_on(command::run("nft", &["-f", "-"], text));
        applied.unwrap_or_else(|error| panic!("{error}\n{text}"));
    }
}

/// Whether a flow gets through. Denied ones are not tried for long.
pub(crate) fn reaches(from: &str, to: SocketAddr, is_udp: bool, expected: bool) -> bool {
    let patience = if expected { PATIENCE } else { DENIED };
    let attempt = || -> io::Result<()> {
        if !is_udp {
            return TcpStream::connect_timeout(&to, patience).map(drop);
        }
        let deadline = Instant::now() + patience;
        let socket = UdpSocket::bind(if to.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" })?;
        socket.set_read_timeout(Some(DENIED))?;
        loop {
            socket.send_to(b"\n", to)?;
            match socket.recv(&mut [0; 64]) {
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => {}
                Ok(_) => return Ok(()),
            }
        }
    };
    within(from, attempt).is_ok()
}

/// Whether a TCP connection of the node's proxy gets through.
pub(crate) fn proxy_reaches(to: SocketAddr, expected: bool) -> bool {
    open_with_hop_limit("node", to, PROXY_HOP_LIMIT, expected).is_ok()
}

/// Opens a TCP connection whose packets start with a hop limit.
pub(crate) fn open_with_hop_limit(
    from: &str,
    to: SocketAddr,
    limit: u32,
    expected: bool,
) -> io::Result<TcpStream> {
    within(from, || {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.set_ttl_v4(limit)?;
        if to.is_ipv6() {
            socket.set_unicast_hops_v6(limit)?;
        }
        socket.connect_timeout(&to.into(), if expected { PATIENCE } else { DENIED })?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(socket.into())
    })
}
