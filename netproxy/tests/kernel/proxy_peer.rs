//! The label of the built-in proxy as a peer, with a pod on n1 and clients that have n2's address.

use std::{
    io::{Read, Write},
    net::SocketAddr,
    sync::Arc,
};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::{Object, ingress::PROXY_HOP_LIMIT};
use kontiki_client::ObjectKey;
use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};
use kontiki_netproxy::{
    pod_network::Mode,
    policy::{Cluster, PodInfo, Table},
};

use crate::{
    node::{api_with, until},
    pod_network::{self, PORT, SETUP, ask, ip, node},
    policy_world::open_with_hop_limit,
    wireguard,
    world::{inside, nft, serve, shell},
};

const POD: [&str; 2] = ["10.42.1.5:8080", "[fd42:0:0:1::5]:8080"];
const PORT_OF_N1: [&str; 2] = ["10.1.0.11:30081", "[fd01::11]:30081"];
const PORT_OF_N2: [&str; 2] = ["10.2.0.11:30081", "[fd02::11]:30081"];

/// What the service proxy does for a node port with the traffic policy `Cluster`.
const NODE_PORTS: &str = "
for node in n1 n2; do nsenter --net=/run/netns/$node nft -f - <<END
table inet service {
  chain prerouting {
    type nat hook prerouting priority -101;
    tcp dport 30081 meta mark set meta mark | 0x4000
    meta nfproto ipv4 tcp dport 30081 dnat ip to 10.42.1.5:8080
    meta nfproto ipv6 tcp dport 30081 dnat ip6 to [fd42:0:0:1::5]:8080
  }
  chain postrouting {
    type nat hook postrouting priority srcnat;
    meta mark & 0x4000 != 0 masquerade
  }
}
END
done
";

/// Tells the router where the pods are.
const ROUTES: &str = "
nsenter --net=/run/netns/router nft flush ruleset
for i in 1 2; do
  ip -n router route add 10.42.$i.0/24 via 10.$i.0.11
  ip -n router route add fd42:0:0:$i::/64 via fd0$i::11
done
";

fn start(mode: Mode) -> [FakeApi; 2] {
    ["n1", "n2"].map(|name| {
        let api = api_with(&[("nodes", &[node(1), node(2)])]);
        pod_network::start(name, &api, mode);
        api
    })
}

/// Writes the rules of n1 for a policy that admits these peers.
fn admit(peers: &Value) {
    let mut cluster = Cluster::new("n1");
    let ranges = ["10.42.1.0/24", "fd42:0:0:1::/64"];
    cluster.set_ranges(ranges.map(|range| range.parse().expect("a range")).to_vec());
    let nodes = ["10.1.0.11", "fd01::11", "10.2.0.11", "fd02::11"];
    cluster.set_proxy(nodes.map(|address| address.parse().expect("an address")).into());
    cluster.set_namespace("kube-system", Some(&[].into()));
    let pod = PodInfo::from_value(json!({
        "metadata": {"namespace": "x", "name": "a"}, "spec": {"nodeName": "n1"},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.42.1.5"}, {"ip": "fd42:0:0:1::5"}]},
    }));
    cluster.set_pod(&ObjectKey::new("x", "a"), Some(&Arc::new(pod.expect("a pod"))));
    let policy = NetworkPolicy::from_value(json!({
        "metadata": {"namespace": "x", "name": "p"},
        "spec": {"podSelector": {}, "ingress": [{"from": peers}]},
    }));
    cluster.set_policy(&ObjectKey::new("x", "p"), Some(&policy.expect("a policy")));
    nft(&Table::new().change(&mut cluster));
}

fn expect_flows(from: &str, targets: [&str; 2], limits: &[u32], is_open: bool) {
    std::thread::scope(|scope| {
        for to in targets.map(|to| to.parse::<SocketAddr>().expect("an address and a port")) {
            for limit in limits {
                scope.spawn(move || {
                    let opened = open_with_hop_limit(from, to, *limit, is_open);
                    assert_eq!(opened.is_ok(), is_open, "{from} to {to} with hop limit {limit}");
                });
            }
        }
    });
}

fn only_the_proxy_has_its_label() {
    shell(NODE_PORTS);
    serve("pod1", PORT);
    until("n2 has its rules", || ip("netns exec n2 nft list ruleset").contains("hop-limits"));
    for pod in ["10.42.1.5", "[fd42:0:0:1::5]"] {
        until("the pod network works", || ask("n2", pod).is_ok());
    }
    // One hop takes a limit of 100 to the proxy's.
    let any = [64, PROXY_HOP_LIMIT, PROXY_HOP_LIMIT + 1, 255];
    let expect_others = |are_admitted| {
        expect_flows("router", PORT_OF_N2, &any, are_admitted);
        expect_flows("pod2", PORT_OF_N2, &any, are_admitted);
        expect_flows("n2", PORT_OF_N1, &any, are_admitted);
        expect_flows("n2", POD, &[64, PROXY_HOP_LIMIT + 1, 255], are_admitted);
    };

    admit(&json!([{"ipBlock": {"cidr": "10.2.0.11/32"}}, {"ipBlock": {"cidr": "fd02::11/128"}}]));
    expect_others(true);
    expect_flows("n2", POD, &[PROXY_HOP_LIMIT], true);

    let label = json!({"matchLabels": {"k8s-app": "kontiki-ingress"}});
    admit(&json!([{"namespaceSelector": {}, "podSelector": label}]));
    expect_others(false);
    expect_flows("router", PORT_OF_N1, &any, false);
    expect_flows("n2", POD, &[PROXY_HOP_LIMIT], true);

    // The last packets of a connection have the system's hop limit.
    let pod = POD[0].parse().expect("an address and a port");
    let mut stream = open_with_hop_limit("n2", pod, PROXY_HOP_LIMIT, true).expect("it is admitted");
    stream.set_ttl(64).expect("a socket");
    stream.write_all(b"\n").expect("it is open");
    stream.read_exact(&mut [0]).expect("the connection is still the proxy's");

    // A node of release 0.4.0 lacks the chain, and its proxy has the system's hop limit.
    shell("nsenter --net=/run/netns/n2 nft flush chain inet kontiki-pod-network hop-limits");
    expect_flows("n2", POD, &[64], true);
}

#[test]
fn with_routes_across_a_router() {
    inside(|| {
        shell(&format!("{SETUP}{ROUTES}"));
        let _apis = start(Mode::Routes);
        only_the_proxy_has_its_label();
    });
}

#[test]
fn with_vxlan_across_a_router() {
    inside(|| {
        shell(SETUP);
        let _apis = start(Mode::Vxlan);
        only_the_proxy_has_its_label();
    });
}

#[test]
fn with_wireguard_across_a_router() {
    inside(|| {
        shell(&format!("mount -t tmpfs none /run\n{SETUP}"));
        let _apis = wireguard::start();
        only_the_proxy_has_its_label();
    });
}
