//! DNS queries while the node's own server does not run.

use std::{
    io::{self, Write},
    net::{IpAddr, TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    time::Duration,
};

use k8s_openapi::api::core::v1::Node;
use kontiki_api::Object;
use kontiki_netproxy::dns::fallback::Fallback;
use socket2::SockRef;

use crate::world::{World, inside, within};

const TIMEOUT: Duration = Duration::from_millis(300);

/// An address family of the cluster, with the address of its DNS server.
struct Network {
    dns: &'static str,
    from: &'static str,
}

const NETWORKS: [Network; 2] = [
    Network { dns: "10.43.0.10:53", from: "0.0.0.0:0" },
    Network { dns: "[fd43::a]:53", from: "[::]:0" },
];

/// The host in the outside world is node n2 here.
const SETUP: &str = "
set -e
ip addr add 10.43.0.10/32 dev lo; ip addr add fd43::a/128 dev lo nodad
ip -n outside addr add 10.43.0.10/32 dev lo; ip -n outside addr add fd43::a/128 dev lo nodad
ip route add 10.42.1.0/24 via 10.99.0.1; ip route add fd42:0:0:1::/64 via fd99::1
ip -n outside route add 10.42.0.0/24 via 10.99.0.11; ip -n outside route add fd42::/64 via fd99::11
";

fn write_rules(place: &str, node: &str) {
    let nodes = [("n1", "10.42.0.0/24", "fd42::/64"), ("n2", "10.42.1.0/24", "fd42:0:0:1::/64")];
    let nodes = nodes.map(|(name, v4, v6)| {
        Node::from_value(kontiki_json::json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "spec": {"podCIDRs": [v4, v6]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        }))
        .expect("a Node")
    });
    let pods = ["10.42.0.0/16", "fd42::/48"].map(|range| range.parse().expect("a range"));
    let servers: [IpAddr; 2] =
        ["10.43.0.10", "fd43::a"].map(|address| address.parse().expect("an address"));
    let rules = Fallback::new(&servers, &pods, &nodes.iter().collect::<Vec<_>>(), node).rules();
    let mut nft = match place {
        "node" => Command::new("nft"),
        other => {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", other, "nft"]);
            command
        }
    };
    let mut nft = nft.args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("nft starts");
    nft.stdin.take().expect("piped").write_all(rules.as_bytes()).expect("nft reads");
    assert!(nft.wait().expect("nft ends").success(), "{rules}");
}

/// A DNS server that answers with its name.
struct Server {
    name: &'static str,
    datagrams: UdpSocket,
    streams: TcpListener,
}

impl Server {
    fn start(name: &'static str, address: &str) -> Server {
        let (datagrams, streams) =
            within(name, || Ok((UdpSocket::bind(address)?, TcpListener::bind(address)?)))
                .expect("a free port");
        datagrams.set_read_timeout(Some(TIMEOUT)).expect("not zero");
        streams.set_nonblocking(true).expect("a socket");
        Server { name, datagrams, streams }
    }
}

/// Sends a query over UDP and one over TCP; returns which server answers each.
fn ask(client: &UdpSocket, dns: &str, servers: &[&Server]) -> io::Result<[String; 2]> {
    client.send(b"?")?;
    for server in servers {
        if let Ok((_, peer)) = server.datagrams.recv_from(&mut [0; 8]) {
            server.datagrams.send_to(server.name.as_bytes(), peer)?;
        }
    }
    let mut answer = [0; 16];
    let length = client.recv(&mut answer)?;
    let address = dns.parse().expect("an address");
    let _stream = within("pod1", || TcpStream::connect_timeout(&address, TIMEOUT))?;
    let accepted = servers.iter().find(|server| server.streams.accept().is_ok());
    let accepted = accepted.map(|server| server.name).unwrap_or_default();
    Ok([String::from_utf8_lossy(&answer[..length]).into_owned(), accepted.to_owned()])
}

