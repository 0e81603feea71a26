//! The rules in a real kernel: a node, three pods and the outside world, real packets.
//!
//! Each test runs in its own namespaces, which end with the process, so no cleanup is needed.

mod announce;
mod cases;
mod conntrack;
mod dns_fallback;
mod firewall;
mod host_ports;
mod netlink;
mod node;
mod pod_network;
mod policies;
mod policy_world;
mod probes;
mod proxy_peer;
mod routes;
mod wireguard;
mod world;

use std::time::{Duration, Instant};

use kontiki_heartbeat::probe::Prober;
use kontiki_testkit::eventually_blocking;
use socket2::{Domain, Socket, Type};
use world::{Response, World, inside, print_measurement};

const WEB: &str = r#"{"clusterIPs": ["10.43.0.1"], "ports": [{"port": 80, "nodePort": 30080}]}"#;
const CLUSTER_IP: &str = "10.43.0.1:80";
const NODE_PORT: &str = "10.99.0.11:30080";

fn pods(answers: &[Response]) -> Vec<&str> {
    let mut pods: Vec<&str> = answers.iter().map(|answer| answer.pod.as_str()).collect();
    pods.sort_unstable();
    pods.dedup();
    pods
}

fn sources(answers: &[Response]) -> Vec<&str> {
    let mut sources: Vec<&str> = answers.iter().map(|answer| answer.source.as_str()).collect();
    sources.sort_unstable();
    sources.dedup();
    sources
}

#[test]
fn cluster_ip_balances_over_all_endpoints() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.2", "10.42.0.3", "10.42.0.4"]);
        // Endpoints see the addresses of pods and of the node. External clients are masqueraded.
        for (from, source) in
            [("pod1", "10.42.0.2"), ("node", "10.99.0.11"), ("outside", "10.42.0.1")]
        {
            let answers = world.ask_many(from, CLUSTER_IP, 40);
            assert_eq!(pods(&answers), ["pod1", "pod2", "pod3"], "from {from}");
            let others: Vec<_> = answers.into_iter().filter(|a| a.pod != "pod1").collect();
            assert_eq!(sources(&others), [source], "from {from}");
        }
        world.apply("web", WEB, &["10.42.0.3"]);
        assert_eq!(pods(&world.ask_many("pod1", CLUSTER_IP, 20)), ["pod2"]);
    });
}

#[test]
fn only_a_node_without_rules_answers_canaries() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &[]);
        let node = ["10.99.0.11".parse().unwrap()];
        let is_answered = |mut prober: Prober, rounds| {
            (0..rounds).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                !prober.round(&node, Instant::now()).is_empty()
            })
        };
        assert!(is_answered(Prober::open(), 1000));
        assert!(!is_answered(Prober::open_for_canaries(), 5));
        world::nft("flush ruleset");
        assert!(is_answered(Prober::open_for_canaries(), 1000));
    });
}

#[test]
fn node_port_is_reachable_from_everywhere() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.3", "10.42.0.4"]);
        for from in ["outside", "node", "pod1"] {
            let answers = world.ask_many(from, NODE_PORT, 30);
            assert_eq!(pods(&answers), ["pod2", "pod3"], "from {from}");
        }
        assert_eq!(sources(&world.ask_many("outside", NODE_PORT, 5)), ["10.42.0.1"]);
    });
}

