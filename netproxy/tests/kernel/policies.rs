//! Network policies in a real kernel, with real packets.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_json::json;
use kontiki_netproxy::{Options, Service, policy::Table};

use crate::{
    cases::{self, Check, Step},
    node,
    policy_world::{PODS, PolicyWorld, address, connect, place, proxy_reaches, reaches, run},
    world::{World, inside, nft, print_measurement, within},
};

/// The flows that are not as expected.
fn wrong_flows(check: &Check) -> Vec<String> {
    let flows = PODS.into_iter().flat_map(|from| PODS.into_iter().map(move |to| (from, to)));
    let flows = flows.flat_map(|(from, to)| [(from, to, false), (from, to, true)]);
    std::thread::scope(|scope| {
        let try_flow = |(from, to, is_v6): (&'static str, &'static str, bool)| {
            scope.spawn(move || {
                let expected = check.allows(from, to);
                let target = SocketAddr::new(address(to, is_v6), check.port);
                let is_open = reaches(&place(from), target, check.is_udp, expected);
                let verdict = if is_open { "reaches" } else { "does not reach" };
                (is_open != expected).then(|| format!("{from} {verdict} {to} at {target}"))
            })
        };
        let attempts: Vec<_> = flows.map(try_flow).collect();
        attempts.into_iter().filter_map(|attempt| attempt.join().expect("no panic")).collect()
    })
}

#[test]
fn flows_are_allowed_and_denied_as_in_kubernetes() {
    inside(|| {
        let mut world = PolicyWorld::new();
        let mut problems = Vec::new();
        let mut checks = 0;
        for case in cases::all() {
            let mut policies = Vec::new();
            for step in case.steps {
                match step {
                    Step::Policy { namespace, name, spec } => {
                        world.apply(namespace, name, &spec);
                        policies.push((namespace, name));
                    }
                    Step::Remove { namespace, name } => world.remove(namespace, name),
                    Step::Label { of, key, value } => world.label(of, key, value),
                    Step::Check(check) => {
                        checks += 1;
                        let wrong = wrong_flows(&check);
                        if !wrong.is_empty() {
                            problems.push(format!("{}: {}", case.title, wrong.join(", ")));
                        }
                    }
                }
            }
            policies.into_iter().for_each(|(namespace, name)| world.remove(namespace, name));
            world.reset();
            world.commit();
        }
        print_measurement(&format!("{checks} matrices of {} flows", PODS.len() * PODS.len() * 2));
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    });
}

fn at(pod: &str, port: u16) -> SocketAddr {
    SocketAddr::new(address(pod, false), port)
}

/// Sends a line and waits for the answer.
fn ask(connection: &mut BufReader<TcpStream>) -> std::io::Result<usize> {
    connection.get_mut().write_all(b"\n")?;
    connection.read_line(&mut String::new())
}

#[test]
fn open_connections_follow_changes() {
    inside(|| {
        let mut world = PolicyWorld::new();
        let all = json!({"podSelector": {}, "ingress": [{}]});
        let deny = json!({"podSelector": {"matchLabels": {"pod": "a"}}});
        world.apply("x", "p", &all);
        let open = |from: &str, to: &str| {
            let stream = within(&place(from), || TcpStream::connect(at(to, 80))).expect("open");
            stream.set_read_timeout(Some(Duration::from_millis(500))).expect("a socket");
            BufReader::new(stream)
        };
        let (mut to_a, mut from_a) = (open("x/b", "x/a"), open("x/a", "x/b"));
        assert!(ask(&mut to_a).is_ok() && ask(&mut from_a).is_ok());
        world.apply("x", "p", &deny);
        assert!(ask(&mut to_a).is_err(), "a new policy cuts an open connection");
        assert!(ask(&mut from_a).is_ok(), "replies pass");
        // A restarted proxy writes a new table, and connections go on.
        world.table = Table::new();
        world.commit();
        assert!(ask(&mut to_a).is_err() && ask(&mut from_a).is_ok());
        world.remove("x", "p");
        to_a.get_ref().set_read_timeout(Some(Duration::from_secs(10))).expect("a socket");
        assert!(ask(&mut to_a).is_ok(), "it goes on where it is allowed again");
    });
}

