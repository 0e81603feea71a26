//! Compares our routes and routing rules with the kernel's, and writes the difference.

use std::collections::BTreeMap;

use ipnet::IpNet;
use kontiki_netlink::{
    Change, Error, blocking,
    events::Deleted,
    link,
    route::{self, Route, RouteType},
    rule::{self, Rule},
};

use super::table::{Device, Hop, Routes, TUNNEL_MARK, Table};

/// The protocol number of our routes (`ip route show proto 107`), which no routing daemon uses.
const PROTOCOL: u8 = 107;
const PODS_TABLE: u32 = 107;

/// The rule's priority, which comes before the rules of the main table and of VPN clients.
const RULE_PRIORITY: u32 = 1070;

/// The indexes of the tunnels that exist.
type Links = BTreeMap<Device, u32>;

/// Updates the kernel's routes and rules. If a change fails, the others are still made.
///
/// Rules use `RTPROT_KERNEL`, because systemd-networkd deletes rules of any other protocol. Release
/// 0.2.0 cannot delete `RTPROT_KERNEL` rules, so `PROTOCOL` is used while `may_roll_back` is set.
pub async fn apply(desired: &Routes, may_roll_back: bool) -> Result<(), Error> {
    let desired = desired.clone();
    let protocol = if may_roll_back { PROTOCOL } else { libc::RTPROT_KERNEL };
    blocking(move || {
        let routes = apply_routes(&desired);
        let own = desired.own.iter().copied().map(IpNet::from);
        let sources = Vec::from_iter(desired.pods.iter().copied().chain(own));
        routes.and(rule::change(rule_changes(&rule::list()?, &sources, protocol)))
    })
    .await
}

/// Returns whether something that was deleted may have to be restored.
pub(crate) fn was_ours(deleted: &Deleted) -> bool {
    match deleted {
        Deleted::Route(route) => route.protocol == PROTOCOL,
        Deleted::Rule(rule) => is_ours(rule),
        // Deleting a device's last address also deletes its routes, without a notification.
        Deleted::Address(address) => {
            Device::ALL.iter().any(|device| address.label.as_deref() == Some(device.name()))
        }
    }
}

fn apply_routes(desired: &Routes) -> Result<(), Error> {
    let mut links = Links::new();
    let mut found = Ok(());
    for tunnel in Device::ALL {
        let uses = |hop: &Hop| matches!(hop, Hop::Tunnel { device, .. } if *device == tunnel);
        if desired.hops.values().any(uses) {
            let link = link::get(tunnel.name());
            found = found.and(link.map(|link| links.extend([(tunnel, link.index)])));
        }
    }
    found.and(route::change(route_changes(&route::list_by_protocol(PROTOCOL)?, desired, &links)))
}

fn route_changes(current: &[Route], desired: &Routes, links: &Links) -> Vec<Change<Route>> {
    let ours = current.iter().filter(|route| [route::MAIN, PODS_TABLE].contains(&route.table));
    let mut stale: BTreeMap<_, _> =
        ours.map(|entry| ((entry.table, entry.destination), *entry)).collect();
    let mut changes = Vec::new();
    for route in desired.hops.iter().filter_map(|(key, hop)| to_route(*key, *hop, links)) {
        // The kernel chooses the metric, and the link if we name none.
        let is_same =
            |old: Route| Route { metric: None, link: route.link.and(old.link), ..old } == route;
        let key = (route.table, route.destination);
        let old = stale.get(&key).copied();
        // The old route may have to be deleted first: Linux 6.18 rejects an on-link IPv6 gateway
        // while the old route reaches it over another link.
        let must_delete = |old: Route| {
            route.is_onlink && route.destination.addr().is_ipv6() && old.link != route.link
        };
        if !old.is_some_and(must_delete) {
            stale.remove(&key);
        }
        if !old.is_some_and(is_same) {
            changes.push(Change::Set(route));
        }
    }
    stale.into_values().map(Change::Delete).chain(changes).collect()
}

