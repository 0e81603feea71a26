//! Host ports, with real packets.

use std::{
    fs,
    io::{BufRead, BufReader, ErrorKind, Write},
    net::SocketAddr,
    time::Duration,
};

use k8s_openapi::api::core::v1::ContainerPort;
use kontiki_netproxy::{copy_ports::CopyPorts, host_ports::HostPorts};
use socket2::{Domain, Socket, Type};
use tokio::runtime::Runtime;

use crate::world::{World, inside, nft, shell};

struct Node(HostPorts, Runtime);

impl Node {
    fn start() -> Node {
        let ports = HostPorts::new(vec![[10, 99, 0, 11].into()], vec![[10, 43, 0, 10].into()]);
        Node(ports, Runtime::new().expect("a runtime"))
    }

    /// Maps host port 30080 to pods. Each entry is a pod's number, a protocol and a `hostIP`.
    fn set(&self, ports: &[(u8, &str, &str)]) {
        let ports = ports.iter().flat_map(|(pod, protocol, host_ip)| {
            let port = ContainerPort {
                container_port: 8080,
                host_port: Some(30080),
                host_ip: Some((*host_ip).to_owned()),
                protocol: Some((*protocol).to_owned()),
                name: None,
            };
            let address = |prefix| format!("{prefix}{}", pod + 1).parse().expect("an address");
            ["10.42.0.", "fd42::"].map(|prefix| (address(prefix), port.clone()))
        });
        self.1.block_on(self.0.set(&ports.collect::<Vec<_>>())).expect("nft takes the rules");
    }
}

#[test]
fn port_is_on_all_addresses_of_the_node() {
    inside(|| {
        let mut world = World::new();
        let node = Node::start();
        shell("ip address add 10.43.0.10/32 dev lo");
        node.set(&[(1, "TCP", ""), (2, "TCP", "::"), (3, "SCTP", "")]);
        assert!(nft("list ruleset").contains("132 . 30080 : 10.42.0.4 . 8080"));
        for (from, to, source) in [
            ("outside", "10.99.0.11", "10.99.0.1"),
            ("outside", "[fd99::11]", "fd99::1"),
            ("node", "10.99.0.11", "10.99.0.11"),
            ("node", "[fd99::11]", "fd99::11"),
            ("node", "127.0.0.1", "10.42.0.1"),
            ("pod2", "10.99.0.11", "10.42.0.3"),
            ("pod1", "10.99.0.11", "10.42.0.1"),
            ("pod1", "[fd99::11]", "fd42::1"),
        ] {
            let response = world.ask(from, &format!("{to}:30080"));
            let response = response.unwrap_or_else(|error| panic!("{from} to {to}: {error}"));
            assert_eq!((&*response.pod, &*response.source), ("pod1", source), "{from} to {to}");
        }
        for (from, to) in [("node", "[::1]"), ("node", "10.99.0.1"), ("pod2", "10.43.0.10")] {
            let error = world.ask(from, &format!("{to}:30080")).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{from} to {to}");
        }
        let mut open = world.connect("outside", crate::NODE_PORT).unwrap();
        Node::start().set(&[(1, "TCP", "")]);
        assert_eq!(open.ask().unwrap().pod, "pod1", "connections outlive a restart");
        world.apply("web", crate::WEB, &["10.42.0.3"]);
        assert_eq!(world.ask("outside", crate::NODE_PORT).unwrap().pod, "pod2");
        Node::start().set(&[]);
        assert!(!nft("list tables").contains("host-ports"));
    });
}

