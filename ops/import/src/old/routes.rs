//! The host's routes to the pods of other nodes. Kontiki's pod network replaces them. An
//! administrator may have set them by hand, and then nobody else would bring them back.

use std::net::IpAddr;

use anyhow::Result;
use ipnet::IpNet;
use kontiki_netlink::{
    Change,
    route::{self, Route, RouteType},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PodRoute {
    destination: IpNet,
    gateway: IpAddr,
    protocol: u8,
    metric: Option<u32>,
}

pub(crate) fn list(pod_ranges: &[IpNet]) -> Result<Vec<PodRoute>> {
    // A route with `onlink` belongs to a tunnel, whose program makes it again.
    let routes = route::list(|route| {
        route.table == route::MAIN
            && !route.is_onlink
            && pod_ranges.iter().any(|range| range.contains(&route.destination))
    })?;
    let saved = |route: Route| {
        let Route { destination, protocol, metric, .. } = route;
        Some(PodRoute { destination, gateway: route.gateway?, protocol, metric })
    };
    Ok(routes.into_iter().filter_map(saved).collect())
}

pub(crate) fn restore(routes: &[PodRoute]) -> Result<()> {
    let change = |saved: &PodRoute| {
        Change::Set(Route {
            table: route::MAIN,
            destination: saved.destination,
            kind: RouteType::Unicast,
            protocol: saved.protocol,
            gateway: Some(saved.gateway),
            metric: saved.metric,
            ..Route::default()
        })
    };
    Ok(route::change(routes.iter().map(change))?)
}
