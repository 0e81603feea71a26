//! Two nodes with WireGuard: the kernel's if it has one, otherwise wireguard-go.

use kontiki_fake_api::FakeApi;
use kontiki_netproxy::pod_network::Mode;

use crate::{
    node::{api_with, until},
    pod_network::{self, PORT, SETUP, ask, ip, node},
    world::{Connection, inside, serve, shell, within},
};

const COPY_PORT: u16 = 23700;

/// The private and public keys of RFC 7748, section 6.1.
const KEYS: [[&str; 2]; 2] = [
    [
        "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=",
        "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=",
    ],
    [
        "XasIfmJKikt54X+Lg4AO5m87sSkmGLb9HC+LJ/+I4Os=",
        "3p7bfXt9wbTTW2HC7OQ1Nz+DQ8hbeGdNrfx+FG+IK08=",
    ],
];

/// Counts the unencrypted pod packets that pass the router.
const LISTEN: &str = "
nsenter --net=/run/netns/router nft 'add counter inet router clear
table inet router { chain listen { type filter hook prerouting priority raw;
  ip saddr 10.42.0.0/16 counter name clear; ip daddr 10.42.0.0/16 counter name clear;
  tcp dport 23700 counter name clear; tcp sport 23700 counter name clear;
  ip6 saddr fd42::/56 counter name clear; ip6 daddr fd42::/56 counter name clear; }
}'
";

/// Overrides our rule and routes. This acts like deleting them, except that the proxy does not
/// repair it.
const DIVERT: &str = "
ip route add default via 10.1.0.1 table 9; ip route add default via fd01::1 table 9
ip rule add to 10.2.0.11 lookup 9 priority 9; ip rule add to 10.42.2.5 lookup 9 priority 9
ip -6 rule add to fd02::11 lookup 9 priority 9; ip -6 rule add to fd42:0:0:2::5 lookup 9 priority 9
";

/// Starts a node with a `/run/wireguard` of its own.
fn start_node(name: &'static str, private: &str, api: &FakeApi) {
    let started = within(name, || {
        #[expect(unsafe_code, reason = "a system call on the calling thread alone")]
        let unshared = unsafe { libc::unshare(libc::CLONE_NEWNS) };
        assert_eq!(unshared, 0);
        shell(
            "mkdir -p /run/wireguard; mount -t tmpfs none /run/wireguard
            ip link add trial type wireguard || wireguard-go kontiki-wg >/dev/null 2>&1",
        );
        std::fs::write("/run/wireguard/private.key", private)?;
        Ok(pod_network::start(name, api, Mode::Wireguard))
    });
    started.expect("the node starts");
}

/// Starts both nodes, each with a server of its own.
pub(crate) fn start() -> [FakeApi; 2] {
    let mut nodes = [node(1), node(2)];
    for (node, [_, public]) in nodes.iter_mut().zip(KEYS) {
        node["metadata"]["annotations"]["kontiki.dev/wireguard-public-key"] = public.into();
    }
    let apis = [api_with(&[("nodes", &nodes)]), api_with(&[("nodes", &nodes)])];
    for (index, name) in ["n1", "n2"].into_iter().enumerate() {
        start_node(name, KEYS[index][0], &apis[index]);
        let list = format!("netns exec {name} nft list ruleset");
        until("the rules are written", || ip(&list).contains("chain unencrypted"));
    }
    apis
}

#[test]
fn packets_of_pods_and_copies_never_leave_unencrypted() {
    inside(|| {
        shell(&format!("mount -t tmpfs none /run\n{SETUP}{LISTEN}"));
        serve("n2", PORT);
        serve("n2", COPY_PORT);
        serve("pod2", PORT);
        let _apis = start();
        let targets = ["10.42.2.5", "10.2.0.11", "[fd42:0:0:2::5]", "[fd02::11]"];
        let all_answer = || targets.iter().all(|to| ask("pod1", to).is_ok());
        until("the tunnel works", all_answer);
        let copy_answers = |node: &str| {
            Connection::open("n1", &format!("{node}:{COPY_PORT}")).and_then(|mut open| open.ask())
        };
        let nodes = [targets[1], targets[3]];
        for node in nodes {
            copy_answers(node).unwrap();
        }

        let state =
            || shell("ip route show table all proto 107; ip -4 rule | sort; ip -6 rule | sort");
        let before = state();
        for deletion in [
            "ip route del unreachable 10.42.0.0/16",
            "ip route del fd42:0:0:2::/64",
            "ip rule del priority 1070",
            "ip addr del 10.42.1.0/32 dev kontiki-wg",
        ] {
            shell(deletion);
            until(deletion, || state() == before);
        }
        until("the tunnel still works", all_answer);

        shell(DIVERT);
        std::thread::scope(|scope| {
            for (from, to) in targets.map(|to| ("pod1", to)).into_iter().chain([("n1", targets[0])])
            {
                scope.spawn(move || assert!(ask(from, to).is_err(), "{from} {to}"));
            }
        });
        assert!(nodes.iter().all(|node| copy_answers(node).is_err()));
        let counter = ip("netns exec router nft list counter inet router clear");
        assert!(counter.contains("packets 0 "), "{counter}");
    });
}