#[test]
fn other_node_answers_while_own_dns_server_is_gone() {
    inside(|| {
        let _world = World::new();
        let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        write_rules("node", "n1");
        write_rules("outside", "n2");
        for Network { dns, from } in NETWORKS {
            let (mut own, other) = (Server::start("node", dns), Server::start("outside", dns));
            // One socket for all queries, as resolvers have it for their retries.
            let client = within("pod1", || {
                let socket = UdpSocket::bind(from)?;
                socket.connect(dns)?;
                socket.set_read_timeout(Some(TIMEOUT))?;
                Ok(socket)
            });
            let client = client.expect("a route");
            for _ in 0..3 {
                assert_eq!(ask(&client, dns, &[&own, &other]).unwrap(), ["node", "node"], "{dns}");
                drop(own);
                for _ in 0..3 {
                    assert_eq!(ask(&client, dns, &[&other]).unwrap(), ["outside", "outside"]);
                }
                own = Server::start("node", dns);
            }
            // A stopping server connects its socket to itself, so that it gets no new queries.
            own.datagrams.connect(dns).expect("it can connect to itself");
            let only = Server { streams: other.streams.try_clone().unwrap(), ..other };
            client.send(b"?").unwrap();
            assert!(own.datagrams.recv(&mut [0; 8]).is_err(), "{dns}");
            assert!(only.datagrams.recv(&mut [0; 8]).is_ok(), "{dns}");
            drop((own, only));
            let refused = ask(&client, dns, &[]).expect_err("no server is left");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused, "{dns}");
        }
    });
}

#[test]
fn a_host_port_of_another_program_gets_no_queries() {
    // Like `portmap`, this matches all local addresses, and is added after the node's rules.
    const HOST_PORT: &str = "nft -f - <<END
table inet foreign {
  chain ports {
    meta nfproto ipv4 meta l4proto { tcp, udp } th dport 53 dnat ip to 10.99.0.1
    meta nfproto ipv6 meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd99::1
  }
  chain pre { type nat hook prerouting priority -100; fib daddr type local jump ports; }
  chain out { type nat hook output priority -100; fib daddr type local jump ports; }
}
END";
    inside(|| {
        let _world = World::new();
        let run = |script| Command::new("bash").args(["-c", script]).status().unwrap().success();
        assert!(run(SETUP));
        write_rules("node", "n1");
        assert!(run(HOST_PORT));
        let _host_port = within("outside", || TcpListener::bind("[::]:53")).unwrap();
        let connect = |client, address: &str| {
            let address = address.parse().expect("an address");
            within(client, || TcpStream::connect_timeout(&address, 10 * TIMEOUT))
        };
        connect("pod1", "10.99.0.11:53").expect("the host port works at the node's address");
        for Network { dns, .. } in NETWORKS {
            let own = Server::start("node", dns);
            own.streams.set_nonblocking(false).unwrap();
            SockRef::from(&own.streams).set_read_timeout(Some(10 * TIMEOUT)).unwrap();
            for client in ["pod1", "node"] {
                let stream = connect(client, dns).expect("a server listens");
                let (_, peer) = own.streams.accept().expect("the node's server gets the query");
                assert_eq!(peer, stream.local_addr().unwrap(), "from {client} to {dns}");
            }
        }
    });
}

#[test]
fn only_pods_reach_the_address_for_other_nodes() {
    inside(|| {
        let _world = World::new();
        let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        write_rules("node", "n1");
        let own = Server::start("node", "10.43.0.10:53");
        let send = |from: &str| {
            within("outside", || {
                let socket = UdpSocket::bind(from)?;
                socket.send_to(b"?", "10.42.0.0:53")
            })
            .expect("a route");
            own.datagrams.recv_from(&mut [0; 8]).is_ok()
        };
        let add = "ip -n outside addr add 10.42.1.7/32 dev lo";
        assert!(Command::new("bash").args(["-c", add]).status().expect("bash").success());
        assert!(!send("10.99.0.1:0"), "a host outside the cluster");
        assert!(send("10.42.1.7:0"), "a pod of another node");
    });
}

#[test]
fn pods_reach_no_other_port_of_the_node_at_the_dns_address() {
    inside(|| {
        let _world = World::new();
        let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let _kubelet = within("node", || TcpListener::bind("[::]:10250")).expect("a free port");
        let reaches = |address: &str| {
            let address = address.parse().expect("an address");
            within("pod1", || TcpStream::connect_timeout(&address, 10 * TIMEOUT)).is_ok()
        };
        let at_dns = ["10.43.0.10:10250", "[fd43::a]:10250"];
        assert_eq!(at_dns.map(reaches), [true; 2], "without the rules");
        write_rules("node", "n1");
        assert_eq!(at_dns.map(reaches), [false; 2]);
        assert!(reaches("10.99.0.11:10250"), "the node's own address");
    });
}