#[test]
fn unknown_pods_are_isolated_until_their_rules_are_there() {
    inside(|| {
        let mut world = PolicyWorld::new();
        world.set_pod("y/c", false);
        world.apply("x", "deny", &json!({"podSelector": {}}));
        connect("other", 77);
        let unlisted = SocketAddr::from(([10, 42, 0, 77], 80));
        for (from, to) in [
            ("y-a", at("y/c", 80)),
            ("y-c", at("y/a", 80)),
            ("y-c", SocketAddr::from(([10, 42, 0, 1], 80))),
            ("y-a", unlisted),
            ("other", at("y/a", 80)),
        ] {
            assert!(!reaches(from, to, false, false), "{from} reaches {to}");
        }
        assert!(reaches("node", at("y/c", 80), false, true), "probes of the node pass");
        world.set_pod("y/c", true);
        world.commit();
        assert!(reaches("y-a", at("y/c", 80), false, true));
        assert!(reaches("y-c", at("y/a", 80), false, true));
    });
}

#[test]
fn node_and_dns_are_judged_by_egress_rules() {
    inside(|| {
        let mut world = PolicyWorld::new();
        run("ip addr add 10.43.0.10/32 dev lo");
        let dns = std::sync::Arc::new(kontiki_netproxy::policy::PodInfo::dns_server(
            "kube-system",
            &[[10, 43, 0, 10].into()],
        ));
        world.cluster.set_pod(&kontiki_client::ObjectKey::new("kube-system", ""), Some(&dns));
        let labels = [("kubernetes.io/metadata.name".to_owned(), "kube-system".to_owned())];
        world.cluster.set_namespace("kube-system", Some(&labels.into()));
        world.commit();
        let (dns, node) = (SocketAddr::from(([10, 43, 0, 10], 80)), [10, 42, 0, 1]);
        let node = SocketAddr::from((node, 80));
        let policy = |egress| json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "egress": egress});
        world.apply("x", "p", &policy(json!([])));
        assert!(!reaches("x-a", dns, true, false) && !reaches("x-a", node, false, false));
        assert!(reaches("node", at("x/a", 80), false, true), "probes of the node pass");
        assert!(reaches("node", node, false, true), "the node reaches itself");
        let to_dns = json!([{"to": [{
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
            "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
        }]}]);
        world.apply("x", "p", &policy(to_dns));
        assert!(reaches("x-a", dns, true, true) && !reaches("x-a", node, false, false));
        world.apply("x", "p", &policy(json!([{"to": [{"ipBlock": {"cidr": "10.42.0.1/32"}}]}])));
        assert!(reaches("x-a", node, false, true) && !reaches("x-a", dns, true, false));
    });
}