/// Builds a kernel route. Returns `None` if the route's tunnel does not exist.
fn to_route((table, destination): (Table, IpNet), hop: Hop, links: &Links) -> Option<Route> {
    let table = match table {
        Table::Main => route::MAIN,
        Table::Pods => PODS_TABLE,
    };
    let kind = RouteType::Unicast;
    let route = Route { table, destination, kind, protocol: PROTOCOL, ..Route::default() };
    Some(match hop {
        Hop::Node(address) => Route { gateway: Some(address), ..route },
        Hop::Unreachable => Route { kind: RouteType::Unreachable, ..route },
        Hop::Tunnel { device, gateway, source } => {
            let link = Some(*links.get(&device)?);
            Route { link, gateway, source, is_onlink: gateway.is_some(), ..route }
        }
    })
}

/// Returns the changes of routing rules. A new rule is added before the old rule is deleted, so
/// that no packet misses both.
fn rule_changes(current: &[Rule], pods: &[IpNet], protocol: u8) -> Vec<Change<Rule>> {
    let desired: Vec<Rule> = pods.iter().map(|range| to_rule(*range, protocol)).collect();
    let new = desired.iter().filter(|rule| !current.contains(rule));
    let stale = current.iter().filter(|rule| is_ours(rule) && !desired.contains(rule));
    new.copied().map(Change::Set).chain(stale.copied().map(Change::Delete)).collect()
}

fn to_rule(source: IpNet, protocol: u8) -> Rule {
    let mark = TUNNEL_MARK;
    let mask = TUNNEL_MARK;
    Rule { priority: RULE_PRIORITY, source, mark, mask, table: PODS_TABLE, protocol }
}

fn is_ours(rule: &Rule) -> bool {
    [PROTOCOL, libc::RTPROT_KERNEL].into_iter().any(|number| *rule == to_rule(rule.source, number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_routes_are_written() {
        let hop = |(pods, node): (u8, u8)| {
            let range: IpNet = format!("10.42.{pods}.0/24").parse().unwrap();
            ((Table::Main, range), Hop::Node([10, 99, 0, node].into()))
        };
        let route = |pair| to_route(hop(pair).0, hop(pair).1, &Links::new()).unwrap();
        let listed = |pair| Route { link: Some(2), metric: Some(1024), ..route(pair) };
        let foreign = Route { table: 9, ..listed((5, 13)) };
        let current = [listed((1, 12)), listed((3, 13)), listed((4, 13)), foreign];
        let desired =
            Routes { hops: [(1, 12), (2, 13), (3, 14)].map(hop).into(), ..Routes::default() };
        assert_eq!(
            route_changes(&current, &desired, &Links::new()),
            [
                Change::Delete(listed((4, 13))),
                Change::Set(route((2, 13))),
                Change::Set(route((3, 14)))
            ]
        );
    }

    #[test]
    fn an_ipv6_route_is_deleted_before_it_moves_into_a_tunnel() {
        let links = Links::from([(Device::Vxlan4, 4)]);
        for (range, is_deleted) in [("fd42:0:0:2::/64", true), ("10.42.2.0/24", false)] {
            let range: IpNet = range.parse().unwrap();
            let key = (Table::Main, range);
            let gateway = Some(range.addr());
            let hop = Hop::Tunnel { device: Device::Vxlan4, gateway, source: None };
            let new = to_route(key, hop, &links).unwrap();
            let old = Route { link: Some(2), is_onlink: false, ..new };
            let desired = Routes { hops: [(key, hop)].into(), ..Routes::default() };
            let deleted = is_deleted.then_some(Change::Delete(old));
            let expected = Vec::from_iter(deleted.into_iter().chain([Change::Set(new)]));
            assert_eq!(route_changes(&[old], &desired, &links), expected);
            assert_eq!(route_changes(&[new], &desired, &links), []);
        }
    }

    #[test]
    fn rules_are_replaced_without_a_gap_and_foreign_ones_stay() {
        let pods = "10.42.1.0/24".parse().unwrap();
        let old = to_rule(pods, PROTOCOL);
        let new = to_rule(pods, libc::RTPROT_KERNEL);
        let current = [old, Rule { priority: 5, ..new }];
        assert_eq!(rule_changes(&current, &[pods], old.protocol), []);
        assert_eq!(
            rule_changes(&current, &[pods], new.protocol),
            [Change::Set(new), Change::Delete(old)]
        );
        assert_eq!(rule_changes(&current, &[], new.protocol), [Change::Delete(old)]);
    }
}
