//! Routes, rules and addresses that are written over netlink, as `ip` sees them.

use std::net::{IpAddr, UdpSocket};

use ipnet::IpNet;
use kontiki_base::errors::error_chain;
use kontiki_netlink::{
    address::{self, AddressScope},
    describe,
    link::LOOPBACK,
};
use kontiki_netproxy::routes::{self, Device, Hop, Routes, Table};

use crate::world::{inside, shell};

const SETUP: &str = "
ip link add eth0 type veth peer name eth1
for link in lo eth0 eth1; do ip link set $link up; done
ip addr add 10.99.0.11/24 dev eth0
";

fn apply(routes: &Routes, may_roll_back: bool) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(routes::apply(routes, may_roll_back)).map_err(|error| error_chain(&error))
}

#[test]
fn thousands_of_routes_are_written_although_others_are_refused() {
    inside(|| {
        shell(SETUP);
        shell("ip route add 192.0.2.0/24 via 10.99.0.1");
        let hops = (0..5000_u16).map(|index| {
            let [high, low] = index.to_be_bytes();
            let range = IpNet::new_assert([10, high, low, 0].into(), 24);
            let network = if index < 1000 { 98 } else { 99 };
            ((Table::Main, range), Hop::Node([10, network, 0, 12].into()))
        });
        let mut routes = Routes { hops: hops.collect(), ..Routes::default() };
        let count = || shell("ip route show proto 107").lines().count();
        let error = apply(&routes, false).unwrap_err();
        let start = "cannot add the route 10.0.0.0/24 via 10.98.0.12: Nexthop has invalid gateway";
        assert!(error.starts_with(start), "{error}");
        assert_eq!(count(), 4000);

        shell("ip addr add 10.98.0.11/24 dev eth0");
        let hop = Hop::Tunnel { device: Device::Wireguard, gateway: None, source: None };
        routes.hops.insert((Table::Pods, "10.97.0.1/32".parse().unwrap()), hop);
        assert!(apply(&routes, false).unwrap_err().starts_with("cannot find the link kontiki-wg"));
        assert_eq!(count(), 5000);

        apply(&Routes::default(), false).unwrap();
        assert_eq!(count(), 0);
        assert_ne!(shell("ip route show 192.0.2.0/24"), "");
    });
}

#[test]
fn rules_pass_between_this_release_and_the_last() {
    inside(|| {
        for (ip, pods) in [("ip -4", "10.42.1.0/24"), ("ip -6", "fd42:0:0:1::/64")] {
            let routes = Routes { pods: vec![pods.parse().unwrap()], ..Routes::default() };
            let rule = format!("from {pods} fwmark 0x1000/0x1000 lookup 107");
            let last_release =
                |verb: &str| shell(&format!("{ip} rule {verb} {rule} priority 1070 protocol 107"));
            let shown = || shell(&format!("{ip} -d rule show table 107"));
            apply(&routes, true).unwrap();
            last_release("del");
            assert_eq!(shown(), "");
            last_release("add");
            apply(&routes, false).unwrap();
            assert_eq!(shown().trim(), format!("1070:\t{rule} proto kernel"));
            apply(&Routes::default(), false).unwrap();
            assert_eq!(shown(), "");
        }
    });
}

#[test]
fn addresses_are_usable_at_once_and_are_no_sources() {
    inside(|| {
        shell(SETUP);
        for (text, expected) in [("10.43.0.10", "scope host"), ("fd43::a", "deprecated")] {
            let dns: IpAddr = text.parse().unwrap();
            let shown = || shell(&format!("ip addr show dev lo to {dns}"));
            for _ in 0..2 {
                address::set(LOOPBACK, dns, AddressScope::Host).unwrap();
                UdpSocket::bind((dns, 53)).unwrap();
                assert!(shown().contains(expected), "{}", shown());
            }
            for _ in 0..2 {
                address::delete(LOOPBACK, dns).unwrap();
                assert_eq!(shown(), "");
            }
        }
    });
}

#[test]
fn configuration_of_other_programs_is_described() {
    inside(|| {
        shell(SETUP);
        shell(
            "ip link add $'odd\\xff' type bridge
            ip route add 192.0.2.0/24 via inet6 fe80::1 dev eth0 table 1000
            ip rule add to 192.0.2.0/24 lookup 1000 priority 9",
        );
        for (text, expected) in [
            (describe::addresses(), "inet 10.99.0.11/24 scope"),
            (describe::addresses(), "odd\u{fffd}"),
            (describe::routes(), "192.0.2.0/24 via fe80::1 table 1000 dev eth0"),
            (describe::rules(), "9: from 0.0.0.0/0 lookup 1000 proto unspec to 192.0.2.0/24\n"),
        ] {
            let text = text.unwrap();
            assert!(text.contains(expected), "{expected}:\n{text}");
        }
    });
}