#[test]
fn the_own_proxy_is_judged_like_that_of_another_node() {
    inside(|| {
        let mut world = PolicyWorld::new();
        // The place `other` stands for a second node, with the addresses 192.0.2.2 and fd00::2.
        connect("other", 77);
        run("ip -n other addr add 192.0.2.2/32 dev eth0; ip route add 192.0.2.2 dev veth77
             ip -n other addr add fd00::2/128 dev eth0 nodad; ip route add fd00::2 via fd42::77
             ip -n other route replace default via 10.42.0.1 src 192.0.2.2
             ip -n other route replace default via fd42::1 dev eth0 src fd00::2");
        let nodes = ["192.0.2.1", "fd00::1", "192.0.2.2", "fd00::2"].map(|ip| ip.parse().unwrap());
        world.cluster.set_proxy(nodes.into());
        world.cluster.set_node_addresses(nodes[..2].to_vec());
        let labels = [("name".to_owned(), "kube-system".to_owned())];
        world.cluster.set_namespace("kube-system", Some(&labels.into()));
        let proxy = json!({
            "namespaceSelector": {"matchLabels": {"name": "kube-system"}},
            "podSelector": {"matchLabels": {"k8s-app": "kontiki-ingress"}},
        });
        let blocks = |cidrs: [&str; 2]| cidrs.map(|cidr| json!({"ipBlock": {"cidr": cidr}}));
        for (ingress, open_ports) in [
            (json!([]), &[][..]),
            (json!([{"from": [proxy]}]), &[80, 81]),
            (json!([{"from": [proxy], "ports": [{"port": "serve-81-tcp"}]}]), &[81]),
            (json!([{"ports": [{"port": 80}]}]), &[80]),
            (json!([{"from": [{"namespaceSelector": {}}]}]), &[]),
            (json!([{"from": blocks(["192.0.2.0/24", "fd00::/64"])}]), &[80, 81]),
            (json!([{"from": blocks(["10.42.0.0/16", "fd42::/48"])}]), &[]),
        ] {
            world.apply("x", "p", &json!({"podSelector": {}, "ingress": ingress}));
            for (is_v6, port) in [(false, 80), (false, 81), (true, 80), (true, 81)] {
                let pod = SocketAddr::new(address("x/a", is_v6), port);
                let is_open = open_ports.contains(&port);
                assert_eq!(proxy_reaches(pod, is_open), is_open, "{pod} with {ingress}");
                assert_eq!(reaches("other", pod, false, is_open), is_open, "{pod} with {ingress}");
                assert!(reaches("node", pod, false, true), "probes of the node pass");
            }
        }
        assert!(proxy_reaches(at("y/a", 80), true), "a pod without a policy");
        assert!(proxy_reaches(([10, 42, 0, 1], 80).into(), true), "the node itself");

        // What the node does for a host port.
        world.nft(
            "table ip host { chain out { type nat hook output priority -100;
               ip daddr 10.42.0.1 tcp dport 8000 dnat to 10.42.0.2:80; }; }",
        );
        let host_port = SocketAddr::from(([10, 42, 0, 1], 8000));
        assert!(reaches("node", host_port, false, true) && !proxy_reaches(host_port, false));
    });
}

#[test]
fn pods_cannot_evade_rules_with_other_addresses() {
    inside(|| {
        let mut world = PolicyWorld::new();
        // Addresses of no pod, of another pod, and of the link.
        run("ip -n x-a addr add 192.0.2.5/32 dev eth0; ip -n x-a addr add 10.42.0.3/32 dev eth0
             ip addr add fe80::1/64 dev veth2 nodad; ip -n x-a addr add fe80::2/64 dev eth0 nodad
             sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.veth2.rp_filter=0");
        let listen = |place| {
            let socket = within(place, || UdpSocket::bind("[::]:9000")).expect("a free port");
            socket.set_read_timeout(Some(Duration::from_millis(200))).expect("not zero");
            socket
        };
        let (node, peer) = (listen("node"), listen("y-a"));
        let receives = |socket: &UdpSocket, from: &str, to: &str| {
            within("x-a", || UdpSocket::bind(from)?.send_to(b"x", to)).expect("a route");
            socket.recv(&mut [0; 8]).is_ok()
        };
        let flows = [
            (&peer, "192.0.2.5:0", "10.42.0.5:9000"),
            (&peer, "10.42.0.3:0", "10.42.0.5:9000"),
            (&peer, "10.42.0.2:0", "10.42.0.5:9000"),
            (&node, "192.0.2.5:0", "10.42.0.1:9000"),
            (&node, "10.42.0.3:0", "10.42.0.1:9000"),
            (&node, "[::]:0", "fe80::1%eth0:9000"),
        ];
        for (socket, from, to) in flows {
            assert!(receives(socket, from, to), "{from} does not reach {to} without policies");
        }
        let pod = json!({"matchLabels": {"pod": "a"}});
        world.apply("x", "p", &json!({"podSelector": pod, "policyTypes": ["Egress"]}));
        for (socket, from, to) in flows {
            assert!(!receives(socket, from, to), "{from} reaches {to}");
        }
    });
}

#[test]
fn packets_to_services_are_judged_by_their_endpoint() {
    inside(|| {
        let mut world = PolicyWorld::new();
        // What the service proxy does for a Service with port 8000 and the endpoint x/a.
        world.nft(
            "table ip service {
               chain pre { type nat hook prerouting priority dstnat;
                 ip daddr 10.43.0.1 tcp dport 8000 dnat to 10.42.0.2:80; }
               chain post { type nat hook postrouting priority srcnat;
                 ip saddr 10.42.0.2 ip daddr 10.42.0.2 masquerade; }
             }",
        );
        let service = SocketAddr::from(([10, 43, 0, 1], 8000));
        let ingress = json!([{"from": [{"podSelector": {"matchLabels": {"pod": "b"}}}],
                              "ports": [{"port": 80}]}]);
        world.apply("x", "to", &json!({"podSelector": {}, "ingress": ingress}));
        let egress = json!([{"to": [{"podSelector": {"matchLabels": {"pod": "a"}}}],
                             "ports": [{"port": "serve-80-tcp"}]}]);
        let from = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": egress});
        world.apply("x", "from", &from);
        assert!(reaches("x-b", service, false, true));
        assert!(!reaches("x-c", service, false, false));
        assert!(!reaches("y-b", service, false, false));
        assert!(reaches("x-a", service, false, true), "a pod reaches itself through its Service");
    });
}