/// The requests of Kubernetes' conformance test.
#[test]
fn pods_share_a_port_by_address_and_protocol() {
    inside(|| {
        let world = World::new();
        let node = Node::start();
        for (loopback, own) in [("::1", "fd99::11"), ("127.0.0.1", "10.99.0.11")] {
            node.set(&[(1, "TCP", loopback), (2, "TCP", own), (3, "UDP", own)]);
            for (to, pod) in [(loopback, "pod1"), (own, "pod2")] {
                let to = SocketAddr::new(to.parse().unwrap(), 30080);
                let mut socket = Socket::new(Domain::for_address(to), Type::STREAM, None).unwrap();
                socket.bind(&SocketAddr::new(own.parse().unwrap(), 0).into()).unwrap();
                socket.connect_timeout(&to.into(), Duration::from_secs(5)).unwrap();
                socket.write_all(b"\n").unwrap();
                let line = BufReader::new(socket).lines().next().unwrap().unwrap();
                assert_eq!(line, format!("{pod} {own}"));
            }
        }
        assert_eq!(world.open_flow("node", crate::NODE_PORT).ask().unwrap().pod, "pod3");
    });
}

#[test]
fn loopback_addresses_stay_private() {
    inside(|| {
        let world = World::new();
        let node = Node::start();
        let routed = || {
            let path = |link| format!("/proc/sys/net/ipv4/conf/{link}/route_localnet");
            let mut links = vec!["all", "eth0", "v1", "v2", "v3"];
            links.retain(|link| fs::read_to_string(path(*link)).unwrap() == "1\n");
            links
        };
        // The last pod has ended, and has no link.
        node.set(&[(1, "UDP", "127.0.0.1"), (2, "UDP", "10.99.0.11"), (7, "TCP", "")]);
        assert_eq!(routed(), ["v1"]);
        for (place, gateway) in [("pod1", "10.42.0.1"), ("outside", "10.99.0.11")] {
            shell(&format!(
                "ip -n {place} address del 127.0.0.1/8 dev lo
                 ip netns exec {place} sysctl -qw net.ipv4.conf.eth0.route_localnet=1
                 ip -n {place} route add 127.0.0.1 via {gateway}"
            ));
        }
        let ask = |from, to| world.open_flow(from, to).ask().map(|response| response.pod).ok();
        assert_eq!(ask("node", "127.0.0.1:30080").unwrap(), "pod1");
        assert_eq!(
            [ask("pod1", "127.0.0.1:8080"), ask("outside", "127.0.0.1:30080")],
            [None, None]
        );
        nft("flush chain inet kontiki-host-ports guard");
        assert_eq!(ask("pod1", "127.0.0.1:8080").unwrap(), "node", "it was the guard that dropped");
        node.set(&[]);
        assert!(routed().is_empty());
    });
}

#[test]
fn udp_client_follows_the_port() {
    inside(|| {
        let mut world = World::new();
        let node = Node::start();
        // With these rules the kernel tracks the flow before a pod has the port.
        world.apply("web", crate::WEB, &["10.42.0.3"]);
        let flow = world.open_flow("outside", crate::NODE_PORT);
        assert!(flow.ask().is_err());
        let restarted = Node::start();
        for (node, pod) in [(&node, 1), (&node, 2), (&restarted, 3)] {
            node.set(&[(pod, "UDP", "")]);
            assert_eq!(flow.ask().unwrap().pod, format!("pod{pod}"));
        }
        restarted.set(&[]);
        assert!(flow.ask().is_err());
    });
}

#[test]
fn pod_gets_no_port_of_copies_on_a_node_that_has_one() {
    inside(|| {
        let world = World::new();
        let Node(ports, runtime) = Node::start();
        let port =
            ContainerPort { container_port: 8080, host_port: Some(23700), ..Default::default() };
        let both = ["10.42.0.2", "fd42::2"].map(|pod| (pod.parse().unwrap(), port.clone()));
        runtime.block_on(ports.set(&both)).unwrap();
        let targets = ["10.99.0.11:23700", "[fd99::11]:23700"];
        assert!(targets.iter().all(|to| world.ask("outside", to).is_ok()));
        runtime.block_on(CopyPorts::default().reserve()).unwrap();
        for to in targets {
            assert_eq!(world.ask("outside", to).unwrap_err().kind(), ErrorKind::ConnectionRefused);
            assert_eq!(world.ask("node", to).unwrap().pod, "pod1", "programs are not affected");
        }
    });
}