#[test]
fn local_traffic_policy_preserves_client_address() {
    inside(|| {
        let mut world = World::new();
        let local = WEB.replacen('{', r#"{"externalTrafficPolicy": "Local", "#, 1);
        world.apply("web", &local, &["10.42.0.3", "10.42.0.4@elsewhere"]);
        let answers = world.ask_many("outside", NODE_PORT, 20);
        assert_eq!((pods(&answers), sources(&answers)), (vec!["pod2"], vec!["10.99.0.1"]));
        assert_eq!(pods(&world.ask_many("pod1", NODE_PORT, 30)), ["pod2", "pod3"]);
        world.apply("web", &local, &["10.42.0.4@elsewhere"]);
        let refused = world.ask("outside", NODE_PORT).expect_err("no endpoint here");
        assert_eq!(refused.kind(), std::io::ErrorKind::TimedOut, "others may still have one");
        for from in ["pod1", "node"] {
            assert_eq!(pods(&world.ask_many(from, NODE_PORT, 5)), ["pod3"], "from {from}");
        }
    });
}

#[test]
fn service_without_endpoints_rejects_connections() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &[]);
        for (from, to) in [
            ("pod1", CLUSTER_IP),
            ("node", CLUSTER_IP),
            ("outside", CLUSTER_IP),
            ("outside", NODE_PORT),
            ("node", NODE_PORT),
            ("pod1", NODE_PORT),
        ] {
            let error = world.ask(from, to).expect_err("no endpoint");
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "{from} {to}");
            assert_eq!(retransmitted_segments(from), 0, "{from} {to}: the first SYN is refused");
        }
        world.apply("web", WEB, &["10.42.0.3"]);
        assert_eq!(pods(&world.ask_many("outside", NODE_PORT, 3)), ["pod2"]);
        world.remove("web");
        let error = world.ask("node", NODE_PORT).expect_err("no endpoint");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

#[test]
fn pod_can_connect_to_itself_through_service() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.2"]);
        for to in [CLUSTER_IP, NODE_PORT] {
            let answers = world.ask_many("pod1", to, 5);
            assert_eq!(pods(&answers), ["pod1"]);
            assert_eq!(sources(&answers), ["10.42.0.1"], "{to}");
        }
    });
}

#[test]
fn session_affinity_lasts_until_endpoint_is_removed() {
    inside(|| {
        let mut world = World::new();
        let sticky = r#"{"clusterIPs": ["10.43.0.1"], "ports": [{"port": 80, "nodePort": 30080}],
            "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 1}}}"#;
        let all = ["10.42.0.2", "10.42.0.3", "10.42.0.4"];
        world.apply("web", sticky, &all);
        for (from, to) in [("node", CLUSTER_IP), ("outside", NODE_PORT)] {
            let answers = world.ask_many(from, to, 20);
            let [home] = pods(&answers)[..] else { panic!("{from} wandered: {answers:?}") };
            // Changes of other endpoints do not affect the client.
            let index = ["pod1", "pod2", "pod3"].iter().position(|pod| *pod == home).unwrap();
            let mut fewer = all.to_vec();
            fewer.remove((index + 1) % 3);
            world.apply("web", sticky, &fewer);
            assert_eq!(pods(&world.ask_many(from, to, 10)), [home]);
            world.apply("web", sticky, &all);
            assert_eq!(pods(&world.ask_many(from, to, 10)), [home]);
            // After the removal of its endpoint, the client moves to another one immediately.
            let others: Vec<&str> = all.iter().copied().filter(|a| *a != all[index]).collect();
            world.apply("web", sticky, &others);
            let answers = world.ask_many(from, to, 10);
            let [new_home] = pods(&answers)[..] else { panic!("{from} wandered: {answers:?}") };
            assert_ne!(new_home, home);
            // A new endpoint in the same slot does not attract the client.
            world.apply("web", sticky, &all);
            assert_eq!(pods(&world.ask_many(from, to, 10)), [new_home]);
            // The next proxy sends it there too, also if another endpoint was removed meanwhile.
            world.miss("web", &others);
            world.restart();
            assert_eq!(pods(&world.ask_many(from, to, 10)), [new_home]);
        }
        // The affinity expires after one second without connections.
        let remembered = || {
            let words = ["list", "table", "inet", "kontiki"];
            let output = std::process::Command::new("nft").args(words).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains("expires")
        };
        assert!(remembered());
        eventually_blocking("session affinity expires", Duration::from_secs(5), || !remembered())
            .unwrap();
    });
}