#[test]
fn without_a_feed_all_pods_are_watched_only_while_there_are_policies() {
    inside(|| {
        let world = World::new();
        let api = node::api();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let _context = runtime.enter();
        let options = Options { node_name: "n1".to_owned(), ..Options::default() };
        let tasks = Tasks::new();
        // A separate API server, so that the feed's watch of the node's own pods is not mistaken
        // for a watch of all pods.
        let others = node::api();
        let service = Service::new(options, others.client(), node::feed(api.client(), &tasks));
        let group = tasks.clone();
        let policies = service.policies();
        tasks.spawn(TaskKind::vital("netproxy"), async move { service.run(&group).await });

        let has_table = || nft("list tables").contains("kontiki-policies");
        let asks = |from: &str| reaches(from, "10.42.0.3:8080".parse().unwrap(), false, false);
        node::until("policies are watched", || api.is_watched("networkpolicies"));
        assert!(asks("pod1") && !others.is_watched("pods") && !has_table());

        let policy = json!({
            "metadata": {"namespace": "default", "name": "deny"},
            "spec": {"podSelector": {"matchLabels": {"app": "pod2"}}},
        });
        node::put(&api, "networkpolicies", &policy);
        node::until("the first policy applies", || !asks("pod1"));
        node::until("all pods are watched", || others.is_watched("pods"));
        assert!(asks("node") && world.ask("node", "10.42.0.2:8080").is_ok());
        let mut changed = policy.clone();
        changed["spec"]["ingress"] = json!([{"from": [{"podSelector": {}}]}]);
        node::put(&api, "networkpolicies", &changed);
        node::until("a changed one applies", || asks("pod1"));

        // The API does not know the address of a pod that starts.
        assert!(!reaches("pod3", "10.42.0.3:8080".parse().unwrap(), false, false));
        let starting = json!({"metadata": {"namespace": "default", "name": "pod3"}});
        let starting = Pod::from_value(starting).expect("a pod");
        let started = Instant::now();
        runtime.block_on(policies.prepare(&starting, &[[10, 42, 0, 4].into()])).expect("its rules");
        print_measurement(&format!("a pod waits for its rules: {:?}", started.elapsed()));
        assert!(reaches("pod3", "10.42.0.3:8080".parse().unwrap(), false, false));

        api.remove("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/deny");
        node::until("nothing is left", || !has_table() && !others.is_watched("pods"));
        node::put(&api, "networkpolicies", &policy);
        node::until("it applies again", || !asks("pod1"));

        let tables = || {
            let mut tables: Vec<_> = nft("list tables").lines().map(str::to_owned).collect();
            tables.sort();
            tables
        };
        let before = tables();
        nft("flush ruleset");
        node::until("flushed tables are back", || tables() == before);
        assert!(!asks("pod1") && world.ask("node", "10.43.0.7:80").is_ok());
        for table in before.iter().map(|line| line.trim_start_matches("table ")) {
            let listing = || nft(&format!("list table {table}"));
            let saved = listing();
            nft(&format!("flush table {table}"));
            node::until("an emptied table has rules again", || listing().contains(" daddr "));
            nft(&format!("delete table {table}\n{saved}\nadd chain {table} outdated"));
            node::until("a saved copy is replaced", || !listing().contains("outdated"));
        }
        runtime.block_on(tasks.stop());
        assert!(!asks("pod1"), "rules live on");
    });
}