#[test]
fn udp_flow_moves_after_endpoint_removal() {
    inside(|| {
        let mut world = World::new();
        let dns = r#"{"clusterIPs": ["10.43.0.1"],
            "ports": [{"port": 80, "protocol": "UDP", "nodePort": 30080}]}"#;
        world.apply("dns", dns, &["10.42.0.3"]);
        for (from, to) in [("pod1", CLUSTER_IP), ("outside", NODE_PORT), ("node", CLUSTER_IP)] {
            world.apply("dns", dns, &["10.42.0.3"]);
            let flow = world.open_flow(from, to);
            assert_eq!(flow.ask().unwrap().pod, "pod2", "{from}");
            world.apply("dns", dns, &["10.42.0.4"]);
            // The same socket moves to another endpoint only if its flow was deleted.
            assert_eq!(flow.ask().unwrap().pod, "pod3", "{from}");
            world.apply("dns", dns, &[]);
            assert!(flow.ask().is_err(), "{from}");
            world.apply("dns", dns, &["10.42.0.3"]);
            assert_eq!(flow.ask().unwrap().pod, "pod2", "{from}");
            // The endpoint is replaced while no proxy runs.
            world.miss("dns", &["10.42.0.4"]);
            world.restart();
            assert_eq!(flow.ask().unwrap().pod, "pod3", "{from}");
        }
    });
}

#[test]
fn source_port_of_an_unanswered_connection_reaches_the_new_endpoint() {
    inside(|| {
        let mut world = World::new();
        for (from, to) in [("pod1", CLUSTER_IP), ("outside", NODE_PORT)] {
            let to: std::net::SocketAddr = to.parse().unwrap();
            let connects = || {
                world::within(from, || {
                    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
                    socket.bind(&std::net::SocketAddr::from(([0, 0, 0, 0], 40_000)).into())?;
                    socket.connect_timeout(&to.into(), Duration::from_millis(500))
                })
            };
            world.apply("web", WEB, &["10.42.0.99"]);
            assert!(connects().is_err(), "{from}: no pod has this address");
            world.apply("web", WEB, &["10.42.0.3"]);
            assert!(connects().is_err(), "{from}: the kernel remembers the endpoint");
            world.delete_stale_flows();
            connects().unwrap_or_else(|error| panic!("{from}: {error}"));
        }
    });
}

#[test]
fn connections_survive_rule_changes() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.3"]);
        let mut connections = [("pod1", CLUSTER_IP), ("outside", NODE_PORT)].map(|(from, to)| {
            let mut connection = world.connect(from, to).expect("an endpoint is there");
            assert_eq!(connection.ask().unwrap().pod, "pod2");
            connection
        });
        world.apply("web", WEB, &["10.42.0.4"]);
        world.restart();
        world.remove("web");
        for connection in &mut connections {
            assert_eq!(connection.ask().unwrap().pod, "pod2", "an open connection is finished");
        }
    });
}

#[test]
fn only_connections_through_the_service_to_a_lost_server_are_reset() {
    inside(|| {
        let mut world = World::new();
        let mut connections = ["10.42.0.3", "10.42.0.4"].map(|server| {
            world.apply("web", WEB, &[server]);
            world.connect("pod1", CLUSTER_IP).expect("an endpoint is there")
        });
        let mut direct = world.connect("pod1", "10.42.0.3:8080").unwrap();
        world.lose_server("10.43.0.1", "10.42.0.3");
        let [to_lost, to_other] = &mut connections;
        assert_eq!(to_lost.ask().unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        assert_eq!(to_other.ask().unwrap().pod, "pod3");
        assert_eq!(direct.ask().unwrap().pod, "pod2");
    });
}

#[test]
fn pod_traffic_to_outside_is_masqueraded() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.3"]);
        let answers = world.ask_many("pod1", "10.99.0.1:8080", 2);
        assert_eq!((pods(&answers), sources(&answers)), (vec!["outside"], vec!["10.99.0.11"]));
        let answers = world.ask_many("pod1", "10.99.0.11:8080", 2);
        assert_eq!((pods(&answers), sources(&answers)), (vec!["node"], vec!["10.42.0.2"]));
        let answers = world.ask_many("pod1", "10.42.0.3:8080", 2);
        assert_eq!(sources(&answers), ["10.42.0.2"]);
    });
}

#[test]
fn pods_connect_despite_dropping_host_firewall() {
    inside(|| {
        let mut world = World::new();
        world.apply("web", WEB, &["10.42.0.3"]);
        let run = |program: &str, words: &[&str]| {
            let output = std::process::Command::new(program).args(words).output().unwrap();
            assert!(output.status.success(), "{program}: {output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        // What Docker and ufw do, with either of the two iptables.
        for (program, to) in [
            ("iptables-nft", "10.42.0.3:8080"),
            ("iptables-legacy", "10.42.0.3:8080"),
            ("ip6tables-nft", "[fd42::3]:8080"),
            ("ip6tables-legacy", "[fd42::3]:8080"),
        ] {
            run(program, &["-P", "FORWARD", "DROP"]);
            assert!(world.ask("pod1", to).is_err(), "{program} should drop this");
            world.check_firewall();
            assert_eq!(world.ask("pod1", to).unwrap().pod, "pod2", "{program}");
            let rules = run(program, &["-S", "FORWARD"]);
            world.check_firewall();
            assert_eq!(run(program, &["-S", "FORWARD"]), rules, "once is enough");
        }
        assert_eq!(world.ask("outside", NODE_PORT).unwrap().pod, "pod2");
        assert_eq!(world.ask("pod1", "10.99.0.1:8080").unwrap().pod, "outside");
        run("iptables-nft", &["-P", "FORWARD", "ACCEPT"]);
        world.check_firewall();
        assert_eq!(run("iptables-nft", &["-S", "FORWARD"]), "-P FORWARD ACCEPT\n");
    });
}

#[test]
fn load_balancer_source_ranges_are_enforced() {
    inside(|| {
        let mut world = World::new();
        let web = |ranges: &str| {
            format!(
                r#"{{"clusterIPs": ["10.43.0.1"], "ports": [{{"port": 80, "nodePort": 30080}}],
                    "type": "LoadBalancer", "loadBalancerIP": "192.0.2.8",
                    "loadBalancerSourceRanges": [{ranges}]}}"#
            )
        };
        let balancer = "192.0.2.8:80";
        world.apply("web", &web(""), &["10.42.0.3"]);
        assert_eq!(world.ask("outside", balancer).unwrap().pod, "pod2");
        world.apply("web", &web(r#""10.99.0.0/28", "10.99.0.0/24""#), &["10.42.0.3"]);
        assert_eq!(world.ask("outside", balancer).unwrap().pod, "pod2");
        assert!(world.ask("pod1", balancer).is_err(), "a pod is in none of the ranges");
        world.apply("web", &web(r#""10.99.0.0/30""#), &["10.42.0.3"]);
        assert_eq!(world.ask("outside", balancer).unwrap().pod, "pod2", "a part of the range");
        world.apply("web", &web(r#""203.0.113.0/24""#), &["10.42.0.3"]);
        let error = world.ask("outside", balancer).expect_err("the client is not in the range");
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
        for other in [CLUSTER_IP, NODE_PORT] {
            assert_eq!(world.ask("outside", other).unwrap().pod, "pod2", "{other}");
        }
    });
}

#[test]
fn load_balancer_on_node_address_leaves_the_node_its_ports() {
    inside(|| {
        let mut world = World::new();
        let web = |port: u16, more: &str| {
            format!(
                r#"{{"clusterIPs": ["10.43.0.1"], "ports": [{{"port": {port}, "nodePort": 30080}}],
                    "type": "LoadBalancer", "loadBalancerIP": "10.99.0.11"{more}}}"#
            )
        };
        world.apply("web", &web(80, ""), &["10.42.0.3"]);
        for from in ["outside", "pod1", "pod2", "node"] {
            assert_eq!(world.ask(from, "10.99.0.11:80").unwrap().pod, "pod2", "from {from}");
        }
        let local = r#", "externalTrafficPolicy": "Local""#;
        world.apply("web", &web(80, local), &["10.42.0.3"]);
        assert_eq!(world.ask("outside", "10.99.0.11:80").unwrap().source, "10.99.0.1");
        let ranges = r#", "loadBalancerSourceRanges": ["203.0.113.0/24"]"#;
        world.apply("web", &web(80, ranges), &["10.42.0.3"]);
        assert!(world.ask("outside", "10.99.0.11:80").is_err(), "the client is not in the range");
        // A process of the node listens on this port.
        world.apply("web", &web(8080, ranges), &["10.42.0.3"]);
        for from in ["outside", "pod1", "node"] {
            assert_eq!(world.ask(from, "10.99.0.11:8080").unwrap().pod, "node", "from {from}");
        }
    });
}

#[test]
fn node_port_takes_precedence_over_host_port() {
    inside(|| {
        let mut world = World::new();
        // What the CNI plugin portmap does for a pod with `hostPort`.
        for (chain, port) in [("PREROUTING", 30080), ("OUTPUT", 30080), ("PREROUTING", 30081)] {
            let rule = format!(
                "-t nat -A {chain} -m addrtype --dst-type LOCAL -p tcp --dport {port} \
                 -j DNAT --to-destination 10.42.0.4:8080"
            );
            let set = std::process::Command::new("iptables-nft").args(rule.split(' ')).status();
            assert!(set.expect("iptables starts").success(), "{rule}");
        }
        world.apply("web", WEB, &["10.42.0.3"]);
        for from in ["outside", "node"] {
            assert_eq!(pods(&world.ask_many(from, NODE_PORT, 3)), ["pod2"], "from {from}");
        }
        assert_eq!(world.ask("outside", "10.99.0.11:30081").unwrap().pod, "pod3");
    });
}

#[test]
fn ipv4_and_ipv6_have_the_same_rules() {
    inside(|| {
        let mut world = World::new();
        let dual = r#"{"clusterIPs": ["fd43::1"], "ports": [{"port": 80, "nodePort": 30080}]}"#;
        world.apply("web", dual, &["fd42::3", "fd42::4"]);
        for (from, to) in [
            ("pod1", "[fd43::1]:80"),
            ("node", "[fd43::1]:80"),
            ("outside", "[fd43::1]:80"),
            ("outside", "[fd99::11]:30080"),
        ] {
            assert_eq!(pods(&world.ask_many(from, to, 30)), ["pod2", "pod3"], "{from} {to}");
        }
        world.apply("web", dual, &["fd42::2"]);
        assert_eq!(pods(&world.ask_many("pod1", "[fd43::1]:80", 3)), ["pod1"]);
        world.apply("web", dual, &[]);
        let error = world.ask("pod1", "[fd43::1]:80").expect_err("no endpoint");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

#[test]
fn change_among_ten_thousand_services_is_small() {
    inside(|| {
        let mut world = World::new();
        let start = Instant::now();
        world.apply_many(10_000);
        let all = start.elapsed();
        let start = Instant::now();
        world.apply("web", WEB, &["10.42.0.3"]);
        let one = start.elapsed();
        print_measurement(&format!("10,000 services in {all:?}, one more in {one:?}"));
        assert_eq!(pods(&world.ask_many("pod1", CLUSTER_IP, 3)), ["pod2"]);
    });
}

/// TCP's counter `RetransSegs` in the network of `place`.
fn retransmitted_segments(place: &str) -> u64 {
    let snmp = world::within(place, || std::fs::read_to_string("/proc/thread-self/net/snmp"));
    let snmp = snmp.expect("the kernel's counters");
    let mut rows = snmp.lines().filter(|line| line.starts_with("Tcp:")).map(|line| line.split(' '));
    let names = rows.next().expect("names");
    let values = rows.next().expect("values");
    let counter = names.zip(values).find(|(name, _)| *name == "RetransSegs");
    counter.and_then(|(_, value)| value.parse().ok()).expect("a number of segments")
}
